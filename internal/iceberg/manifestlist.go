package iceberg

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"strconv"

	"ottla.dev/ottla/internal/sys/ptr"
)

func manifestListSchema() avroObject {
	summary := avroRecord("r508",
		avroRequired(509, "contains_null", "boolean"),
		avroOptional(518, "contains_nan", "boolean"),
		avroOptional(510, "lower_bound", "bytes"),
		avroOptional(511, "upper_bound", "bytes"),
	)
	return avroRecord("manifest_file",
		avroRequired(500, "manifest_path", "string"),
		avroRequired(501, "manifest_length", "long"),
		avroRequired(502, "partition_spec_id", "int"),
		avroRequired(517, "content", "int"),
		avroRequired(515, "sequence_number", "long"),
		avroRequired(516, "min_sequence_number", "long"),
		avroRequired(503, "added_snapshot_id", "long"),
		avroRequired(504, "added_files_count", "int"),
		avroRequired(505, "existing_files_count", "int"),
		avroRequired(506, "deleted_files_count", "int"),
		avroRequired(512, "added_rows_count", "long"),
		avroRequired(513, "existing_rows_count", "long"),
		avroRequired(514, "deleted_rows_count", "long"),
		avroOptional(507, "partitions", avroList(508, summary)),
		avroOptional(519, "key_metadata", "bytes"),
	)
}

// A manifestRecord is a record of a manifest list. The counts are optional in format version 1.
type manifestRecord struct {
	Path              string          `avro:"manifest_path"`
	Length            int64           `avro:"manifest_length"`
	SpecID            int             `avro:"partition_spec_id"`
	Content           int             `avro:"content"`
	SequenceNumber    int64           `avro:"sequence_number"`
	MinSequenceNumber int64           `avro:"min_sequence_number"`
	AddedSnapshotID   int64           `avro:"added_snapshot_id"`
	AddedFiles        *int            `avro:"added_files_count"`
	ExistingFiles     *int            `avro:"existing_files_count"`
	DeletedFiles      *int            `avro:"deleted_files_count"`
	AddedRows         int64           `avro:"added_rows_count"`
	ExistingRows      int64           `avro:"existing_rows_count"`
	DeletedRows       int64           `avro:"deleted_rows_count"`
	Partitions        *[]FieldSummary `avro:"partitions"`
	KeyMetadata       *[]byte         `avro:"key_metadata"`

	// Older versions of Iceberg's Java library have these names for the same field IDs.
	AddedDataFiles    *int `avro:"added_data_files_count"`
	ExistingDataFiles *int `avro:"existing_data_files_count"`
	DeletedDataFiles  *int `avro:"deleted_data_files_count"`
}

// Manifests returns the manifests of a snapshot. A nil snapshot has none.
func (t *Table) Manifests(ctx context.Context, snapshot *Snapshot) ([]Manifest, error) {
	if snapshot == nil {
		return nil, nil
	}
	if snapshot.ManifestList == "" {
		return nil, invalid("snapshot %d has no manifest list; that early form of format version 1 is not supported",
			snapshot.ID)
	}
	data, err := t.IO.ReadFile(ctx, snapshot.ManifestList)
	if err != nil {
		return nil, err
	}
	manifests, err := decodeManifestList(data)
	if err != nil {
		return nil, invalid("corrupt manifest list %s: %w", snapshot.ManifestList, err)
	}
	return manifests, nil
}

func decodeManifestList(data []byte) ([]Manifest, error) {
	reader, err := openAvro(data)
	if err != nil {
		return nil, err
	}
	defer reader.Close()
	var manifests []Manifest
	for r, err := range avroRecords[manifestRecord](reader) {
		if err != nil {
			return nil, err
		}
		if r.Path == "" {
			return nil, fmt.Errorf("record %d has no manifest_path", len(manifests))
		}
		added := cmp.Or(r.AddedFiles, r.AddedDataFiles)
		existing := cmp.Or(r.ExistingFiles, r.ExistingDataFiles)
		manifests = append(manifests, Manifest{
			Path:              r.Path,
			SizeBytes:         r.Length,
			SpecID:            r.SpecID,
			Content:           Content(r.Content),
			SequenceNumber:    r.SequenceNumber,
			MinSequenceNumber: r.MinSequenceNumber,
			AddedSnapshotID:   r.AddedSnapshotID,
			AddedFiles:        ptr.Deref(added),
			ExistingFiles:     ptr.Deref(existing),
			DeletedFiles:      ptr.Deref(cmp.Or(r.DeletedFiles, r.DeletedDataFiles)),
			AddedRows:         r.AddedRows,
			ExistingRows:      r.ExistingRows,
			DeletedRows:       r.DeletedRows,
			Partitions:        ptr.Deref(r.Partitions),
			KeyMetadata:       ptr.Deref(r.KeyMetadata),
			uncounted:         added == nil || existing == nil,
		})
	}
	return manifests, nil
}

func encodeManifestList(snapshot Snapshot, manifests []Manifest) ([]byte, error) {
	header := map[string]string{
		"snapshot-id":        strconv.FormatInt(snapshot.ID, 10),
		"parent-snapshot-id": "null",
		"sequence-number":    strconv.FormatInt(snapshot.SequenceNumber, 10),
		"format-version":     strconv.Itoa(FormatVersion),
	}
	if snapshot.ParentID != nil {
		header["parent-snapshot-id"] = strconv.FormatInt(*snapshot.ParentID, 10)
	}
	var file bytes.Buffer
	schema := manifestListSchema()
	writer, err := newAvroWriter(&file, schema, schema, header)
	if err != nil {
		return nil, err
	}
	for _, m := range manifests {
		err := writer.Encode(&manifestRecord{
			Path:              m.Path,
			Length:            m.SizeBytes,
			SpecID:            m.SpecID,
			Content:           int(m.Content),
			SequenceNumber:    m.SequenceNumber,
			MinSequenceNumber: m.MinSequenceNumber,
			AddedSnapshotID:   m.AddedSnapshotID,
			AddedFiles:        &m.AddedFiles,
			ExistingFiles:     &m.ExistingFiles,
			DeletedFiles:      &m.DeletedFiles,
			AddedRows:         m.AddedRows,
			ExistingRows:      m.ExistingRows,
			DeletedRows:       m.DeletedRows,
			Partitions:        m.summaries(),
			KeyMetadata:       nullIfEmpty(m.KeyMetadata),
		})
		if err != nil {
			return nil, err
		}
	}
	if err := writer.Close(); err != nil {
		return nil, err
	}
	return file.Bytes(), nil
}

// summaries keeps the difference between unknown summaries and those of an unpartitioned table.
func (m Manifest) summaries() *[]FieldSummary {
	if m.Partitions == nil {
		return nil
	}
	return &m.Partitions
}
