package maintain

import (
	"fmt"
	"math/big"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/rest"
	"ottla.dev/ottla/internal/test/testbed"
)

// Each engine writes a table through Iceberg's Java catalog. All must read the same rows after its maintenance.
func TestTablesOfOtherEngines(t *testing.T) {
	java := testbed.StartIcebergJava(t)
	engines := []*testbed.IcebergEngine{java, testbed.StartPyIceberg(t), testbed.StartDuckDB(t)}
	properties := map[string]string{
		"uri": java.ServeCatalog(t, map[string]string{"warehouse": "file://" + t.TempDir()}),
	}
	catalog := must(rest.New(properties, rest.Options{}))
	defer catalog.Close()

	t.Run("partition values", func(t *testing.T) { testPartitionValues(t, catalog, properties, engines) })
	for i, writer := range engines {
		t.Run(writer.Name, func(t *testing.T) {
			name := testbed.IcebergTable{Name: fmt.Sprint("db.t", i), Catalog: properties}
			do := func(engine *testbed.IcebergEngine, request testbed.IcebergRequest) {
				request.IcebergTable = name
				engine.Do(t, request)
			}
			id := func(n int) *testbed.IcebergFilter { return &testbed.IcebergFilter{Column: "id", Op: "=", Value: n} }
			do(writer, testbed.IcebergRequest{Op: "create"})
			for n := range fanIn + 1 {
				rows := []map[string]any{{"id": 2 * n, "name": "even"}, {"id": 2*n + 1, "name": nil}}
				do(writer, testbed.IcebergRequest{Op: "append", Rows: rows})
			}
			do(writer, testbed.IcebergRequest{Op: "delete", Filter: id(3)})
			do(java, testbed.IcebergRequest{Op: "delete-equal", Filter: id(6)})
			do(java, testbed.IcebergRequest{Op: "add-column", Column: "later"})
			want := java.Rows(t, name)

			f := &fixture{T: t, maintainer: New(Options{Catalog: catalog})}
			f.table = must(catalog.LoadTable(t.Context(), must(iceberg.ParseIdentifier(name.Name))))
			f.table = must(catalog.CommitTable(t.Context(), f.table, iceberg.CommitRequest{Updates: []iceberg.Update{
				iceberg.SetProperties(map[string]string{PropertyMaxSnapshots: "1", PropertyDeleteDelay: "0"}),
			}}))
			f.step()

			stored := 0
			for _, err := range f.table.IO.List(t.Context(), f.table.Metadata.DataDir()) {
				stored += must(1, err)
			}
			if snapshots := len(f.table.Metadata.Snapshots); snapshots != 1 || stored != 1 {
				t.Errorf("%d snapshots and %d data or delete files remain", snapshots, stored)
			}
			for _, reader := range engines {
				if got := reader.Rows(t, name); len(want) != 2*fanIn || !slices.Equal(got, want) {
					t.Errorf("%s reads %q, want %q", reader.Name, got, want)
				}
			}
			do(java, testbed.IcebergRequest{Op: "audit"})

			// The engine can continue on top of our manifests.
			do(writer, testbed.IcebergRequest{Op: "delete", Filter: id(0)})
			do(java, testbed.IcebergRequest{Op: "expire"})
			if got := writer.Rows(t, name); len(got) != len(want)-1 {
				t.Errorf("after another delete, the rows are %q", got)
			}
		})
	}
}

// Files are merged, and deletes are matched, only if each engine's partition values decode to the same as ours.
func testPartitionValues(
	t *testing.T, catalog iceberg.Catalog, properties map[string]string, engines []*testbed.IcebergEngine,
) {
	var schema iceberg.Schema
	var terms []string
	var row []any
	for i, column := range []struct {
		typeName, term string
		value          any
	}{
		{"boolean", "%s", true},
		{"long", "bucket(%s, 7)", int64(-5)},
		{"string", "truncate(%s, 2)", "größe"},
		{"date", "%s", int32(-1)},
		{"timestamptz", "%s", int64(-1)},
		{"timestamp", "day(%s)", int64(-1)},
		{"timestamp", "hour(%s)", int64(1e15)},
		{"decimal(9,2)", "%s", big.NewInt(-1420)},
		{"int", "%s", nil},
	} {
		name := fmt.Sprint("c", i)
		schema.Fields = append(schema.Fields, iceberg.Field{
			ID:   i + 1,
			Name: name,
			Type: must(iceberg.ParseType(column.typeName)),
		})
		terms = append(terms, fmt.Sprintf(column.term, name))
		row = append(row, column.value)
	}
	spec := must(iceberg.ParsePartitionBy(schema, terms))
	partition := must(spec.Bind(schema)).Partition(func(id int) any { return row[id-1] })
	catalog.CreateNamespace(t.Context(), []string{"db"})
	for _, engine := range engines {
		request := iceberg.CreateRequest{Name: "partitioned_" + engine.Name, Schema: schema, Spec: &spec}
		f := &fixture{T: t, table: must(catalog.CreateTable(t.Context(), []string{"db"}, request))}
		must(iceberg.Commit(t.Context(), catalog, f.table, iceberg.Change{
			Add: []iceberg.DataFile{f.write(schema, partition, row)},
		}))
		name := testbed.IcebergTable{Name: f.table.Identifier.String(), Catalog: properties}
		engine.Do(t, testbed.IcebergRequest{Op: "double", IcebergTable: name})

		f.table = must(catalog.LoadTable(t.Context(), f.table.Identifier))
		tasks := must(f.table.Plan(t.Context(), f.head()))
		for _, task := range tasks {
			if len(tasks) != 2 || task.File.Partition.Key() != partition.Key() {
				t.Errorf("%s: one of %d files is in %v, want %v",
					engine.Name, len(tasks), task.File.Partition, partition)
			}
		}
		if rows := f.read(f.head()); fmt.Sprint(rows) != fmt.Sprint([][]any{row, row}) {
			t.Errorf("%s: the rows are %v", engine.Name, rows)
		}
	}
}
