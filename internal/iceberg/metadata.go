package iceberg

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"io"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
)

const (
	// FormatVersion is the version of the table format that this package writes.
	FormatVersion = 2
	// MainBranch is the branch that readers see by default.
	MainBranch = "main"
	// Branch is the type of a Ref that commits move.
	Branch = "branch"
	// Tag is the type of a Ref that stays at its snapshot.
	Tag = "tag"

	// MaxMetadataBytes is the size limit of table metadata, and of each manifest or manifest list.
	MaxMetadataBytes = 256 << 20
	// noSnapshot is the current snapshot ID of an empty table.
	noSnapshot = -1
)

// Metadata is the content of a table's metadata file. It is not modified once it is shared.
type Metadata struct {
	FormatVersion       int                `json:"format-version"`
	UUID                string             `json:"table-uuid"`
	Location            string             `json:"location"`
	LastSequenceNumber  int64              `json:"last-sequence-number"`
	LastUpdatedMs       int64              `json:"last-updated-ms"`
	LastColumnID        int                `json:"last-column-id"`
	Schemas             []Schema           `json:"schemas"`
	CurrentSchemaID     int                `json:"current-schema-id"`
	Specs               []PartitionSpec    `json:"partition-specs"`
	DefaultSpecID       int                `json:"default-spec-id"`
	LastPartitionID     int                `json:"last-partition-id"`
	SortOrders          []SortOrder        `json:"sort-orders"`
	DefaultSortOrderID  int                `json:"default-sort-order-id"`
	Properties          map[string]string  `json:"properties,omitempty"`
	Snapshots           []Snapshot         `json:"snapshots"`
	Refs                map[string]Ref     `json:"refs,omitempty"`
	SnapshotLog         []SnapshotLogEntry `json:"snapshot-log"`
	MetadataLog         []MetadataLogEntry `json:"metadata-log"`
	Statistics          []StatisticsFile   `json:"statistics,omitempty"`
	PartitionStatistics []StatisticsFile   `json:"partition-statistics,omitempty"`
	Extra               Extra              `json:"-"`
}

// A Snapshot is the state of a table after a commit.
type Snapshot struct {
	ID             int64             `json:"snapshot-id"`
	ParentID       *int64            `json:"parent-snapshot-id,omitempty"`
	SequenceNumber int64             `json:"sequence-number,omitempty"`
	TimestampMs    int64             `json:"timestamp-ms"`
	ManifestList   string            `json:"manifest-list,omitempty"`
	Summary        map[string]string `json:"summary,omitempty"`
	SchemaID       *int              `json:"schema-id,omitempty"`
	Extra          Extra             `json:"-"`
}

func (s Snapshot) MarshalJSON() ([]byte, error) {
	type plain Snapshot
	return marshalWith(plain(s), s.Extra)
}

func (s *Snapshot) UnmarshalJSON(data []byte) (err error) {
	type plain Snapshot
	s.Extra, err = unmarshalKnown(data, (*plain)(s))
	return err
}

// A Ref is a branch or a tag. Its limits override the table's history.expire properties; 0 means not set.
type Ref struct {
	SnapshotID         int64  `json:"snapshot-id"`
	Type               string `json:"type"`
	MinSnapshotsToKeep int    `json:"min-snapshots-to-keep,omitempty"`
	MaxSnapshotAgeMs   int64  `json:"max-snapshot-age-ms,omitempty"`
	MaxRefAgeMs        int64  `json:"max-ref-age-ms,omitempty"`
}

// A SnapshotLogEntry records when a snapshot became the head of the main branch.
type SnapshotLogEntry struct {
	SnapshotID  int64 `json:"snapshot-id"`
	TimestampMs int64 `json:"timestamp-ms"`
}

// A MetadataLogEntry names an earlier metadata file.
type MetadataLogEntry struct {
	MetadataFile string `json:"metadata-file"`
	TimestampMs  int64  `json:"timestamp-ms"`
}

// A StatisticsFile names statistics that a query engine has computed for a snapshot.
type StatisticsFile struct {
	SnapshotID int64  `json:"snapshot-id"`
	Path       string `json:"statistics-path"`
	Extra      Extra  `json:"-"`
}

func (s StatisticsFile) MarshalJSON() ([]byte, error) {
	type plain StatisticsFile
	return marshalWith(plain(s), s.Extra)
}

func (s *StatisticsFile) UnmarshalJSON(data []byte) (err error) {
	type plain StatisticsFile
	s.Extra, err = unmarshalKnown(data, (*plain)(s))
	return err
}

// A SortOrder is the order in which writers should arrange the rows of a file. The ID 0 means unsorted.
type SortOrder struct {
	ID     int         `json:"order-id"`
	Fields []SortField `json:"fields"`
}

// A SortField is one key of a SortOrder.
type SortField struct {
	SourceID  int       `json:"source-id"`
	Transform Transform `json:"transform"`
	Direction string    `json:"direction"`
	NullOrder string    `json:"null-order"`
}

func (s SortOrder) MarshalJSON() ([]byte, error) {
	type plain SortOrder
	s.Fields = orEmpty(s.Fields)
	return json.Marshal(plain(s))
}

// ParseMetadata decodes a metadata file, which may be compressed with gzip.
func ParseMetadata(data []byte) (*Metadata, error) {
	const gzipMagic = "\x1f\x8b"
	var source io.Reader = bytes.NewReader(data)
	if bytes.HasPrefix(data, []byte(gzipMagic)) {
		unzipped, err := gzip.NewReader(source)
		if err != nil {
			return nil, invalid("invalid table metadata: %w", err)
		}
		source = io.LimitReader(unzipped, MaxMetadataBytes)
	}
	m := new(Metadata)
	if err := json.NewDecoder(source).Decode(m); err != nil {
		return nil, invalid("invalid table metadata: %w", err)
	}
	return m, nil
}

// derivedMembers are members of the JSON form that repeat what other members hold. The last two are of version 1.
type derivedMembers struct {
	CurrentSnapshotID *int64           `json:"current-snapshot-id"`
	Schema            *Schema          `json:"schema"`
	Spec              []PartitionField `json:"partition-spec"`
}

func (m Metadata) MarshalJSON() ([]byte, error) {
	type plain Metadata
	derived := map[string]any{"current-snapshot-id": noSnapshot}
	if main, found := m.Refs[MainBranch]; found {
		derived["current-snapshot-id"] = main.SnapshotID
	}
	if m.FormatVersion == 1 {
		derived["schema"] = m.Schema()
		derived["partition-spec"] = orEmpty(m.Spec().Fields)
	}
	extra := Extra{}
	maps.Copy(extra, m.Extra)
	for name, value := range derived {
		encoded, err := json.Marshal(value)
		if err != nil {
			return nil, err
		}
		extra[name] = encoded
	}
	m.Snapshots = orEmpty(m.Snapshots)
	m.SnapshotLog = orEmpty(m.SnapshotLog)
	m.MetadataLog = orEmpty(m.MetadataLog)
	return marshalWith(plain(m), extra)
}

func (m *Metadata) UnmarshalJSON(data []byte) error {
	type plain Metadata
	extra, err := unmarshalKnown(data, (*plain)(m))
	if err != nil {
		return err
	}
	rest, err := json.Marshal(extra)
	if err != nil {
		return err
	}
	var derived derivedMembers
	m.Extra, err = unmarshalKnown(rest, &derived)
	if err != nil {
		return err
	}
	m.fillFrom(derived)
	return m.checkReferences()
}

// fillFrom supplies the members that older writers leave out.
func (m *Metadata) fillFrom(derived derivedMembers) {
	if len(m.Schemas) == 0 && derived.Schema != nil {
		m.Schemas = []Schema{*derived.Schema}
		m.CurrentSchemaID = derived.Schema.ID
	}
	if len(m.Specs) == 0 && derived.Spec != nil {
		m.Specs = []PartitionSpec{{ID: m.DefaultSpecID, Fields: derived.Spec}}
	}
	m.LastPartitionID = max(m.LastPartitionID, firstPartitionFieldID-1)
	for _, spec := range m.Specs {
		for i := range spec.Fields {
			field := &spec.Fields[i]
			field.FieldID = cmp.Or(field.FieldID, firstPartitionFieldID+i)
			m.LastPartitionID = max(m.LastPartitionID, field.FieldID)
		}
	}
	if len(m.SortOrders) == 0 {
		m.SortOrders = []SortOrder{{}}
	}
	if m.Refs == nil {
		m.Refs = map[string]Ref{}
	}
	_, hasMain := m.Refs[MainBranch]
	current := derived.CurrentSnapshotID
	if !hasMain && current != nil && *current != noSnapshot {
		m.Refs[MainBranch] = Ref{SnapshotID: *current, Type: Branch}
	}
}

// checkReferences returns an ErrInvalid if m lacks something that it refers to.
func (m *Metadata) checkReferences() error {
	if m.FormatVersion < 1 {
		return invalid("format-version is missing")
	}
	if _, found := m.SchemaByID(m.CurrentSchemaID); !found {
		return invalid("the current schema (ID %d) is missing", m.CurrentSchemaID)
	}
	if _, found := m.SpecByID(m.DefaultSpecID); !found {
		return invalid("the default partition spec (ID %d) is missing", m.DefaultSpecID)
	}
	for name, ref := range m.Refs {
		if m.SnapshotByID(ref.SnapshotID) == nil {
			return invalid("snapshot %d of %s %q is missing", ref.SnapshotID, ref.Type, name)
		}
	}
	return nil
}

// CheckWritable returns an ErrInvalid unless this package can add files to the table.
func (m *Metadata) CheckWritable() error {
	switch {
	case m.FormatVersion < FormatVersion:
		return invalid("the table has Iceberg format version %d, and Ottla writes only to version 2; "+
			"upgrade it by setting the table property format-version to 2", m.FormatVersion)
	case m.FormatVersion > FormatVersion:
		return invalid("the table has Iceberg format version %d, and Ottla writes only to version 2; "+
			"use a table that was created with the property format-version set to 2", m.FormatVersion)
	case m.Properties[propertyEncryptionKey] != "":
		return invalid("the table has the property %s, and Ottla does not encrypt tables", propertyEncryptionKey)
	}
	return nil
}

// Schema returns the current schema.
func (m *Metadata) Schema() Schema {
	schema, _ := m.SchemaByID(m.CurrentSchemaID)
	return schema
}

// Spec returns the partition spec for new data.
func (m *Metadata) Spec() PartitionSpec {
	spec, _ := m.SpecByID(m.DefaultSpecID)
	return spec
}

// SchemaByID returns the current schema or an earlier one.
func (m *Metadata) SchemaByID(id int) (Schema, bool) {
	return find(m.Schemas, func(s Schema) bool { return s.ID == id })
}

// SpecByID returns the default partition spec or an earlier one.
func (m *Metadata) SpecByID(id int) (PartitionSpec, bool) {
	return find(m.Specs, func(s PartitionSpec) bool { return s.ID == id })
}

// FieldByID returns a field of the current schema or, if it was dropped, of the latest schema that had it.
func (m *Metadata) FieldByID(id int) (Field, bool) {
	if field, found := m.Schema().FieldByID(id); found {
		return field, true
	}
	for _, schema := range slices.Backward(m.Schemas) {
		if field, found := schema.FieldByID(id); found {
			return field, true
		}
	}
	return Field{}, false
}

func find[T any](list []T, matches func(T) bool) (element T, found bool) {
	i := slices.IndexFunc(list, matches)
	if i < 0 {
		return element, false
	}
	return list[i], true
}

// SnapshotByID returns a snapshot, or nil if the table does not have it.
func (m *Metadata) SnapshotByID(id int64) *Snapshot {
	for i := len(m.Snapshots) - 1; i >= 0; i-- {
		if m.Snapshots[i].ID == id {
			return &m.Snapshots[i]
		}
	}
	return nil
}

// Head returns the latest snapshot of a branch, or nil if it has none. The empty name means the main branch.
func (m *Metadata) Head(branch string) *Snapshot {
	ref, found := m.Refs[cmp.Or(branch, MainBranch)]
	if !found {
		return nil
	}
	return m.SnapshotByID(ref.SnapshotID)
}

// Base returns the parent of the next commit to a branch, or nil. As in other engines, a new branch starts from the
// main branch.
func (m *Metadata) Base(branch string) *Snapshot {
	return cmp.Or(m.Head(branch), m.Head(MainBranch))
}

// Ancestors yields a snapshot and then its ancestors, until one has expired.
func (m *Metadata) Ancestors(from *Snapshot) iter.Seq[*Snapshot] {
	return func(yield func(*Snapshot) bool) {
		snapshot := from
		// The count ends the walk if corrupt metadata has a cycle.
		for range m.Snapshots {
			if snapshot == nil || !yield(snapshot) || snapshot.ParentID == nil {
				return
			}
			snapshot = m.SnapshotByID(*snapshot.ParentID)
		}
	}
}

// The table properties that this package reads.
const (
	PropertyDeleteOldMetadata = "write.metadata.delete-after-commit.enabled"
	PropertyPreviousVersions  = "write.metadata.previous-versions-max"
	PropertyManifestMerge     = "commit.manifest-merge.enabled"
	PropertyManifestsToMerge  = "commit.manifest.min-count-to-merge"
	PropertyManifestBytes     = "commit.manifest.target-size-bytes"

	propertyDataPath      = "write.data.path"
	propertyMetadataPath  = "write.metadata.path"
	propertyFormatVersion = "format-version"
	propertyEncryptionKey = "encryption.key-id"
)

// IntProperty returns a table property, or fallback if it is not set to a number.
func (m *Metadata) IntProperty(name string, fallback int64) int64 {
	n, err := strconv.ParseInt(m.Properties[name], 10, 64)
	if err != nil {
		return fallback
	}
	return n
}

// BoolProperty returns a table property, or fallback if it is not set. As in Java, all text but "true" is false.
func (m *Metadata) BoolProperty(name string, fallback bool) bool {
	text, found := m.Properties[name]
	if !found {
		return fallback
	}
	return strings.EqualFold(text, "true")
}
