package maintain

import (
	"fmt"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/rest"
	"ottla.dev/ottla/internal/testbed"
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
