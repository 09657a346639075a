package iceberg

import (
	"slices"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
)

// These tests follow bug reports of other writers. A number is that of an issue or a pull request of
// apache/iceberg, of Tabular's iceberg-kafka-connect, of debezium-server-iceberg or of Redpanda.

func (f *feed) cells(key any, cells ...cell) *connect.SinkRecord {
	value := structOfCells(cells...)
	return f.next(connect.Record{Key: key, ValueSchema: value.Schema, Value: value})
}

func TestReportedValues(t *testing.T) {
	const uuid = "[0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0]"
	for name, c := range map[string]struct {
		column string // of an existing table
		schema *connect.Schema
		value  any
		want   string
	}{
		"iceberg 15344: a timestamp for a long": {"long", connect.TimestampSchema(), time.UnixMilli(1500), "1500"},
		"iceberg 15838: an offset with a colon": {"timestamptz", nil, "1970-01-01T01:00:00.260514+01:00", "260514"},
		"iceberg 16605: a small decimal":        {"", nil, decimalOf("0.001"), "1"},
		"iceberg 16605: a negative scale":       {"", connect.DecimalSchema(-2), decimalOf("1E+2"), "100"},
		"iceberg 16828: a UUID in bytes":        {"uuid", named(connect.TypeBytes, "uuid"), make([]byte, 16), uuid},
		"debezium 572: a timestamp for a string": {
			"string", named(connect.TypeString, "io.debezium.time.ZonedTimestamp"), "2025-05-16T15:10:22Z",
			"2025-05-16T15:10:22Z",
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			if c.column != "" {
				r.create("v " + c.column)
			}
			f := newFeed(t)
			record := f.next(connect.Record{Value: connect.Map{{Key: "v", Value: c.value}}})
			if c.schema != nil {
				record = f.cells(nil, cell{"v", c.schema, c.value})
			}
			r.open().write(record)
			r.wantRows("db.t", "["+c.want+"]")
		})
	}
}

// Tabular 167.
func TestSeveralElementsAddTheSameField(t *testing.T) {
	r := newRig(t)
	r.open().write(jsonRecords(t, 0, `{"l":[{"a":1}]}`, `{"l":[{"a":1,"b":2},null,{"b":3,"c":4}]}`)...)
	r.wantRows("db.t", "[[[1 <nil> <nil>]]]", "[[[1 2 <nil>] <nil> [<nil> 3 4]]]")
}

// Tabular 261.
func TestSourceDropsARequiredList(t *testing.T) {
	r := newRig(t)
	f := newFeed(t)
	id := cell{"id", named(connect.TypeInt32, ""), int32(1)}
	list := cell{"l", &connect.Schema{Type: connect.TypeArray, Value: id.schema}, []any{int32(2)}}
	r.open().write(f.cells(nil, id, list), f.cells(nil, id))
	r.wantRows("db.t", "[1 [2]]", "[1 <nil>]")
}

// Tabular 163 and 348.
func TestConfiguredColumnsInAnotherCase(t *testing.T) {
	for _, exists := range []bool{true, false} {
		r := newRig(t)
		if exists {
			r.create("planid long", "v long")
		}
		s := r.openUpserts(ignoreCaseProperty+"=true", idColumnsProperty+"=PLANID")
		f := newFeed(t)
		s.write(f.json(`null => {"planId":1,"v":1}`, `null => {"planId":2,"v":1}`)...)
		s.write(f.json(`null => {"planId":1,"v":2}`, `{"PlanId":2} => null`)...)
		r.wantLive("db.t", "[1 2]")
	}
}

// Redpanda 25095: manifests of several schemas are merged.
func TestUpsertsAfterThePartitionColumnIsWidened(t *testing.T) {
	r := newRig(t)
	f := newFeed(t)
	s := r.openUpserts(defaultPrefix+"partition-by=p", createPropsPrefix+"commit.manifest.min-count-to-merge=2")
	narrow := cell{"p", named(connect.TypeInt32, ""), int32(-7)}
	wide := cell{"p", named(connect.TypeInt64, ""), int64(-7)}
	s.write(f.cells("a", narrow), f.cells("b", narrow), f.cells("c", narrow))
	s.write(f.cells("a", narrow), f.cells("b", wide))
	s.write(f.cells("a", wide))
	s.tables["db.t"].maintain(t.Context())
	r.wantLive("db.t", "[a -7]", "[b -7]", "[c -7]")
}

// Iceberg 7415, 10234 and 10487.
func TestUpsertsAfterAFormerPartitionColumnIsDropped(t *testing.T) {
	r := newRig(t)
	f := newFeed(t)
	s := r.openUpserts(defaultPrefix+"partition-by=p", createPropsPrefix+"commit.manifest.min-count-to-merge=2")
	s.write(f.json(`1 => {"v":1,"p":"x"}`, `2 => {"v":1,"p":"x"}`, `3 => {"v":1,"p":"x"}`)...)
	r.update(
		iceberg.Update{Action: iceberg.ActionAddSpec, Spec: &iceberg.PartitionSpec{ID: 1}},
		iceberg.Update{Action: iceberg.ActionSetDefaultSpec, SpecID: new(iceberg.LastAdded)},
	)
	schema := r.load("db.t").Metadata.Schema().Clone()
	schema.Fields = slices.DeleteFunc(schema.Fields, func(f iceberg.Field) bool { return f.Name == "p" })
	_, err := iceberg.UpdateSchema(t.Context(), r.catalog, r.load("db.t"), schema)
	must(t, err)

	s.write(f.json(`1 => {"v":2}`)...)
	s.write(f.json(`2 => {"v":2,"p":5}`)...)
	r.wantLive("db.t", "[1 2 <nil>]", "[2 2 5]", "[3 1 <nil>]")
}

// As in iceberg 10487, a column must not get the name of another one's partition field.
func TestNewColumnWithTheNameOfAPartitionField(t *testing.T) {
	r := newRig(t)
	s := r.open(defaultPrefix + "partition-by=bucket(id, 4)")
	s.write(jsonRecords(t, 0, `{"id":1}`)...)
	name := r.load("db.t").Metadata.Spec().Fields[0].Name
	wantError(t, s.send(jsonRecords(t, 1, `{"id":2,"`+name+`":3}`)...), "partition field")
	r.wantColumns("id long")
	if len(s.worker.Rejected) != 1 {
		t.Error("the record does not follow errors.tolerance")
	}
}
