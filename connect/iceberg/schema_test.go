package iceberg

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/iceberg/internal/rows"
	"ottla.dev/ottla/internal/iceberg"
)

// A cell is a field of a record with its value.
type cell struct {
	name   string
	schema *connect.Schema
	value  any
}

func plain(t connect.Type) *connect.Schema { return &connect.Schema{Type: t} }

func named(t connect.Type, name string) *connect.Schema { return &connect.Schema{Type: t, Name: name} }

func debeziumTime(t connect.Type, name string) *connect.Schema {
	return named(t, "io.debezium.time."+name)
}

func structOfCells(cells ...cell) *connect.Struct {
	s := &connect.Struct{Schema: plain(connect.TypeStruct)}
	for _, c := range cells {
		s.Schema.Fields = append(s.Schema.Fields, connect.Field{Name: c.name, Schema: c.schema})
		s.Values = append(s.Values, c.value)
	}
	return s
}

func cellRecord(offset int64, cells ...cell) *connect.SinkRecord {
	value := structOfCells(cells...)
	return connecttest.SinkRecords(offset, connect.Record{Topic: "in", ValueSchema: value.Schema, Value: value})[0]
}

func decimalOf(text string) connect.Decimal {
	d, err := connect.ParseDecimal(text)
	if err != nil {
		panic(err)
	}
	return d
}

func TestTypesOfANewTable(t *testing.T) {
	variable := structOfCells(
		cell{"scale", plain(connect.TypeInt32), int32(2)},
		cell{"value", plain(connect.TypeBytes), []byte{0xff}},
	)
	variable.Schema.Name = "io.debezium.data.VariableScaleDecimal"
	withDefault := &connect.Schema{Type: connect.TypeString, Optional: true, Default: "unknown"}
	list := &connect.Schema{Type: connect.TypeArray, Value: plain(connect.TypeInt16).AsOptional()}
	byNumber := &connect.Schema{Type: connect.TypeMap, Key: plain(connect.TypeInt32), Value: plain(connect.TypeBytes)}
	cases := []struct {
		schema        *connect.Schema
		value         any
		column, shown string
	}{
		{plain(connect.TypeInt8), int8(-1), "int!", "-1"},
		{plain(connect.TypeFloat32), float32(0.1), "float!", "0.1"},
		{connect.DecimalSchema(2), decimalOf("-1.50"), "decimal(38, 2)!", "-150"},
		{connect.DecimalSchema(-2), decimalOf("3e2"), "decimal(38, 0)!", "300"},
		{connect.DateSchema(), time.Unix(-86400, 0).UTC(), "date!", "-1"},
		{connect.TimeSchema(), time.UnixMilli(5).UTC(), "time!", "5000"},
		{connect.TimestampSchema(), time.UnixMilli(-1), "timestamptz!", "-1000"},
		{debeziumTime(connect.TypeInt32, "Date"), int32(7), "date!", "7"},
		{debeziumTime(connect.TypeInt64, "MicroTime"), int64(7), "time!", "7"},
		{debeziumTime(connect.TypeInt64, "Timestamp"), int64(7), "timestamp!", "7000"},
		{debeziumTime(connect.TypeInt64, "MicroTimestamp"), int64(7), "timestamp!", "7"},
		{debeziumTime(connect.TypeInt64, "NanoTimestamp"), int64(7), "long!", "7"},
		{debeziumTime(connect.TypeString, "ZonedTimestamp"), "1970-01-01T01:00:00.000007+01:00", "timestamptz!", "7"},
		{variable.Schema, variable, "string!", "-0.01"},
		{withDefault, nil, "string", "<nil>"},
		{list, []any{int16(1), nil}, "{element int}!", "[1 <nil>]"},
		{byNumber, connect.Map{{Key: int32(1), Value: []byte{2}}}, "{key int!, value binary!}!", "[{1 [2]}]"},
	}
	var cells []cell
	var columns, row []string
	for i, c := range cases {
		cells = append(cells, cell{fmt.Sprint("c", i), c.schema, c.value})
		columns = append(columns, fmt.Sprint("c", i, " ", c.column))
		row = append(row, c.shown)
	}
	r := newRig(t)
	r.open().write(cellRecord(0, cells...))
	r.wantColumns(strings.Join(columns, ", "))
	r.wantRows("db.t", fmt.Sprint(row))
}

func TestSchemasEvolveByFieldID(t *testing.T) {
	r := newRig(t)
	s := r.open(defaultPrefix + "partition-by=id")
	other := r.open()
	inner := structOfCells(cell{"x", plain(connect.TypeFloat32), float32(0.5)})
	must(t, s.send(cellRecord(0,
		cell{"id", plain(connect.TypeInt32), int32(1)},
		cell{"gone", plain(connect.TypeString), "a"},
		cell{"in", inner.Schema, inner},
	)))
	inner = structOfCells(cell{"y", plain(connect.TypeBoolean), true}, cell{"x", plain(connect.TypeFloat64), 0.1})
	wider := []cell{
		{"in", inner.Schema.AsOptional(), inner},
		{"id", plain(connect.TypeInt64), int64(1) << 40},
		{"later", plain(connect.TypeString).AsOptional(), nil},
	}
	s.write(cellRecord(1, wider...))
	other.write(cellRecord(2, wider...))
	r.wantColumns("id long!, gone string, in {x double!, y boolean}, later string")
	const newRow = "[1099511627776 <nil> [0.1 true] <nil>]"
	r.wantRows("db.t", "[1 a [0.5 <nil>] <nil>]", newRow, newRow)
	if n := len(r.load("db.t").Metadata.Schemas); n != 2 {
		t.Errorf("%d schemas", n)
	}
}

func TestSchemalessRecords(t *testing.T) {
	r := newRig(t)
	s := r.open()
	s.worker.Tolerate = true
	s.write(jsonRecords(t, 0,
		`{"nothing":null}`,
		`{"id":1,"tags":[],"note":null}`,
		`{"id":2,"tags":[1,2.5],"items":[{"a":1},{"b":"x"}]}`,
		`{"id":"three","junk":1}`,
		`"text"`,
		`{"items":[{"c":true}],"id":4}`,
	)...)
	r.wantColumns("id long, tags {element double}, items {element {a long, b string, c boolean}}")
	r.wantRows("db.t", "[1 [] <nil>]", "[2 [1 2.5] [[1 <nil> <nil>] [<nil> x <nil>]]]",
		"[4 <nil> [[<nil> <nil> true]]]")
	var rejected []int64
	for _, record := range s.worker.Rejected {
		rejected = append(rejected, record.Origin.Offset)
	}
	if !slices.Equal(rejected, []int64{0, 3, 4}) {
		t.Errorf("rejected %v", rejected)
	}
}

func TestRecordsCannotGrowATableWithoutBounds(t *testing.T) {
	r := newRig(t)
	s := r.open()
	nestedArrays := func(depth int) string {
		return `{"a":` + strings.Repeat("[", depth-1) + "1" + strings.Repeat("]", depth-1) + "}"
	}
	wantError(t, s.send(jsonRecords(t, 0, nestedArrays(rows.MaxDepth+1))...), "levels of nesting")
	s.write(jsonRecords(t, 0, nestedArrays(rows.MaxDepth))...)
	r.wantRows("db.t", strings.Repeat("[", rows.MaxDepth)+"1"+strings.Repeat("]", rows.MaxDepth))

	var members []string
	for i := range rows.MaxFields + 1 {
		members = append(members, fmt.Sprintf(`"user%d":1`, i))
	}
	wantError(t, s.send(jsonRecords(t, 1, "{"+strings.Join(members, ",")+"}")...), "more than 10000 fields")
	wantError(t, s.send(jsonRecords(t, 1, `{"":1}`)...), "name")
	wantError(t, s.send(jsonRecords(t, 1, `{"b.c":1,"b":{"c":1}}`)...), "b.c")
}

func TestFieldsWithoutColumns(t *testing.T) {
	r := newRig(t)
	r.create("id long!", "Name string")
	fixed := rows.EvolveProperty + "=false"
	extra := jsonRecords(t, 0, `{"id":1,"name":"a"}`)
	wantError(t, r.open(fixed).send(extra...), `field "name" of type STRING has no column`)
	wantError(t, r.open().send(jsonRecords(t, 0, `{"Name":"a"}`)...), `field "id" is null or missing`)
	r.open(fixed, rows.UnknownFieldsProperty+"=ignore").write(extra...)

	s := r.open(ignoreCaseProperty + "=true")
	s.write(jsonRecords(t, 1, `{"ID":2,"name":"b"}`)...)
	wantError(t, s.send(jsonRecords(t, 2, `{"id":3,"ID":4}`)...), "both match column")

	r.update(iceberg.SetProperties(map[string]string{
		iceberg.PropertyNameMapping: `[{"field-id":2,"names":["Name","title"]}]`,
	}))
	// Apache's sink ignored the case-insensitivity of a name mapping: iceberg issue 15392.
	r.open(ignoreCaseProperty + "=true").write(jsonRecords(t, 2, `{"id":3,"TITLE":"c"}`)...)
	r.wantRows("db.t", "[1 <nil>]", "[2 b]", "[3 c]")
	r.wantColumns("id long!, Name string")
}

func TestPartitioningOfANewTable(t *testing.T) {
	r := newRig(t)
	record := cellRecord(0,
		cell{"at", connect.TimestampSchema(), time.UnixMilli(-1)},
		cell{"name", plain(connect.TypeString), "a/../b"},
	)
	wantError(t, r.open(defaultPrefix+"partition-by=day(missing)").send(record), "partition-by")
	r.open(defaultPrefix+"partition-by=days(at), truncate(name, 4),name", forceOptionalProperty+"=true").write(record)
	r.wantColumns("at timestamptz, name string")
	loaded := r.load("db.t")
	for entry, err := range loaded.LiveFiles(t.Context(), loaded.Metadata.Head(mainBranch)) {
		if got := fmt.Sprint(entry.File.Partition); err != nil || got != "[-1 a/.. a/../b]" {
			t.Errorf("partition %s, %v", got, err)
		}
	}
	r.wantRows("db.t", "[-1000 a/../b]")
}

func TestPartitionValuesDoNotOverflow(t *testing.T) {
	for term, c := range map[string]cell{
		"truncate(i, 10)": {"i", plain(connect.TypeInt32), int32(math.MinInt32)},
		"truncate(d, 10)": {"d", connect.DecimalSchema(0), decimalOf("-" + strings.Repeat("9", 38))},
		"hour(at)":        {"at", debeziumTime(connect.TypeString, "ZonedTimestamp"), "infinity"},
	} {
		s := newRig(t).open(defaultPrefix + "partition-by=" + term)
		s.worker.Tolerate = true
		s.write(cellRecord(0, c))
		if len(s.worker.Rejected) != 1 {
			t.Errorf("%s of %v was accepted", term, c.value)
		}
	}
}

// Apache's sink fails on an empty struct (iceberg issue 16212), and missed the new fields of a null
// struct (issue 15395).
func TestEmptyAndNullStructs(t *testing.T) {
	r := newRig(t)
	s := r.open()
	marker := structOfCells()
	detail := structOfCells(cell{"a", plain(connect.TypeInt32), int32(1)})
	s.write(
		cellRecord(0, cell{"arm", marker.Schema.AsOptional(), marker}, cell{"in", detail.Schema.AsOptional(), detail}))
	grown := structOfCells(cell{"a", plain(connect.TypeInt32), int32(2)}, cell{"b", plain(connect.TypeString), "x"})
	s.write(cellRecord(1, cell{"arm", grown.Schema.AsOptional(), grown}, cell{"in", grown.Schema.AsOptional(), nil}))
	r.wantColumns("arm string, in {a int!, b string}")
	r.wantRows("db.t", "[{} [1 <nil>]]", `[{"a":2,"b":"x"} <nil>]`)
}

func TestStaticRouting(t *testing.T) {
	r := newRig(t)
	s := r.open(tablesProperty+"=db.a,db.b", routeFieldProperty+"=e.kind",
		"iceberg.table.db.a.route-regex=a|both", "iceberg.table.db.b.route-regex=b.*")
	s.write(jsonRecords(t, 0, `{"e":{"kind":"a"}}`, `{"e":{"kind":"both"}}`, `{"e":{"kind":"ab"}}`, `null`)...)
	r.wantRows("db.a", "[[a]]", "[[both]]")
	r.wantRows("db.b", "[[both]]")
	if n := s.progress().Gauges["unrouted_records"]; n != 1 {
		t.Errorf("%v unrouted records", n)
	}
	wantError(t, s.send(jsonRecords(t, 4, `{"e":1}`)...), `route field "e.kind" is missing`)
}

func TestDynamicRouting(t *testing.T) {
	r := newRig(t)
	dynamic := []string{tablesProperty + "=", dynamicProperty + "=true", routeFieldProperty + "=to"}
	r.open(dynamic...).write(jsonRecords(t, 0, `{"to":"x.y.A"}`, `{"to":"db.b"}`)...)

	s := r.open(append(dynamic, autoCreateProperty+"=false")...)
	s.write(jsonRecords(t, 0, `{"to":"x.y.A"}`, `{"to":"db.b"}`, `{"to":"db.b"}`)...)
	r.wantRows("x.y.a", "[x.y.A]")
	r.wantRows("db.b", "[db.b]", "[db.b]")
	s.worker.Tolerate = true
	must(t, s.send(jsonRecords(t, 3, `{"to":"db.c"}`, `{"to":""}`, `{"to":"db..c"}`)...))
	if pending := s.pending(); len(s.worker.Rejected) != 3 || len(pending) != 0 || len(s.tables) != 2 {
		t.Errorf("%d rejected, pending %v, %d tables", len(s.worker.Rejected), pending, len(s.tables))
	}
}

func TestInvalidConfigurations(t *testing.T) {
	for change, want := range map[string]string{
		tablesProperty + "=":                                    "name a table",
		dynamicProperty + "=true":                               "must not be set with",
		routeFieldProperty + "=kind":                            "gets no records",
		"iceberg.table.db.typo.partition-by=a":                  "has no effect",
		"iceberg.table.db.t.route-regex=a)(b":                   "invalid value",
		"iceberg.control.commit.threads=many":                   "must be a 32-bit integer",
		writePropsPrefix + "write.format.default=orc":           "the sink writes Parquet",
		writePropsPrefix + "write.parquet.compression-codec=xz": "unsupported",
		createPropsPrefix + "format-version=3":                  "the sink writes version 2",
		catalogPrefix + "type=hive":                             `catalog type "hive" is not supported`,
		catalogPrefix + "warehouse=s3://lake":                   "uri is missing",
	} {
		cfg, problems := configDef().Parse(sinkProperties(change))
		if problems == nil {
			problems = validate(t.Context(), connect.Env{Config: cfg, Host: &connecttest.Host{}})
		}
		if !strings.Contains(fmt.Sprint(problems), want) {
			t.Errorf("%s: got %v, want %q", change, problems, want)
		}
	}
}

func BenchmarkAppend(b *testing.B) {
	const batch = 10_000
	s := newRig(b).open(maintenanceProperty + "=false")
	var records []*connect.SinkRecord
	for i := range int64(batch) {
		record := cellRecord(i,
			cell{"id", plain(connect.TypeInt64), i},
			cell{"at", connect.TimestampSchema(), time.UnixMilli(1_700_000_000_000 + 7*i)},
			cell{"customer", plain(connect.TypeString), fmt.Sprintf("customer-%x", i*2654435761)},
			cell{"status", plain(connect.TypeString).AsOptional(), []string{"new", "paid", "sent"}[i%3]},
			cell{"weight", plain(connect.TypeFloat64), float64(i) / 7},
			cell{"total", connect.DecimalSchema(2), decimalOf(fmt.Sprint(i, ".99"))},
		)
		if i > 0 {
			record.ValueSchema = records[0].ValueSchema
			record.Value.(*connect.Struct).Schema = record.ValueSchema
		}
		records = append(records, record)
	}
	b.ReportAllocs()
	for b.Loop() {
		for range 10 {
			must(b, s.send(records...))
			changed(records, func(r *connect.SinkRecord) { r.Origin.Offset += batch })
		}
		s.write()
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*10*batch), "ns/row")
}

func TestColumnsThatDifferInCaseAreReported(t *testing.T) {
	s := newRig(t).open()
	s.write(jsonRecords(t, 0, `{"in":{"userId":1}}`, `{"in":{"userID":2}}`)...)
	if warnings := s.progress().Warnings; !strings.Contains(strings.Join(warnings, ""), `"in.userId" and "in.userID"`) {
		t.Errorf("got the warnings %q", warnings)
	}
}

func TestNewColumnsJoinTheNameMapping(t *testing.T) {
	r := newRig(t)
	r.open().write(jsonRecords(t, 0, `{"n":1}`)...)
	r.update(iceberg.SetProperties(map[string]string{
		iceberg.PropertyNameMapping: `[{"field-id":1,"names":["n"]},{"names":["unused"]}]`,
	}))
	r.open().write(jsonRecords(t, 1, `{"tags":["a"]}`, `{"n":0.5}`)...)
	const want = `[{"field-id":1,"names":[]},{"names":["unused"]},` +
		`{"field-id":2,"names":["tags"],"fields":[{"field-id":3,"names":["element"]}]},{"field-id":4,"names":["n"]}]`
	if got := r.load("db.t").Metadata.Properties[iceberg.PropertyNameMapping]; got != want {
		t.Errorf("got the name mapping %s", got)
	}
}

func TestLocationOfANewTable(t *testing.T) {
	r := newRig(t)
	dir := "file://" + t.TempDir()
	r.open(locationProperty + "=" + dir + "/").write(jsonRecords(t, 0, `{"n":1}`)...)
	if got := r.load("db.t").Metadata.Location; got != dir+"/db/t" {
		t.Errorf("the table is at %s", got)
	}
}
