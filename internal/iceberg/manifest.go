package iceberg

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/twmb/avro"

	"ottla.dev/ottla/internal/sys/ptr"
)

// unknownSequenceNumber is the FileSequenceNumber of an entry from before the format had that field.
const unknownSequenceNumber = -1

func manifestSchema(partition []Field, logical bool) avroObject {
	var partitionFields []avroObject
	for _, field := range partition {
		partitionFields = append(partitionFields, avroOptional(field.ID, avroName(field.Name),
			avroType(field, logical)))
	}
	file := avroRecord("r2",
		avroRequired(134, "content", "int"),
		avroRequired(100, "file_path", "string"),
		avroRequired(101, "file_format", "string"),
		avroRequired(102, "partition", avroRecord("r102", partitionFields...)),
		avroRequired(103, "record_count", "long"),
		avroRequired(104, "file_size_in_bytes", "long"),
		avroOptional(108, "column_sizes", avroMap(117, 118, "long")),
		avroOptional(109, "value_counts", avroMap(119, 120, "long")),
		avroOptional(110, "null_value_counts", avroMap(121, 122, "long")),
		avroOptional(137, "nan_value_counts", avroMap(138, 139, "long")),
		avroOptional(125, "lower_bounds", avroMap(126, 127, "bytes")),
		avroOptional(128, "upper_bounds", avroMap(129, 130, "bytes")),
		avroOptional(131, "key_metadata", "bytes"),
		avroOptional(132, "split_offsets", avroList(133, "long")),
		avroOptional(135, "equality_ids", avroList(136, "int")),
		avroOptional(140, "sort_order_id", "int"),
		avroOptional(143, "referenced_data_file", "string"),
	)
	return avroRecord("manifest_entry",
		avroRequired(0, "status", "int"),
		avroOptional(1, "snapshot_id", "long"),
		avroOptional(3, "sequence_number", "long"),
		avroOptional(4, "file_sequence_number", "long"),
		avroRequired(2, "data_file", file),
	)
}

// An entryRecord is a record of a manifest.
type entryRecord struct {
	Status             int        `avro:"status"`
	SnapshotID         *int64     `avro:"snapshot_id"`
	SequenceNumber     *int64     `avro:"sequence_number"`
	FileSequenceNumber *int64     `avro:"file_sequence_number"`
	File               fileRecord `avro:"data_file"`
}

type fileRecord struct {
	Content            int                 `avro:"content"`
	Path               string              `avro:"file_path"`
	Format             string              `avro:"file_format"`
	Partition          avro.ArrayRecord    `avro:"partition"`
	RecordCount        int64               `avro:"record_count"`
	SizeBytes          int64               `avro:"file_size_in_bytes"`
	ColumnSizes        *[]avroPair[int64]  `avro:"column_sizes"`
	ValueCounts        *[]avroPair[int64]  `avro:"value_counts"`
	NullCounts         *[]avroPair[int64]  `avro:"null_value_counts"`
	NaNCounts          *[]avroPair[int64]  `avro:"nan_value_counts"`
	LowerBounds        *[]avroPair[[]byte] `avro:"lower_bounds"`
	UpperBounds        *[]avroPair[[]byte] `avro:"upper_bounds"`
	KeyMetadata        *[]byte             `avro:"key_metadata"`
	SplitOffsets       *[]int64            `avro:"split_offsets"`
	EqualityIDs        *[]int              `avro:"equality_ids"`
	SortOrderID        *int                `avro:"sort_order_id"`
	ReferencedDataFile *string             `avro:"referenced_data_file"`
}

// partitionFields returns the fields of a spec's partition values. A type that cannot be derived is Other.
func (m *Metadata) partitionFields(specID int) ([]Field, error) {
	spec, found := m.SpecByID(specID)
	if !found {
		return nil, invalid("the table has no partition spec with the ID %d", specID)
	}
	fields := make([]Field, len(spec.Fields))
	for i, field := range spec.Fields {
		source, _ := m.FieldByID(field.SourceID)
		result, err := field.Transform.ResultType(source.Type)
		if err != nil || result.Kind == 0 {
			result = Type{Kind: Other, Name: string(field.Transform)}
		}
		if result.Kind == Other && field.Transform == Void {
			result = Type{Kind: Int}
		}
		fields[i] = Field{ID: field.FieldID, Name: field.Name, Type: result}
	}
	return fields, nil
}

// CanWriteSpec reports whether a commit can add or remove files of a partition spec. It cannot if the spec has
// an unknown transform, or a column that is in none of the table's schemas.
func (m *Metadata) CanWriteSpec(specID int) bool {
	fields, err := m.partitionFields(specID)
	return err == nil && !slices.ContainsFunc(fields, func(f Field) bool { return f.Type.Kind == Other })
}

// Entries yields the entries of a manifest, including the Deleted ones. An error ends the sequence.
func (t *Table) Entries(ctx context.Context, manifest Manifest) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		if err := t.readManifest(ctx, manifest, func(e Entry) bool { return yield(e, nil) }); err != nil {
			yield(Entry{}, err)
		}
	}
}

func (t *Table) readManifest(ctx context.Context, manifest Manifest, yield func(Entry) bool) error {
	partition, err := t.Metadata.partitionFields(manifest.SpecID)
	if err != nil {
		return err
	}
	data, err := t.IO.ReadFile(ctx, manifest.Path)
	if err != nil {
		return err
	}
	if err := decodeManifest(data, manifest, partition, yield); err != nil {
		return invalid("corrupt manifest %s: %w", manifest.Path, err)
	}
	return nil
}

func decodeManifest(data []byte, manifest Manifest, partition []Field, yield func(Entry) bool) error {
	// An Avro file that was truncated between two blocks is valid in itself.
	if int64(len(data)) < manifest.SizeBytes {
		return fmt.Errorf("it has %d bytes instead of %d", len(data), manifest.SizeBytes)
	}
	reader, err := openAvro(data)
	if err != nil {
		return err
	}
	defer reader.Close()
	for record, err := range avroRecords[entryRecord](reader) {
		if err != nil {
			return err
		}
		entry, err := record.resolve(manifest, partition)
		if err != nil {
			return err
		}
		if !yield(entry) {
			break
		}
	}
	return nil
}

// resolve fills in the values that a record inherits from its manifest.
func (r *entryRecord) resolve(manifest Manifest, partition []Field) (Entry, error) {
	file, err := r.File.resolve(manifest.SpecID, partition)
	if err == nil && file.group() != manifest.group() {
		err = fmt.Errorf("%s has the content %d, and the manifest list says %d",
			file.Path, file.Content, manifest.Content)
	}
	entry := Entry{
		Status:             Status(r.Status),
		SnapshotID:         manifest.AddedSnapshotID,
		SequenceNumber:     manifest.SequenceNumber,
		FileSequenceNumber: unknownSequenceNumber,
		File:               file,
		manifest:           manifest.Path,
	}
	if r.SnapshotID != nil {
		entry.SnapshotID = *r.SnapshotID
	}
	// A manifest of format version 1 has the sequence number 0, and so have all of its entries.
	inherits := entry.Status == Added || manifest.SequenceNumber == 0
	if inherits {
		entry.FileSequenceNumber = manifest.SequenceNumber
	}
	if r.FileSequenceNumber != nil {
		entry.FileSequenceNumber = *r.FileSequenceNumber
	}
	if r.SequenceNumber != nil {
		entry.SequenceNumber = *r.SequenceNumber
	} else if !inherits && entry.Status == Existing {
		return Entry{}, fmt.Errorf("the existing file %s has no sequence number", file.Path)
	}
	return entry, err
}

func (r *fileRecord) resolve(specID int, partition []Field) (DataFile, error) {
	if r.Path == "" {
		return DataFile{}, errors.New("an entry has no file_path")
	}
	if len(r.Partition) != len(partition) {
		return DataFile{}, fmt.Errorf("%s has %d partition values, and its spec has %d fields",
			r.Path, len(r.Partition), len(partition))
	}
	var values Partition
	for i, field := range partition {
		values = append(values, fromAvro(field.Type, r.Partition[i]))
	}
	return DataFile{
		Content:            Content(r.Content),
		Path:               r.Path,
		Format:             strings.ToUpper(r.Format),
		SpecID:             specID,
		Partition:          values,
		RecordCount:        r.RecordCount,
		SizeBytes:          r.SizeBytes,
		ColumnSizes:        fromPairs(r.ColumnSizes),
		ValueCounts:        fromPairs(r.ValueCounts),
		NullCounts:         fromPairs(r.NullCounts),
		NaNCounts:          fromPairs(r.NaNCounts),
		LowerBounds:        fromPairs(r.LowerBounds),
		UpperBounds:        fromPairs(r.UpperBounds),
		SplitOffsets:       ptr.Deref(r.SplitOffsets),
		EqualityIDs:        ptr.Deref(r.EqualityIDs),
		SortOrderID:        r.SortOrderID,
		KeyMetadata:        ptr.Deref(r.KeyMetadata),
		ReferencedDataFile: ptr.Deref(r.ReferencedDataFile),
	}, nil
}

func newFileRecord(file DataFile, partition []Field) (fileRecord, error) {
	if len(file.Partition) != len(partition) {
		return fileRecord{}, fmt.Errorf("it has %d partition values, and its spec has %d fields",
			len(file.Partition), len(partition))
	}
	record := fileRecord{
		Content:      int(file.Content),
		Path:         file.Path,
		Format:       file.Format,
		Partition:    make(avro.ArrayRecord, len(partition)),
		RecordCount:  file.RecordCount,
		SizeBytes:    file.SizeBytes,
		ColumnSizes:  toPairs(file.ColumnSizes),
		ValueCounts:  toPairs(file.ValueCounts),
		NullCounts:   toPairs(file.NullCounts),
		NaNCounts:    toPairs(file.NaNCounts),
		LowerBounds:  toPairs(file.LowerBounds),
		UpperBounds:  toPairs(file.UpperBounds),
		KeyMetadata:  nullIfEmpty(file.KeyMetadata),
		SplitOffsets: nullIfEmpty(file.SplitOffsets),
		EqualityIDs:  nullIfEmpty(file.EqualityIDs),
		SortOrderID:  file.SortOrderID,
	}
	for i, field := range partition {
		record.Partition[i] = toAvro(field.Type, file.Partition[i])
	}
	if file.ReferencedDataFile != "" {
		record.ReferencedDataFile = &file.ReferencedDataFile
	}
	return record, nil
}
