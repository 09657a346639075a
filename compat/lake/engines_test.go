package lake_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

// engines are the three independent implementations that judge a table.
type engines struct {
	python, duckDB, java *testbed.IcebergEngine
}

func startEngines(t *testing.T) engines {
	t.Helper()
	return engines{
		python: testbed.StartPyIceberg(t),
		duckDB: testbed.StartDuckDB(t),
		java:   testbed.StartIcebergJava(t),
	}
}

func (e engines) all() []*testbed.IcebergEngine {
	return []*testbed.IcebergEngine{e.python, e.duckDB, e.java}
}

// expect checks that each engine reads these rows, and that the table's metadata is true.
func (e engines) expect(t *testing.T, table testbed.IcebergTable, want []string) {
	t.Helper()
	for _, engine := range e.all() {
		expectRead(t, engine, testbed.IcebergRequest{Op: "read", IcebergTable: table}, want)
	}
	e.audit(t, table)
}

// totals describe the current snapshot of a table.
type totals struct {
	Snapshots, Manifests, Records int
	DataFiles                     int `json:"data-files"`
	PositionDeletes               int `json:"position-deletes"`
	EqualityDeletes               int `json:"equality-deletes"`
}

func (e engines) audit(t *testing.T, table testbed.IcebergTable) totals {
	t.Helper()
	response := e.java.Do(t, testbed.IcebergRequest{Op: "audit", IcebergTable: table})
	return decode[totals](t, response.Rows[0])
}

// description is a table's definition. Values.java has the notation of the columns.
type description struct {
	Columns, Identifiers, Partitions []string
	Location                         string
	Properties                       map[string]string
}

func (e engines) describe(t *testing.T, table testbed.IcebergTable) description {
	t.Helper()
	response := e.java.Do(t, testbed.IcebergRequest{Op: "describe", IcebergTable: table})
	return decode[description](t, response.Rows[0])
}

func expectRead(t *testing.T, engine *testbed.IcebergEngine, request testbed.IcebergRequest, want []string) {
	t.Helper()
	response, err := engine.Try(request)
	if err == nil {
		err = compareRows(response.Rows, want)
	}
	if err != nil {
		t.Errorf("%s reads %s with the filter %v: %v", engine.Name, request.Name, request.Filter, err)
	}
}

// compareRows ignores the order of the rows, and the formatting of those in want.
func compareRows(got, want []string) error {
	surplus := map[string]int{}
	for _, row := range got {
		surplus[row]++
	}
	for _, row := range want {
		canonical, err := testbed.CanonicalJSON([]byte(row))
		if err != nil {
			return fmt.Errorf("the expected row %s: %w", row, err)
		}
		surplus[canonical]--
	}
	maps.DeleteFunc(surplus, func(_ string, count int) bool { return count == 0 })
	if len(surplus) == 0 {
		return nil
	}

	const shown = 6
	message := fmt.Sprintf("got %d rows, want %d; %d differ:", len(got), len(want), len(surplus))
	for _, row := range slices.Sorted(maps.Keys(surplus))[:min(shown, len(surplus))] {
		message += fmt.Sprintf("\n%+d %.1500s", surplus[row], row)
	}
	return errors.New(message)
}
