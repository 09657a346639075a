import java.io.IOException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.apache.iceberg.AppendFiles;
import org.apache.iceberg.DataFile;
import org.apache.iceberg.FileScanTask;
import org.apache.iceberg.PartitionKey;
import org.apache.iceberg.RewriteFiles;
import org.apache.iceberg.RowDelta;
import org.apache.iceberg.Schema;
import org.apache.iceberg.Table;
import org.apache.iceberg.data.GenericFileWriterFactory;
import org.apache.iceberg.data.GenericRecord;
import org.apache.iceberg.data.InternalRecordWrapper;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.deletes.PositionDelete;
import org.apache.iceberg.encryption.EncryptedOutputFile;
import org.apache.iceberg.expressions.Evaluator;
import org.apache.iceberg.expressions.Expression;
import org.apache.iceberg.expressions.Expressions;
import org.apache.iceberg.util.DeleteFileSet;

/** Changes a table as a query engine does. */
final class Changes {
    private final Table table;

    Changes(Table table) {
        this.table = table;
    }

    void append(List<Record> rows) throws IOException {
        AppendFiles append = table.newAppend();
        write(rows).forEach(append::appendFile);
        append.commit();
    }

    /** Writes a position delete file for each data file that has matching rows. */
    void deletePositions(Expression filter) throws IOException {
        Evaluator evaluator = new Evaluator(table.schema().asStruct(), filter);
        InternalRecordWrapper wrapper = new InternalRecordWrapper(table.schema().asStruct());
        RowDelta delta = table.newRowDelta().validateFromSnapshot(table.currentSnapshot().snapshotId());
        for (FileScanTask task : table.newScan().planFiles()) {
            String path = task.file().location();
            List<Record> rows = Audit.rows(table, table.schema(), path);
            if (rows.stream().noneMatch(row -> evaluator.eval(wrapper.wrap(row)))) {
                continue;
            }
            var writer = writers().build().newPositionDeleteWriter(newFile(), task.spec(), task.partition());
            for (int position = 0; position < rows.size(); position++) {
                if (evaluator.eval(wrapper.wrap(rows.get(position)))) {
                    writer.write(PositionDelete.<Record>create().set(path, position));
                }
            }
            writer.close();
            delta.addDeletes(writer.toDeleteFile()).validateDataFilesExist(List.of(path));
        }
        delta.validateDeletedFiles().commit();
    }

    /** Writes an equality delete file for a table without partitions. */
    void deleteEqual(long id) throws IOException {
        Schema key = table.schema().select("id");
        var writer = writers()
            .equalityFieldIds(new int[] {key.findField("id").fieldId()})
            .equalityDeleteRowSchema(key)
            .build()
            .newEqualityDeleteWriter(newFile(), table.spec(), null);
        writer.write(GenericRecord.create(key).copy("id", id));
        writer.close();
        table.newRowDelta().addDeletes(writer.toDeleteFile()).commit();
    }

    void rewrite() throws IOException {
        RewriteFiles rewrite = table.newRewrite().validateFromSnapshot(table.currentSnapshot().snapshotId());
        DeleteFileSet deletes = DeleteFileSet.create();
        for (FileScanTask task : table.newScan().planFiles()) {
            rewrite.deleteFile(task.file());
            deletes.addAll(task.deletes());
        }
        deletes.forEach(rewrite::deleteFile);
        write(Engine.read(table, Expressions.alwaysTrue())).forEach(rewrite::addFile);
        rewrite.commit();
    }

    private List<DataFile> write(List<Record> rows) throws IOException {
        InternalRecordWrapper wrapper = new InternalRecordWrapper(table.schema().asStruct());
        Map<PartitionKey, List<Record>> partitions = new HashMap<>();
        for (Record row : rows) {
            PartitionKey key = new PartitionKey(table.spec(), table.schema());
            key.partition(wrapper.wrap(row));
            partitions.computeIfAbsent(key, absent -> new ArrayList<>()).add(row);
        }

        List<DataFile> files = new ArrayList<>();
        for (var partition : partitions.entrySet()) {
            var writer = writers().build().newDataWriter(newFile(), table.spec(), partition.getKey());
            writer.write(partition.getValue());
            writer.close();
            files.add(writer.toDataFile());
        }
        return files;
    }

    private GenericFileWriterFactory.Builder writers() {
        return new GenericFileWriterFactory.Builder(table);
    }

    private EncryptedOutputFile newFile() {
        String location = table.locationProvider().newDataLocation("java-" + UUID.randomUUID() + ".parquet");
        return table.encryption().encrypt(table.io().newOutputFile(location));
    }
}
