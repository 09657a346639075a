package iceberg

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/iceberg/internal/rows"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
	"ottla.dev/ottla/internal/test/memcatalog"
)

// A rig is a catalog in memory with tables in a temporary directory.
type rig struct {
	tb      testing.TB
	catalog *memcatalog.Catalog
}

func newRig(tb testing.TB) *rig {
	files := iceberg.NewFileIO(iceberg.Storage{}, nil)
	return &rig{tb: tb, catalog: memcatalog.New("file://"+tb.TempDir(), files)}
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func wantError(tb testing.TB, err error, text string) {
	tb.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		tb.Errorf("got error %v, want %q", err, text)
	}
}

// sinkProperties returns a configuration that creates and evolves db.t, changed by name=value pairs.
func sinkProperties(changes ...string) map[string]string {
	properties := map[string]string{
		tablesProperty:      "db.t",
		autoCreateProperty:  "true",
		rows.EvolveProperty: "true",
	}
	for _, change := range changes {
		name, value, _ := strings.Cut(change, "=")
		properties[name] = value
	}
	return properties
}

// A testSink is a task that commits only when the test says so.
type testSink struct {
	*sink
	tb     testing.TB
	worker *connecttest.SinkTask
}

func (r *rig) open(changes ...string) *testSink { return r.openAs("test", changes...) }

func (r *rig) openAs(connector string, changes ...string) *testSink {
	r.tb.Helper()
	env := connecttest.Env(r.tb, configDef(), sinkProperties(changes...))
	env.Connector = connector
	worker := &connecttest.SinkTask{}
	opened, err := newSink(r.tb.Context(), env, worker, r.catalog)
	must(r.tb, err)
	r.tb.Cleanup(func() { opened.Close() })
	return &testSink{sink: opened.(*sink), tb: r.tb, worker: worker}
}

func (s *testSink) send(records ...*connect.SinkRecord) error { return s.Put(s.tb.Context(), records) }

// write puts records and commits them.
func (s *testSink) write(records ...*connect.SinkRecord) {
	s.tb.Helper()
	must(s.tb, s.send(records...))
	must(s.tb, s.Commit(s.tb.Context()))
}

func (s *testSink) pending() map[connect.TopicPartition]int64 {
	s.tb.Helper()
	pending, err := s.Flush(s.tb.Context())
	must(s.tb, err)
	return pending
}

func (s *testSink) progress() connect.Progress {
	s.report()
	return s.env.Host.(*connecttest.Host).Progress()
}

// jsonRecords returns records without schemas in partition 0 of the topic "in".
func jsonRecords(tb testing.TB, first int64, texts ...string) []*connect.SinkRecord {
	tb.Helper()
	var records []connect.Record
	for _, text := range texts {
		value, err := convert.ParseJSON([]byte(text))
		must(tb, err)
		records = append(records, connect.Record{Topic: "in", Value: value})
	}
	return connecttest.SinkRecords(first, records...)
}

// numbered returns the records from first to before end of a partition, with their positions as values.
func numbered(partition int32, first, end int64) []*connect.SinkRecord {
	var records []connect.Record
	for offset := first; offset < end; offset++ {
		value := connect.Map{{Key: "p", Value: int64(partition)}, {Key: "o", Value: offset}}
		records = append(records, connect.Record{Topic: "in", Partition: partition, Value: value})
	}
	return connecttest.SinkRecords(first, records...)
}

// numberedRows returns the rows for the first records of each partition.
func numberedRows(ends ...int64) (rows []string) {
	for partition, end := range ends {
		for offset := range end {
			rows = append(rows, fmt.Sprint([]any{partition, offset}))
		}
	}
	return rows
}

func (r *rig) load(name string) *iceberg.Table {
	r.tb.Helper()
	identifier, err := iceberg.ParseIdentifier(name)
	must(r.tb, err)
	loaded, err := r.catalog.LoadTable(r.tb.Context(), identifier)
	must(r.tb, err)
	return loaded
}

// create creates db.t with columns of the form "name type", which are required if they end with "!".
func (r *rig) create(columns ...string) {
	r.tb.Helper()
	var schema iceberg.Schema
	for i, column := range columns {
		column, required := strings.CutSuffix(column, "!")
		name, typeName, _ := strings.Cut(column, " ")
		columnType, err := iceberg.ParseType(typeName)
		must(r.tb, err)
		schema.Fields = append(schema.Fields, iceberg.Field{
			ID:       i + 1,
			Name:     name,
			Required: required,
			Type:     columnType,
		})
	}
	must(r.tb, r.catalog.CreateNamespace(r.tb.Context(), []string{"db"}))
	_, err := r.catalog.CreateTable(r.tb.Context(), []string{"db"}, iceberg.CreateRequest{Name: "t", Schema: schema})
	must(r.tb, err)
}

// update changes db.t as another engine would.
func (r *rig) update(updates ...iceberg.Update) {
	r.tb.Helper()
	_, err := r.catalog.CommitTable(r.tb.Context(), r.load("db.t"), iceberg.CommitRequest{Updates: updates})
	must(r.tb, err)
}

// appendedRows returns the sorted rows of a branch of a table without deletes.
func appendedRows(ctx context.Context, t *iceberg.Table, branch string) (rows []string, _ error) {
	schema := t.Metadata.Schema()
	for entry, err := range t.LiveFiles(ctx, t.Metadata.Head(branch)) {
		if err != nil {
			return nil, err
		}
		file := t.IO.ReaderAt(ctx, entry.File.Path)
		for row, err := range datafile.Rows(file, entry.File.SizeBytes, &schema, datafile.ReadOptions{}) {
			if err != nil {
				return nil, err
			}
			rows = append(rows, fmt.Sprint(datafile.Decode(&schema, row)))
		}
	}
	slices.Sort(rows)
	return rows, nil
}

// compareRows names a row that is not in got as often as in want.
func compareRows(got, want []string) error {
	surplus := map[string]int{}
	for _, row := range got {
		surplus[row]++
	}
	for _, row := range want {
		surplus[row]--
	}
	for _, row := range slices.Sorted(maps.Keys(surplus)) {
		if surplus[row] != 0 {
			return fmt.Errorf("got %d rows, want %d; row %s is off by %+d; the first are %q",
				len(got), len(want), row, surplus[row], got[:min(len(got), 5)])
		}
	}
	return nil
}

func (r *rig) wantRows(name string, want ...string) {
	r.tb.Helper()
	got, err := appendedRows(r.tb.Context(), r.load(name), mainBranch)
	must(r.tb, err)
	must(r.tb, compareRows(got, want))
}

// columnList prints fields in the form that create takes.
func columnList(fields []iceberg.Field) string {
	var columns []string
	for _, f := range fields {
		column := f.Name + " " + f.Type.String()
		if !f.Type.IsPrimitive() {
			column = f.Name + " {" + columnList(f.Type.Children()) + "}"
		}
		if f.Required {
			column += "!"
		}
		columns = append(columns, column)
	}
	return strings.Join(columns, ", ")
}

func (r *rig) wantColumns(want string) {
	r.tb.Helper()
	if got := columnList(r.load("db.t").Metadata.Schema().Fields); got != want {
		r.tb.Errorf("got columns %s\n       want %s", got, want)
	}
}
