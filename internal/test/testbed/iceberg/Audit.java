import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.UUID;
import org.apache.iceberg.ContentFile;
import org.apache.iceberg.DataFile;
import org.apache.iceberg.FileContent;
import org.apache.iceberg.ManifestContent;
import org.apache.iceberg.ManifestFile;
import org.apache.iceberg.ManifestFiles;
import org.apache.iceberg.PartitionKey;
import org.apache.iceberg.PartitionSpec;
import org.apache.iceberg.ReachableFileUtil;
import org.apache.iceberg.Schema;
import org.apache.iceberg.Snapshot;
import org.apache.iceberg.StructLike;
import org.apache.iceberg.Table;
import org.apache.iceberg.data.InternalRecordWrapper;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.data.parquet.GenericParquetReaders;
import org.apache.iceberg.io.DeleteSchemaUtil;
import org.apache.iceberg.parquet.Parquet;
import org.apache.iceberg.types.Comparators;
import org.apache.iceberg.types.Conversions;
import org.apache.iceberg.types.Type;
import org.apache.iceberg.types.TypeUtil;
import org.apache.iceberg.types.Types;
import org.apache.iceberg.util.NaNUtil;

/**
 * Checks what a table's metadata states about its files against the files themselves. A wrong bound
 * or partition value makes engines skip rows, but only in the few queries whose filter is near it.
 */
final class Audit {
    private final Table table;
    private final Map<String, Long> totals = new TreeMap<>();
    private final Set<String> seen = new HashSet<>();

    Audit(Table table) {
        this.table = table;
    }

    /** Returns the totals of the current snapshot, or throws at the first contradiction. */
    Map<String, Long> run() throws IOException {
        for (String name : List.of("records", "data-files", "delete-files", "position-deletes", "equality-deletes", "files-size")) {
            totals.put(name, 0L);
        }
        Snapshot current = table.currentSnapshot();
        List<ManifestFile> manifests = current.allManifests(table.io());
        for (ManifestFile manifest : manifests) {
            checkManifest(manifest);
        }
        totals.forEach((name, total) -> {
            String stated = current.summary().get("total-" + name);
            require(stated == null || stated.equals(total.toString()), "total-%s is %s, not %d", name, stated, total);
        });
        for (String location : reachableFiles(table)) {
            require(table.io().newInputFile(location).exists(), "%s is missing", location);
        }

        totals.put("manifests", (long) manifests.size());
        table.snapshots().forEach(snapshot -> add("snapshots", 1));
        return totals;
    }

    private void checkManifest(ManifestFile manifest) throws IOException {
        checkLength(manifest.path(), manifest.length());
        List<ContentFile<?>> files = files(table, manifest);
        long records = 0;
        for (ContentFile<?> file : files) {
            checkFile(file);
            checkPartitionSummaries(manifest, file);
            require(file.dataSequenceNumber() >= manifest.minSequenceNumber(), "%s: min_sequence_number is too high", manifest.path());
            records += file.recordCount();
        }
        require(files.size() == manifest.addedFilesCount() + manifest.existingFilesCount(), "%s: wrong file counts", manifest.path());
        require(records == manifest.addedRowsCount() + manifest.existingRowsCount(), "%s: wrong row counts", manifest.path());
    }

    private void checkFile(ContentFile<?> file) throws IOException {
        require(seen.add(file.location()), "%s is in the snapshot twice", file.location());
        checkLength(file.location(), file.fileSizeInBytes());
        add("files-size", file.fileSizeInBytes());
        add(file.content() == FileContent.DATA ? "data-files" : "delete-files", 1);
        switch (file.content()) {
            case DATA -> {
                add("records", file.recordCount());
                List<Record> rows = rows(table, table.schema(), file.location());
                checkStatistics(file, table.schema(), rows);
                checkPartition((DataFile) file, rows);
            }
            case POSITION_DELETES -> {
                add("position-deletes", file.recordCount());
                Schema schema = DeleteSchemaUtil.pathPosSchema();
                List<Record> rows = rows(table, schema, file.location());
                checkStatistics(file, schema, rows);
                Comparator<Record> byPath = Comparator.comparing(row -> row.get(0, String.class));
                List<Record> sorted = rows.stream().sorted(byPath.thenComparing(row -> row.get(1, Long.class))).toList();
                require(rows.equals(sorted), "%s is not sorted", file.location());
            }
            default -> add("equality-deletes", file.recordCount());
        }
    }

    private static void checkStatistics(ContentFile<?> file, Schema schema, List<Record> rows) {
        require(rows.size() == file.recordCount(), "%s has %d rows, not %d", file.location(), rows.size(), file.recordCount());
        InternalRecordWrapper wrapper = new InternalRecordWrapper(schema.asStruct());
        for (Types.NestedField field : TypeUtil.indexById(schema.asStruct()).values()) {
            int id = field.fieldId();
            var accessor = schema.accessorForField(id); // null inside lists and maps
            if (accessor == null || field.type().isNestedType()) {
                continue;
            }
            String where = file.location() + ", column " + schema.findColumnName(id);
            List<Object> values = rows.stream().map(row -> accessor.get(wrapper.wrap(row))).toList();
            checkCount(where + ", values", lookUp(file.valueCounts(), id), values.size());
            checkCount(where + ", nulls", lookUp(file.nullValueCounts(), id), values.stream().filter(Objects::isNull).count());
            checkCount(where + ", NaNs", lookUp(file.nanValueCounts(), id), values.stream().filter(NaNUtil::isNaN).count());
            for (Object value : values) {
                checkBounds(where, field.type(), value, lookUp(file.lowerBounds(), id), lookUp(file.upperBounds(), id));
            }
        }
    }

    private void checkPartition(DataFile file, List<Record> rows) {
        PartitionSpec spec = table.specs().get(file.specId());
        PartitionKey key = new PartitionKey(spec, table.schema());
        InternalRecordWrapper wrapper = new InternalRecordWrapper(table.schema().asStruct());
        Comparator<StructLike> order = Comparators.forType(spec.partitionType());
        for (Record row : rows) {
            key.partition(wrapper.wrap(row));
            require(order.compare(key, file.partition()) == 0, "%s of %s has a row of %s", file.location(), file.partition(), key);
        }
    }

    private void checkPartitionSummaries(ManifestFile manifest, ContentFile<?> file) {
        List<Types.NestedField> fields = table.specs().get(file.specId()).partitionType().fields();
        for (int i = 0; i < fields.size(); i++) {
            var summary = manifest.partitions().get(i);
            Type type = fields.get(i).type();
            Object value = file.partition().get(i, type.typeId().javaClass());
            String where = manifest.path() + ", partition field " + fields.get(i).name();
            if (value == null) {
                require(summary.containsNull(), "%s: contains_null is false", where);
            } else if (NaNUtil.isNaN(value)) {
                require(!Boolean.FALSE.equals(summary.containsNaN()), "%s: contains_nan is false", where);
            } else {
                // Java skips a manifest without bounds, because it takes all its values for null.
                require(summary.lowerBound() != null && summary.upperBound() != null, "%s: no bounds", where);
                checkBounds(where, type, value, summary.lowerBound(), summary.upperBound());
            }
        }
    }

    private static void checkBounds(String where, Type type, Object value, ByteBuffer lower, ByteBuffer upper) {
        if (value == null || NaNUtil.isNaN(value)) {
            return;
        }
        require(lower == null || compare(type, value, lower) >= 0, "%s: %s is below the lower bound", where, value);
        require(upper == null || compare(type, value, upper) <= 0, "%s: %s is above the upper bound", where, value);
    }

    private static int compare(Type type, Object value, ByteBuffer bound) {
        if (value instanceof UUID) { // UUID.compareTo is signed
            return Comparators.unsignedBytes().compare(Conversions.toByteBuffer(type, value), bound);
        }
        return Comparators.forType(type.asPrimitiveType()).compare(value, Conversions.fromByteBuffer(type, bound));
    }

    private static void checkCount(String where, Long stated, long actual) {
        require(stated == null || stated == actual, "%s: counted %d, not %d", where, actual, stated);
    }

    private void checkLength(String location, long stated) {
        checkCount(location + ", bytes", stated, table.io().newInputFile(location).getLength());
    }

    /** Returns the metadata files of a table, and the files of all its snapshots. */
    static Set<String> reachableFiles(Table table) throws IOException {
        Set<String> locations = new TreeSet<>(ReachableFileUtil.metadataFileLocations(table, false));
        for (Snapshot snapshot : table.snapshots()) {
            locations.add(snapshot.manifestListLocation());
            for (ManifestFile manifest : snapshot.allManifests(table.io())) {
                if (locations.add(manifest.path())) {
                    files(table, manifest).forEach(file -> locations.add(file.location()));
                }
            }
        }
        return locations;
    }

    private static List<ContentFile<?>> files(Table table, ManifestFile manifest) throws IOException {
        List<ContentFile<?>> files = new ArrayList<>();
        try (var reader = manifest.content() == ManifestContent.DATA
            ? ManifestFiles.read(manifest, table.io(), table.specs())
            : ManifestFiles.readDeleteManifest(manifest, table.io(), table.specs())) {
            reader.forEach(files::add);
        }
        return files;
    }

    /** Returns all rows of a Parquet file, also the deleted ones. */
    static List<Record> rows(Table table, Schema schema, String location) throws IOException {
        List<Record> rows = new ArrayList<>();
        var file = Parquet.read(table.io().newInputFile(location))
            .project(schema)
            .createReaderFunc(type -> GenericParquetReaders.buildReader(schema, type));
        try (var reader = file.<Record>build()) {
            reader.forEach(rows::add);
        }
        return rows;
    }

    private void add(String name, long amount) {
        totals.merge(name, amount, Long::sum);
    }

    private static <V> V lookUp(Map<Integer, V> statistics, int fieldId) {
        return statistics == null ? null : statistics.get(fieldId);
    }

    private static void require(boolean condition, String format, Object... arguments) {
        if (!condition) {
            throw new AssertionError(String.format(format, arguments));
        }
    }
}
