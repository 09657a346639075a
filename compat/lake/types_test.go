package lake_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

func (l *lake) testTypes(t *testing.T) {
	records, rows := sample(allColumns())
	l.produce(t, "types", records...)
	table := l.startSink(t, "types", nil)
	l.await(t, table, rows)

	want := []string{"id long!"}
	for _, c := range allColumns() {
		want = append(want, c.name+" "+c.iceberg)
	}
	if got := l.describe(t, table).Columns; !slices.Equal(got, want) {
		t.Errorf("the columns are\n%q, want\n%q", got, want)
	}
}

// With a file for each row, an engine skips a row if its file has a wrong bound.
func (l *lake) testBounds(t *testing.T) {
	columns := primitiveColumns()
	records, rows := sample(columns)
	l.produce(t, "bounds", records...)
	table := l.startSink(t, "bounds", map[string]string{"iceberg.tables.default-partition-by": "id"})
	l.await(t, table, rows)

	for _, c := range columns {
		l.expectFilters(t, table, c, rows)
		filter := &testbed.IcebergFilter{Column: c.name, Op: "=", Value: literal(c.values[1].out)}
		files := l.java.Do(t, testbed.IcebergRequest{Op: "plan", IcebergTable: table, Filter: filter}).Rows
		if len(files) != 1 {
			t.Errorf("a scan for one value of %s reads %d files, want 1", c.name, len(files))
		}
	}
}

// Each table has one transform, on every column that the transform accepts.
func (l *lake) testTransforms(t *testing.T) {
	for _, transform := range []struct{ name, term, columns string }{
		{"identity", "%s", "flag medium large text raw money day clock instant"},
		{"bucket", "bucket(%s, 7)", "medium large text raw money day clock instant"},
		{"truncate", "truncate(%s, 4)", "medium large text raw money"},
		{"year", "year(%s)", "day instant"},
		{"month", "month(%s)", "day instant"},
		{"day", "day(%s)", "day instant"},
		{"hour", "hour(%s)", "instant"},
	} {
		t.Run(transform.name, func(t *testing.T) {
			columns := slices.DeleteFunc(primitiveColumns(), func(c column) bool {
				return !slices.Contains(strings.Fields(transform.columns), c.name)
			})
			var terms []string
			for _, c := range columns {
				terms = append(terms, fmt.Sprintf(transform.term, c.name))
			}
			topic := "by_" + transform.name
			records, rows := sample(columns)
			l.produce(t, topic, records...)
			table := l.startSink(t, topic, map[string]string{
				"iceberg.tables.default-partition-by": strings.Join(terms, ","),
			})
			l.await(t, table, rows)

			if got := l.describe(t, table).Partitions; len(got) != len(terms) {
				t.Errorf("the partition fields are %q, want %q", got, terms)
			}
			for _, c := range columns {
				l.expectFilters(t, table, c, rows)
			}
		})
	}
}

// expectFilters looks for each value of a column, for null, and for the values around the middle one.
func (l *lake) expectFilters(t *testing.T, table testbed.IcebergTable, c column, rows []string) {
	t.Helper()
	expect := func(op string, index int, want []string) {
		t.Helper()
		filter := &testbed.IcebergFilter{Column: c.name, Op: op, Value: literal(c.values[index].out)}
		for _, engine := range l.all() {
			if engine == l.duckDB && duckDBSkipsPartition(table, c, c.values[index]) {
				continue
			}
			expectRead(t, engine, testbed.IcebergRequest{Op: "read", IcebergTable: table, Filter: filter}, want)
		}
	}
	count := len(c.values)
	for i := range count {
		expect("=", i, rows[i:i+1])
	}
	expect("null", 0, rows[count:])
	expect("<", count/2, rows[:count/2])
	expect(">=", count/2, rows[count/2:count])
}

// duckDBSkipsPartition reports whether DuckDB computes a wrong partition value from a filter. It then
// misses the row, also in the tables of Apache's sink.
func duckDBSkipsPartition(table testbed.IcebergTable, c column, v value) bool {
	switch strings.TrimPrefix(table.Name, namespace+".by_") {
	case "month", "day":
		return c.name == "instant" && strings.HasPrefix(v.out, "-")
	case "truncate":
		return c.name == "money" && strings.Contains(v.out, "999999999999999999999") // more than 64 bits
	}
	return false
}

// A literal is JSON that is readable in a test's output.
type literal string

func (l literal) MarshalJSON() ([]byte, error) { return []byte(l), nil }

func (l *lake) testEvolution(t *testing.T) {
	const before = `{"field":"id","type":"int32"},{"field":"ratio","type":"float"},{"field":"old","type":"string"},
		{"field":"place","type":"struct","fields":[{"field":"x","type":"int32"}]},
		{"field":"items","type":"array","items":{"type":"struct","fields":[{"field":"n","type":"int32"}]}}`
	const after = `{"field":"added","type":"string"},{"field":"ratio","type":"double"},{"field":"id","type":"int64"},
		{"field":"old","type":"string","optional":true},
		{"field":"place","type":"struct","fields":[{"field":"y","type":"string"},{"field":"x","type":"int64"}]},
		{"field":"items","type":"array","items":{"type":"struct","fields":[
			{"field":"n","type":"int32"},{"field":"unit","type":"string"}]}}`

	first := `{"id":-1,"ratio":0.5,"old":"a","place":{"x":1},"items":[{"n":1}]}`
	l.produce(t, "evolving", withSchema(before, first))
	table := l.startSink(t, "evolving", map[string]string{"iceberg.tables.default-partition-by": "bucket(id, 4)"})
	l.await(t, table, []string{first})

	second := `{"id":5000000000,"ratio":0.1,"old":null,"added":"b","place":{"x":5000000000,"y":"c"},
		"items":[{"n":2,"unit":"kg"}]}`
	l.produce(t, "evolving", withSchema(after, second), withSchema(before, first))
	widened := `{"id":-1,"ratio":0.5,"old":"a","added":null,"place":{"x":1,"y":null},"items":[{"n":1,"unit":null}]}`
	l.await(t, table, []string{widened, second, widened})

	// The first file's bounds and partition value still have the narrow types.
	for _, engine := range l.all() {
		filter := &testbed.IcebergFilter{Column: "id", Op: "=", Value: -1}
		request := testbed.IcebergRequest{Op: "read", IcebergTable: table, Filter: filter}
		expectRead(t, engine, request, []string{widened, widened})
	}
}

func (l *lake) testWithoutSchemas(t *testing.T) {
	first := `{"id":1,"name":"a","ok":true,"score":1.5,"tags":["x"],"at":{"x":1}}`
	l.produce(t, "plain", first, `{"id":2,"name":null,"tags":[],"later":"b"}`)
	table := l.startSink(t, "plain", map[string]string{"value.converter.schemas.enable": "false"})
	l.await(t, table, []string{
		`{"id":1,"name":"a","ok":true,"score":1.5,"tags":["x"],"at":{"x":1},"later":null}`,
		`{"id":2,"name":null,"ok":null,"score":null,"tags":[],"at":null,"later":"b"}`,
	})
}

// JSON has no NaN and no infinities, so a transform casts them from strings.
func (l *lake) testSpecialFloats(t *testing.T) {
	const fields = `{"field":"single","type":"string"},{"field":"real","type":"string"}`
	var records, rows []string
	for _, v := range append(same(`"-Infinity"`, `"Infinity"`, `"NaN"`), value{`"-0.0"`, "-0.0"}, value{`"2"`, "2.0"}) {
		records = append(records, withSchema(fields, fmt.Sprintf(`{"single":%[1]s,"real":%[1]s}`, v.in)))
		rows = append(rows, fmt.Sprintf(`{"single":%[1]s,"real":%[1]s}`, v.out))
	}
	l.produce(t, "floats", records...)
	table := l.startSink(t, "floats", map[string]string{
		"transforms":           "cast",
		"transforms.cast.type": "org.apache.kafka.connect.transforms.Cast$Value",
		"transforms.cast.spec": "single:float32,real:float64",
	})
	l.await(t, table, rows)
	for _, engine := range l.all() {
		filter := &testbed.IcebergFilter{Column: "real", Op: "=", Value: 2.0}
		expectRead(t, engine, testbed.IcebergRequest{Op: "read", IcebergTable: table, Filter: filter}, rows[4:])
	}
}

// Apache's sink must write the rows that the other tests expect of Ottla's. It uses Ottla's catalog.
func TestApacheSinkWritesTheSameRows(t *testing.T) {
	testbed.Require(t)
	l := startWithOttlaCatalog(t, testbed.Ottla(t), startEngines(t), localWarehouse(t))
	l.connect = testbed.StartApacheSink(t, testbed.WorkerProperties(l.broker.Addr, "apache")).URL
	l.nameCatalog()
	// The first commit can start before the task listens on the control topic, and then times out.
	l.sink["iceberg.control.commit.interval-ms"] = "500"
	l.sink["iceberg.control.commit.timeout-ms"] = "2000"

	t.Run("types", l.testTypes)
	t.Run("evolution", l.testEvolution)
	t.Run("without schemas", l.testWithoutSchemas)
	t.Run("bounds", l.testBounds)
	t.Run("transforms", l.testTransforms)
}
