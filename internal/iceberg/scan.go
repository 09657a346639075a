package iceberg

import (
	"bytes"
	"context"
	"iter"
)

// LiveFiles yields the data files and delete files of a snapshot. An error ends the sequence.
func (t *Table) LiveFiles(ctx context.Context, snapshot *Snapshot) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		manifests, err := t.Manifests(ctx, snapshot)
		if err != nil {
			yield(Entry{}, err)
			return
		}
		t.LiveEntries(ctx, manifests...)(yield)
	}
}

// LiveEntries yields the entries of manifests that are not Deleted. An error ends the sequence.
func (t *Table) LiveEntries(ctx context.Context, manifests ...Manifest) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		for _, manifest := range manifests {
			if !manifest.HasLiveFiles() {
				continue
			}
			for entry, err := range t.Entries(ctx, manifest) {
				if entry.Status != Deleted && !yield(entry, err) || err != nil {
					return
				}
			}
		}
	}
}

// A ScanTask is a data file, and the delete files that may remove rows of it.
type ScanTask struct {
	Entry
	Deletes []Entry
}

// Plan returns the tasks that together read a snapshot. Their files have no column statistics, to save memory.
func (t *Table) Plan(ctx context.Context, snapshot *Snapshot) ([]ScanTask, error) {
	var tasks []ScanTask
	deletes := NewDeleteIndex(t.Metadata)
	for entry, err := range t.LiveFiles(ctx, snapshot) {
		if err != nil {
			return nil, err
		}
		if entry.File.Content == Data {
			tasks = append(tasks, ScanTask{Entry: entry.WithoutStatistics()})
		} else {
			deletes.Add(entry)
		}
	}
	for i := range tasks {
		tasks[i].Deletes = deletes.For(tasks[i].Entry)
	}
	return tasks, nil
}

// WithoutStatistics returns e without what grows with the number of columns. A position delete file keeps the
// bounds of its paths.
func (e Entry) WithoutStatistics() Entry {
	e.File.ColumnSizes = nil
	e.File.ValueCounts = nil
	e.File.NullCounts = nil
	e.File.NaNCounts = nil
	e.File.SplitOffsets = nil
	if e.File.Content != PositionDeletes {
		e.File.LowerBounds = nil
		e.File.UpperBounds = nil
	}
	return e
}

// A PartitionID identifies a partition among those of all specs of a table.
type PartitionID struct {
	SpecID int
	Key    string
}

// PartitionID returns the partition of the file.
func (f DataFile) PartitionID() PartitionID {
	return PartitionID{SpecID: f.SpecID, Key: f.Partition.Key()}
}

// A DeleteIndex finds the delete files that apply to a data file.
type DeleteIndex struct {
	metadata    *Metadata
	global      []Entry
	byPartition map[PartitionID][]Entry
	byPath      map[string][]Entry
}

// NewDeleteIndex returns an empty index for a table.
func NewDeleteIndex(m *Metadata) *DeleteIndex {
	return &DeleteIndex{metadata: m, byPartition: map[PartitionID][]Entry{}, byPath: map[string][]Entry{}}
}

// Add adds a live delete file.
func (x *DeleteIndex) Add(entry Entry) {
	entry = entry.WithoutStatistics()
	spec, _ := x.metadata.SpecByID(entry.File.SpecID)
	switch target := entry.File.OnlyTarget(); {
	case entry.File.Content == EqualityDeletes && spec.IsUnpartitioned():
		x.global = append(x.global, entry)
	case target != "":
		x.byPath[target] = append(x.byPath[target], entry)
	default:
		partition := entry.File.PartitionID()
		x.byPartition[partition] = append(x.byPartition[partition], entry)
	}
}

// OnlyTarget returns the data file that all rows of a position delete file are for, if there is such a file.
func (f DataFile) OnlyTarget() string {
	lower := f.LowerBounds[DeleteFilePathID]
	switch {
	case f.Content != PositionDeletes:
		return ""
	case f.ReferencedDataFile == "" && bytes.Equal(lower, f.UpperBounds[DeleteFilePathID]):
		return string(lower)
	}
	return f.ReferencedDataFile
}

// For returns the delete files that may remove rows of a data file.
func (x *DeleteIndex) For(data Entry) []Entry {
	var deletes []Entry
	for _, candidates := range [][]Entry{x.global, x.byPartition[data.File.PartitionID()], x.byPath[data.File.Path]} {
		for _, candidate := range candidates {
			if candidate.mayDeleteFrom(data) {
				deletes = append(deletes, candidate)
			}
		}
	}
	return deletes
}

func (e Entry) mayDeleteFrom(data Entry) bool {
	if e.File.Content == EqualityDeletes {
		return data.SequenceNumber < e.SequenceNumber
	}
	lower, hasLower := e.File.LowerBounds[DeleteFilePathID]
	upper, hasUpper := e.File.UpperBounds[DeleteFilePathID]
	outside := hasLower && data.File.Path < string(lower) || hasUpper && data.File.Path > string(upper)
	// A commit can delete rows that it adds itself, so equal sequence numbers match.
	return data.SequenceNumber <= e.SequenceNumber && !outside
}
