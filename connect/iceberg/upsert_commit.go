package iceberg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
	"ottla.dev/ottla/internal/iceberg/keyindex"
)

// A preparedCommit is the result of the last attempt to commit a batch.
type preparedCommit struct {
	deletes *keyindex.Map // the location of each replaced row → its key
	counts  map[keyindex.FileNumber]int64
	// reads has the location and the key of each committed row that a new row needs values of.
	reads *keyindex.Map

	hasData     bool
	data        []iceberg.DataFile
	deleteFiles []iceberg.DataFile
	state       string

	buffer []byte
}

// errOtherWriter fails the task, which then starts again from what the table has.
var errOtherWriter = errors.New("another instance of the task has written some of the staged records, " +
	"or has taken over their partition")

func (u *upserter) prepare(ctx context.Context, live func(position) bool, same bool) (iceberg.Change, error) {
	// The entries combine records, so they cannot be committed in part.
	isStale := func(at position) bool { return at.source != noSource && !live(at) }
	if slices.ContainsFunc(u.batch.firsts, isStale) || u.stateText() != u.storedState {
		return iceberg.Change{}, errOtherWriter
	}
	if len(u.batch.partial) > 0 && !u.state.WholeUpdates {
		return iceberg.Change{}, errPartialUpdates()
	}
	if u.batch.bytes == 0 && !u.batch.mustCommit {
		return iceberg.Change{}, nil
	}

	if err := u.sync(ctx); err != nil {
		return iceberg.Change{}, err
	}
	p := &u.prepared
	// Rewritten old rows must not survive another engine's delete.
	p.hasData = p.hasData && same && len(u.batch.fills) == 0
	if err := u.locate(); err != nil {
		return iceberg.Change{}, err
	}
	if !p.hasData {
		if err := u.writeData(ctx); err != nil {
			return iceberg.Change{}, err
		}
	}
	if err := u.writeDeletes(ctx); err != nil {
		return iceberg.Change{}, err
	}

	var err error
	if p.state, err = u.encodeState(); err != nil {
		return iceberg.Change{}, err
	}
	change := iceberg.Change{
		Add:        slices.Concat(p.data, p.deleteFiles),
		Remove:     u.emptiedFiles(),
		Properties: map[string]string{u.stateProperty(): p.state},
		Summary:    map[string]string{iceberg.SummaryRows: strconv.FormatInt(u.rowsAfterCommit(), 10)},
	}
	// A change without files is committed only if it has an operation.
	if len(change.Add) == 0 && len(change.Remove) == 0 && u.batch.mustCommit {
		change.Operation = iceberg.OpDelete
	}
	u.markOverwritten(&change)
	if property := u.table.rekeyedProperty(); u.batch.rereads && u.table.meta.Metadata.Properties[property] != "" {
		change.RemoveProperties = append(change.RemoveProperties, property)
	}
	err = u.markUnfilled(ctx, &change)
	return change, err
}

func (u *upserter) rowsAfterCommit() int64 {
	rows := u.index.Rows()
	for _, deleted := range u.prepared.counts {
		rows -= deleted
	}
	for _, file := range u.prepared.data {
		rows += file.RecordCount
	}
	return rows
}

// locate finds the rows that the batch replaces. Unless the data files exist, it also spools the new rows
// that are complete, and notes what the others need.
func (u *upserter) locate() error {
	p := &u.prepared
	p.counts = map[keyindex.FileNumber]int64{}
	u.table.rows.reset()
	if err := errors.Join(p.deletes.Clear(), p.reads.Clear()); err != nil {
		return err
	}
	err := u.index.Find(func(finder *keyindex.Finder) error {
		return u.batch.entries.Scan(nil, func(key, data []byte) error {
			locations, err := finder.Lookup(key)
			if err != nil {
				return err
			}
			for _, at := range locations {
				if err := p.delete(key, at); err != nil {
					return err
				}
			}
			if e := decodeEntry(data); !p.hasData && !e.deleted {
				return u.plan(finder, key, e)
			}
			return nil
		})
	})
	if err != nil || len(u.batch.fills) == 0 {
		return err
	}
	return u.locateOldRows()
}

func (p *preparedCommit) delete(key []byte, at keyindex.Location) error {
	p.counts[at.File]++
	p.buffer = at.Append(p.buffer[:0])
	return p.deletes.Set(p.buffer, key)
}

func (p *preparedCommit) read(key []byte, at keyindex.Location) error {
	p.buffer = append(at.Append(p.buffer[:0]), key...)
	return p.reads.Set(p.buffer, nil)
}

func (u *upserter) plan(finder *keyindex.Finder, key []byte, e entry) error {
	schema := u.table.layout.schema
	switch {
	case len(e.inherited) > 0:
		locations, err := finder.Lookup(e.from)
		if err != nil {
			return err
		}
		if len(locations) == 0 {
			return errors.New("another engine has deleted a row whose large values an update needs")
		}
		return u.prepared.read(key, locations[len(locations)-1])
	case u.batch.shapes[e.shape] == shape{schema: schema, fills: len(u.batch.fills)}:
		return u.spool(key, e.row)
	}
	return u.spoolValues(key, u.batch.values(e, schema))
}

// locateOldRows plans the rewrite of the rows that the batch leaves alone, for the fills.
func (u *upserter) locateOldRows() error {
	for _, f := range u.index.Files() {
		isEquality := func(d iceberg.Entry) bool { return d.File.Content == iceberg.EqualityDeletes }
		if slices.ContainsFunc(f.Deletes, isEquality) {
			return errors.New("cannot give the old rows the default of an added column while the table has " +
				"equality deletes; rewrite its data files with another engine")
		}
	}
	p := &u.prepared
	return u.index.Scan(func(key []byte, at keyindex.Location) error {
		if _, staged, err := u.batch.entries.Get(key); staged || err != nil {
			return err
		}
		return errors.Join(p.delete(key, at), p.read(key, at))
	})
}

func (u *upserter) spoolValues(key []byte, values []any) error {
	row, err := datafile.Encode(nil, u.table.layout.schema, values)
	if err != nil {
		return fmt.Errorf("a staged row no longer fits the table: %w", err)
	}
	return u.spool(key, row)
}

func (u *upserter) spool(key []byte, row datafile.Row) error {
	t := u.table
	if err := t.rows.add(t.layout, row, position{}, key); err != nil || t.rows.memory <= maxSpoolMemory {
		return err
	}
	return t.rows.spillAll()
}

// spoolFrom completes the rows that need the values of one committed file.
func (u *upserter) spoolFrom(ctx context.Context, f *keyindex.File) error {
	schema := u.table.layout.schema
	reader := keyindex.NewReader(ctx, u.table.meta, f.File, schema)
	defer reader.Close()
	return u.prepared.reads.Scan(f.Number.Append(nil), func(read, _ []byte) error {
		row, err := reader.At(keyindex.DecodeLocation(read).Row)
		if err != nil {
			return err
		}
		committed := datafile.Decode(schema, row)
		applyFills(committed, schema, u.batch.fills)
		key := read[keyindex.LocationBytes:]
		e, staged, err := u.batch.get(key)
		if err != nil {
			return err
		}
		if !staged {
			return u.spoolValues(key, committed)
		}
		values := u.batch.values(e, schema)
		for _, id := range e.inherited {
			if i := columnIndex(schema.Fields, id); i >= 0 {
				values[i] = committed[i]
			}
		}
		return u.spoolValues(key, values)
	})
}

func (u *upserter) writeData(ctx context.Context) error {
	for _, f := range u.index.Files() {
		if u.prepared.reads.IsEmpty() {
			break
		}
		if err := u.spoolFrom(ctx, f); err != nil {
			return err
		}
	}

	u.index.Abandon()
	var numbers []keyindex.FileNumber
	var failure error
	placed := func(key []byte, file int, row int64) {
		if file == len(numbers) {
			numbers = append(numbers, u.index.NewFile())
		}
		failure = cmp.Or(failure, u.index.Add(key, keyindex.Location{File: numbers[file], Row: row}))
	}
	files, err := u.table.writeRows(ctx, func(position, []byte) bool { return true }, placed)
	u.table.rows.reset()
	if err := cmp.Or(err, failure); err != nil {
		return err
	}

	for i, file := range files {
		u.index.WroteData(numbers[i], file)
	}
	u.prepared.data = files
	u.prepared.hasData = true
	return nil
}

// empties reports whether the commit deletes all rows of a file. It then removes the file instead.
func (p *preparedCommit) empties(f *keyindex.File) bool {
	return p.counts[f.Number] > 0 && p.counts[f.Number] == f.Rows
}

// emptiedFiles returns the data files without rows, and the position deletes that apply only to those.
func (u *upserter) emptiedFiles() (removed []iceberg.Entry) {
	files := u.index.Files()
	// One delete file can apply to several data files, and must stay while any of those does.
	skip := map[string]bool{}
	for _, f := range files {
		if !u.prepared.empties(f) {
			for _, d := range f.Deletes {
				skip[d.File.Path] = true
			}
		}
	}
	for _, f := range files {
		if !u.prepared.empties(f) {
			continue
		}
		removed = append(removed, f.Entry)
		for _, d := range f.Deletes {
			if d.File.Content == iceberg.PositionDeletes && !skip[d.File.Path] {
				skip[d.File.Path] = true
				removed = append(removed, d)
			}
		}
	}
	return removed
}

// writeDeletes writes one position delete file for each table partition with replaced rows.
func (u *upserter) writeDeletes(ctx context.Context) error {
	p := &u.prepared
	p.deleteFiles = nil
	byPartition := map[iceberg.PartitionID][]*keyindex.File{}
	for _, f := range u.index.Files() {
		if p.counts[f.Number] > 0 && !p.empties(f) {
			byPartition[f.File.PartitionID()] = append(byPartition[f.File.PartitionID()], f)
		}
	}

	table := u.table.meta
	uploads, ctx := errgroup.WithContext(ctx)
	uploads.SetLimit(parallelUploads)
	for _, files := range byPartition {
		buffer := &fileBuffer{}
		file, err := u.writeDeleteFile(buffer, files)
		if err != nil {
			buffer.close()
			return errors.Join(err, uploads.Wait())
		}
		p.deleteFiles = append(p.deleteFiles, file)
		uploads.Go(func() error {
			defer buffer.close()
			return table.IO.Put(ctx, file.Path, buffer.reader(), file.SizeBytes)
		})
	}
	return u.table.unlocked(uploads.Wait)
}

// writeDeleteFile writes the deletes of data files, which are in one partition and ordered by path.
func (u *upserter) writeDeleteFile(buffer *fileBuffer, files []*keyindex.File) (iceberg.DataFile, error) {
	writer, err := datafile.NewDeleteWriter(buffer, u.table.writeProperties())
	if err != nil {
		return iceberg.DataFile{}, err
	}
	for _, f := range files {
		err := u.prepared.deletes.Scan(f.Number.Append(nil), func(at, _ []byte) error {
			return writer.Write(datafile.Position{Path: f.File.Path, Row: keyindex.DecodeLocation(at).Row})
		})
		if err != nil {
			return iceberg.DataFile{}, err
		}
	}
	file, err := writer.Close()
	file.Path = u.table.meta.NewDataLocation("")
	file.SpecID = files[0].File.SpecID
	file.Partition = files[0].File.Partition
	return file, err
}

func (u *upserter) finish(ctx context.Context, committed bool) error {
	p := &u.prepared
	if committed {
		if err := u.adoptCommit(ctx); err != nil {
			return err
		}
	}
	if !committed && len(p.counts) == 0 && !u.batch.mustCommit {
		if err := u.storeState(ctx); err != nil {
			return err
		}
	}
	if err := u.keepVersions(); err != nil {
		return err
	}
	// The state is that of records that will be delivered again, if their partitions were revoked.
	if !committed && slices.ContainsFunc(u.table.sources, func(src *source) bool { return src.revoked }) {
		if err := u.loadState(); err != nil {
			return err
		}
	}

	u.index.Abandon()
	u.table.rows.reset()
	// Otherwise each of hundreds of tables would keep buffers of the size of its largest row.
	u.table.row = nil
	u.keys.row = nil
	*p = preparedCommit{deletes: p.deletes, reads: p.reads}
	return errors.Join(p.deletes.Clear(), p.reads.Clear(), u.batch.reset())
}

// adoptCommit updates the key index with what the commit has done, so that it need not read the files.
func (u *upserter) adoptCommit(ctx context.Context) error {
	p := &u.prepared
	u.storedState = p.state
	for _, f := range u.index.Files() {
		if p.counts[f.Number] == 0 || p.empties(f) {
			continue
		}
		err := p.deletes.Scan(f.Number.Append(nil), func(at, key []byte) error {
			return u.index.Remove(key, keyindex.DecodeLocation(at))
		})
		if err != nil {
			return err
		}
	}
	for _, file := range p.deleteFiles {
		u.index.WroteDeletes(file.Path)
	}
	return u.sync(ctx)
}

func (u *upserter) keepVersions() error {
	v := &u.versions
	err := u.batch.entries.Scan(nil, func(key, data []byte) error { return v.young.Set(key, data[:versionBytes]) })
	if err != nil || time.Since(v.youngSince) < versionLifetime {
		return err
	}
	return v.rotate(&u.state)
}
