package iceberg

// FormatParquet is the Format of a Parquet file.
const FormatParquet = "PARQUET"

// Content is what a file holds.
type Content int

// The contents of files. A Manifest of either kind of delete file has the content PositionDeletes.
const (
	Data Content = iota
	PositionDeletes
	EqualityDeletes
)

// A DataFile describes a data file or a delete file.
type DataFile struct {
	Content     Content
	Path        string
	Format      string
	SpecID      int
	Partition   Partition
	RecordCount int64
	SizeBytes   int64

	// Statistics by field ID. Each is optional.
	ColumnSizes, ValueCounts, NullCounts, NaNCounts map[int]int64
	LowerBounds, UpperBounds                        map[int][]byte

	SplitOffsets []int64
	EqualityIDs  []int // the columns that an equality delete file compares
	SortOrderID  *int
	KeyMetadata  []byte
	// ReferencedDataFile is set if all rows of a position delete file are for that data file.
	ReferencedDataFile string
}

// Status says what the snapshot that wrote a manifest did with a file.
type Status int

// The statuses of entries. A Deleted entry is not part of the table.
const (
	Existing Status = iota
	Added
	Deleted
)

// An Entry is a file in a manifest, with the values that it inherits from that.
type Entry struct {
	Status     Status
	SnapshotID int64 // of the snapshot that added the file or, if it is Deleted, removed it
	// SequenceNumber is the age of the file's rows, which decides which delete files apply to them.
	SequenceNumber int64
	// FileSequenceNumber is that of the snapshot that added the file, or -1 if its writer did not record it.
	FileSequenceNumber int64
	File               DataFile

	manifest string // where the entry was read, which saves a commit the search for it
}

// A Manifest describes a file that lists data files or delete files of one partition spec.
type Manifest struct {
	Path              string
	SizeBytes         int64
	SpecID            int
	Content           Content
	SequenceNumber    int64
	MinSequenceNumber int64
	AddedSnapshotID   int64

	AddedFiles, ExistingFiles, DeletedFiles int
	AddedRows, ExistingRows, DeletedRows    int64

	Partitions  []FieldSummary
	KeyMetadata []byte

	uncounted bool // a writer of format version 1 has left out the counts
}

// HasLiveFiles reports whether the manifest may have entries that are not Deleted.
func (m Manifest) HasLiveFiles() bool {
	return m.uncounted || m.AddedFiles+m.ExistingFiles > 0
}

// A FieldSummary bounds the values of one partition field in a manifest.
type FieldSummary struct {
	ContainsNull bool    `avro:"contains_null"`
	ContainsNaN  *bool   `avro:"contains_nan"`
	LowerBound   *[]byte `avro:"lower_bound"`
	UpperBound   *[]byte `avro:"upper_bound"`
}
