package keyindex

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// Row positions change without the index's owner doing anything. If a compaction merges files A and B into C, a
// position delete for A has no effect, and an update would leave two rows. The owner therefore calls Sync before each
// commit. Sync compares the snapshot's files with the indexed files: here it forgets A and B, and reads the keys of C
// only. A file from which another writer has deleted rows is read again, like a new file.

// groupRows bounds the rows of the files whose position deletes are in memory together, at a bit each.
const groupRows = 64 << 20

// Options describe what an index covers.
type Options struct {
	Branch   string // "" for the main branch
	FieldIDs []int  // of the key columns
	// Progress, if set, is called now and then while Sync reads files, with numbers of rows.
	Progress func(done, total int64)
}

// Sync brings the index to the snapshot on which the next commit to a branch will be based. After an error it can be
// called again.
func (x *Index) Sync(ctx context.Context, table *iceberg.Table, options Options) error {
	head := table.Metadata.Base(options.Branch)
	if !x.canFollow(table.Metadata, head, options.FieldIDs) {
		if err := x.reset(table.Metadata.UUID, options.FieldIDs); err != nil {
			return err
		}
	}
	if head == nil || x.snapshot != nil && x.snapshot.ID == head.ID {
		return nil
	}
	tasks, err := table.Plan(ctx, head)
	if err != nil {
		return err
	}
	files, unread := x.match(table.Metadata, tasks)
	reader := keyReader{index: x, table: table, options: options}
	if err := reader.readAll(ctx, unread); err != nil {
		return err
	}

	// Switch to the new snapshot only after all reads have succeeded. Until then, lookups ignore the added entries.
	x.files = files
	x.snapshot = head
	clear(x.ownDeletes)
	for _, f := range files {
		delete(x.written, f.File.Path)
		delete(x.writtenRows, f.Number)
	}
	return x.sweep()
}

// canFollow reports whether the index can be updated incrementally: the table and the key columns are the same, and
// head descends from the indexed snapshot. After a rollback, rows that the index has removed may be live again.
func (x *Index) canFollow(m *iceberg.Metadata, head *iceberg.Snapshot, fieldIDs []int) bool {
	if x.tableUUID != m.UUID || !slices.Equal(x.fieldIDs, fieldIDs) {
		return false
	}
	if x.snapshot == nil {
		return true
	}
	for s := head; s != nil; s = m.SnapshotByID(*s.ParentID) {
		// Comparing the parent's ID also works if the indexed snapshot itself has expired.
		if s.ID == x.snapshot.ID || s.ParentID != nil && *s.ParentID == x.snapshot.ID {
			return true
		}
		if s.ParentID == nil {
			break
		}
	}
	return false
}

func (x *Index) reset(tableUUID string, fieldIDs []int) error {
	x.tableUUID = tableUUID
	x.fieldIDs = slices.Clone(fieldIDs)
	x.snapshot = nil
	x.stored = 0
	clear(x.files)
	x.Abandon()
	return x.entries.Clear()
}

// match returns all files of a snapshot, and the files among them whose keys must be read.
func (x *Index) match(m *iceberg.Metadata, tasks []iceberg.ScanTask) (files map[FileNumber]*File, unread []*File) {
	known := make(map[string]*File, len(x.files)+len(x.written))
	for _, f := range x.files {
		known[f.File.Path] = f
	}
	for path, number := range x.written {
		known[path] = &File{Number: number, Rows: x.writtenRows[number]}
	}
	files = make(map[FileNumber]*File, len(tasks))
	for _, task := range tasks {
		f := &File{ScanTask: task}
		if old := known[task.File.Path]; old != nil && !x.hasForeignDeletes(m, old, task) {
			f.Number = old.Number
			f.Rows = old.Rows
		} else {
			// A new number also invalidates all entries that the file had before.
			f.Number = x.NewFile()
			unread = append(unread, f)
		}
		files[f.Number] = f
	}
	return files, unread
}

// hasForeignDeletes reports whether another writer may have deleted rows of a file since it was indexed.
func (x *Index) hasForeignDeletes(m *iceberg.Metadata, old *File, task iceberg.ScanTask) bool {
	seen := make(map[string]bool, len(old.Deletes))
	for _, d := range old.Deletes {
		seen[d.File.Path] = true
	}
	return slices.ContainsFunc(task.Deletes, func(d iceberg.Entry) bool {
		if d.File.Content != iceberg.PositionDeletes || seen[d.File.Path] || x.ownDeletes[d.File.Path] {
			return false
		}
		// An unknown delete file is harmless if it only merges known delete files. That is certain only if nothing but
		// rewrites has happened since the last Sync.
		return !x.onlyRewritesSince(m, d.SnapshotID)
	})
}

// onlyRewritesSince reports whether all snapshots after the indexed snapshot, up to the snapshot id, are rewrites,
// which leave the table's rows as they are.
func (x *Index) onlyRewritesSince(m *iceberg.Metadata, id int64) bool {
	for x.snapshot != nil && id != x.snapshot.ID {
		s := m.SnapshotByID(id)
		if s == nil || s.ParentID == nil || s.Summary["operation"] != iceberg.OpReplace {
			return false
		}
		id = *s.ParentID
	}
	return x.snapshot != nil
}

// A keyReader adds the rows of data files to an index.
type keyReader struct {
	index       *Index
	table       *iceberg.Table
	options     Options
	done, total int64
}

func (r *keyReader) readAll(ctx context.Context, files []*File) error {
	for _, f := range files {
		r.total += f.File.RecordCount
	}
	return r.withDeletes(ctx, files, func(f *File, deleted bitmap) error { return r.readKeys(ctx, f, deleted) })
}

// withDeletes calls read for each file, with its deleted rows.
func (r *keyReader) withDeletes(ctx context.Context, files []*File, read func(*File, bitmap) error) error {
	// A delete file can cover many data files, so it is read once for a group of them.
	for len(files) > 0 {
		n := 0
		for rows := int64(0); n < len(files) && rows < groupRows; n++ {
			rows += files[n].File.RecordCount
		}
		deleted, err := r.readDeletes(ctx, files[:n])
		if err != nil {
			return err
		}
		for _, f := range files[:n] {
			if err := read(f, deleted[f.File.Path]); err != nil {
				return err
			}
		}
		files = files[n:]
	}
	return nil
}

// A bitmap has a bit for each row of a file.
type bitmap []byte

func (b bitmap) has(row int64) bool { return row/8 < int64(len(b)) && b[row/8]&(1<<(row%8)) != 0 }

func (b bitmap) set(row int64) {
	if row >= 0 && row/8 < int64(len(b)) {
		b[row/8] |= 1 << (row % 8)
	}
}

// readDeletes returns the deleted rows of files, by their paths.
func (r *keyReader) readDeletes(ctx context.Context, files []*File) (map[string]bitmap, error) {
	deleted := map[string]bitmap{}
	deleteFiles := map[string]iceberg.DataFile{}
	for _, f := range files {
		for _, d := range f.Deletes {
			if d.File.Content == iceberg.PositionDeletes {
				deleteFiles[d.File.Path] = d.File
			}
		}
		if len(f.Deletes) > 0 {
			deleted[f.File.Path] = make(bitmap, f.File.RecordCount/8+1)
		}
	}
	for path, file := range deleteFiles {
		if err := checkFormat(file); err != nil {
			return nil, err
		}
		for position, err := range datafile.Positions(r.table.IO.ReaderAt(ctx, path), file.SizeBytes) {
			if err != nil {
				return nil, fmt.Errorf("delete file %s: %w", path, err)
			}
			// A data file outside this group has a nil bitmap, on which set does nothing.
			deleted[position.Path].set(position.Row)
		}
	}
	return deleted, nil
}

func (r *keyReader) readKeys(ctx context.Context, f *File, deleted bitmap) error {
	const progressRows = 1 << 16
	full := r.table.Metadata.Schema()
	schema := Project(&full, r.options.FieldIDs)
	encoder, err := NewKeyEncoder(schema, r.options.FieldIDs)
	if err != nil {
		return err
	}
	var key []byte
	at := Location{File: f.Number, Row: -1}
	for row, err := range rowsOf(ctx, r.table, f.File, schema, nil) {
		if err != nil {
			return fmt.Errorf("data file %s: %w", f.File.Path, err)
		}
		at.Row++
		r.done++
		if r.done%progressRows == 0 && r.options.Progress != nil {
			r.options.Progress(r.done, r.total)
		}
		if deleted.has(at.Row) {
			continue
		}
		f.Rows++
		key = encoder.Append(key[:0], row)
		if err := r.index.Add(key, at); err != nil {
			return err
		}
	}
	return ctx.Err()
}
