package keyindex

import (
	"bytes"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
	"ottla.dev/ottla/internal/test/memcatalog"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A fixture is a table with one column, which is its key, and an index of it.
type fixture struct {
	*testing.T
	catalog iceberg.Catalog
	table   *iceberg.Table
	schema  iceberg.Schema
	index   *Index
}

func newFixture(t *testing.T) *fixture {
	store, err := Open(t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, store.Close()) })
	f := &fixture{
		T:       t,
		catalog: memcatalog.New("file://"+t.TempDir(), iceberg.NewFileIO(iceberg.Storage{}, nil)),
		schema:  iceberg.Schema{Fields: []iceberg.Field{{ID: 1, Name: "id", Type: iceberg.Type{Kind: iceberg.Long}}}},
		index:   store.NewIndex(),
	}
	must(t, f.catalog.CreateNamespace(t.Context(), []string{"db"}))
	f.table, err = f.catalog.CreateTable(t.Context(), []string{"db"},
		iceberg.CreateRequest{Name: "t", Schema: f.schema})
	must(t, err)
	return f
}

func (f *fixture) row(id int64) datafile.Row { return datafile.Row{datafile.Present}.AppendLong(id) }

func (f *fixture) key(id int64) []byte {
	encoder, err := NewKeyEncoder(&f.schema, []int{1})
	must(f.T, err)
	return encoder.Append(nil, f.row(id))
}

func (f *fixture) store(file iceberg.DataFile, content *bytes.Buffer) iceberg.DataFile {
	file.Path = f.table.NewDataLocation("")
	must(f.T, f.table.IO.WriteFile(f.Context(), file.Path, content.Bytes()))
	return file
}

func (f *fixture) data(ids ...int64) iceberg.DataFile {
	var content bytes.Buffer
	writer, err := datafile.NewWriter(&content, &f.schema, map[string]string{
		"write.parquet.row-group-size-bytes": "4096",
	})
	must(f.T, err)
	for _, id := range ids {
		must(f.T, writer.Write(f.row(id)))
	}
	file, err := writer.Close()
	must(f.T, err)
	return f.store(file, &content)
}

func (f *fixture) deletes(data iceberg.DataFile, rows ...int64) iceberg.DataFile {
	var content bytes.Buffer
	writer, err := datafile.NewDeleteWriter(&content, nil)
	must(f.T, err)
	for _, row := range rows {
		must(f.T, writer.Write(datafile.Position{Path: data.Path, Row: row}))
	}
	file, err := writer.Close()
	must(f.T, err)
	return f.store(file, &content)
}

// replace commits a rewrite, or with no files to remove, a change of the rows.
func (f *fixture) replace(removed []iceberg.DataFile, added ...iceberg.DataFile) {
	change := iceberg.Change{Add: added}
	for _, file := range removed {
		change.Operation = iceberg.OpReplace
		change.Remove = append(change.Remove, iceberg.Entry{File: file})
	}
	var err error
	f.table, err = iceberg.Commit(f.Context(), f.catalog, f.table, change)
	must(f.T, err)
}

// want syncs the index, and compares the positions of a key's rows.
func (f *fixture) want(id int64, rows ...int64) {
	f.Helper()
	must(f.T, f.index.Sync(f.Context(), f.table, Options{FieldIDs: []int{1}}))
	var got []int64
	must(f.T, f.index.Find(func(finder *Finder) error {
		locations, err := finder.Lookup(f.key(id))
		for _, at := range locations {
			got = append(got, at.Row)
		}
		return err
	}))
	if !slices.Equal(got, rows) {
		f.Fatalf("key %d is at %v, want %v", id, got, rows)
	}
}

func sequence(n int64) (ids []int64) {
	for id := range n {
		ids = append(ids, id)
	}
	return ids
}

func TestIndexFollowsOtherWriters(t *testing.T) {
	f := newFixture(t)
	first := f.data(1, 2, 3)
	f.replace(nil, first)
	f.replace(nil, f.data(3))
	f.want(3, 2, 0)
	beforeDelete := f.table

	deletes := f.deletes(first, 1)
	f.replace(nil, deletes)
	f.replace([]iceberg.DataFile{deletes}, f.deletes(first, 1))
	f.want(2)

	f.replace([]iceberg.DataFile{first}, f.data(3, 1))
	f.want(1, 1)

	f.table = beforeDelete
	f.want(2, 1)
	if rows := f.index.Rows(); rows != 4 {
		t.Errorf("got %d rows", rows)
	}
}

// The files are deleted before the index sees them, so that reading them would fail.
func TestIndexReadsNeitherOwnFilesNorRewrittenDeletes(t *testing.T) {
	f := newFixture(t)
	f.want(1)
	data := f.data(1, 2)
	number := f.index.NewFile()
	must(t, f.index.Add(f.key(1), Location{number, 0}))
	must(t, f.index.Add(f.key(2), Location{number, 1}))
	f.index.WroteData(number, data)
	f.want(1)
	f.replace(nil, data)
	must(t, f.table.IO.Delete(t.Context(), data.Path))
	f.want(1, 0)

	deletes := f.deletes(data, 0)
	f.replace(nil, deletes)
	must(t, f.index.Remove(f.key(1), Location{number, 0}))
	f.index.WroteDeletes(deletes.Path)
	f.want(1)
	f.replace([]iceberg.DataFile{deletes}, f.deletes(data, 0))
	f.want(2, 1)
}

func TestEntriesOfRewrittenFilesDoNotAccumulate(t *testing.T) {
	const rows = 2000
	f := newFixture(t)
	var last []iceberg.DataFile
	for range 6 {
		next := f.data(sequence(rows)...)
		f.replace(last, next)
		f.want(7, 7)
		last = []iceberg.DataFile{next}
	}
	entries := 0
	must(t, f.index.entries.Scan(nil, func(_, _ []byte) error {
		entries++
		return nil
	}))
	if entries > 2*rows {
		t.Errorf("got %d entries for %d rows", entries, rows)
	}
}

func TestReaderFindsRowsAcrossRowGroups(t *testing.T) {
	const rows = 20000
	f := newFixture(t)
	file := f.data(sequence(rows)...)
	if len(file.SplitOffsets) < 3 {
		t.Fatalf("the file has %d row groups", len(file.SplitOffsets))
	}
	reader := NewReader(t.Context(), f.table, file, &f.schema)
	defer reader.Close()
	for _, position := range []int64{0, 0, 9000, 9001, rows - 1} {
		row, err := reader.At(position)
		if err != nil || !bytes.Equal(row, f.row(position)) {
			t.Fatalf("row %d is %v, %v", position, row, err)
		}
	}
	if _, err := reader.At(rows); err == nil {
		t.Error("got a row after the end")
	}
}
