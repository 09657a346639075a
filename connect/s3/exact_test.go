package s3

import (
	"fmt"
	"math"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/avro/ocf"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/logical"
)

var formatClasses = []string{"JsonFormat", "AvroFormat", "ParquetFormat"}

// pair returns a record with an ordinary value in a nested field, and one with another value.
func pair(s *connect.Schema, ordinary, other any) []*connect.SinkRecord {
	row := record("Row", "v", s, nil, "n", of(connect.TypeInt32), nil).Schema
	outer := record("Outer", "before", row.AsOptional(), nil, "after", row.AsOptional(), nil).Schema
	var records []connect.Record
	for _, v := range []any{ordinary, other} {
		after := &connect.Struct{Schema: outer.Fields[1].Schema, Values: []any{v, int32(7)}}
		r := connect.Record{Topic: "t", ValueSchema: outer}
		r.Value = &connect.Struct{Schema: outer, Values: []any{nil, after}}
		exactvalue.Detach(&r)
		records = append(records, r)
	}
	all := connecttest.SinkRecords(0, records...)
	for _, r := range all {
		r.Timestamp = time.UnixMilli(5)
	}
	return all
}

// avroRows reads an object with another library than the sink's.
func (r *rig) avroRows(name string) string {
	reader, err := ocf.NewReader(strings.NewReader(r.objects()[name]))
	r.check(err)
	var rows []string
	for {
		var row any
		if reader.Decode(&row) != nil {
			return strings.Join(rows, " ")
		}
		rows = append(rows, fmt.Sprint(row))
	}
}

func TestObjectsHaveExactValuesAndTheSourceRestoresStandIns(t *testing.T) {
	at := time.Date(1969, 12, 31, 23, 59, 59, 123456000, time.UTC)
	second := time.Unix(1, 0).UTC()
	timestamp := connect.TimestampSchema()
	numeric := record("io.debezium.data.VariableScaleDecimal",
		"scale", of(connect.TypeInt32), int32(1), "value", of(connect.TypeBytes), []byte{15})
	numeric.Schema.Optional = true
	for name, c := range map[string]struct {
		schema          *connect.Schema
		ordinary, other any
		json            string
		avro            [2]string
	}{
		"microseconds": {
			timestamp, second, exactvalue.Time(timestamp, at),
			"-876.544",
			[2]string{"00:00:01 +0000", "23:59:59.123456 +0000"},
		},
		"nanoseconds": {
			timestamp, second, exactvalue.Time(timestamp, at.Add(1)),
			"-876.543999",
			[2]string{"v:1970-01-01 00:00:01 ", "v:1969-12-31 23:59:59.123456001 "},
		},
		"beyond microseconds": {
			timestamp, time.UnixMilli(math.MaxInt64 / 2).UTC(), exactvalue.Time(timestamp, at),
			"-876.544",
			[2]string{"v:146140482-", "v:1969-12-31 23:59:59.123456 "},
		},
		"clock": {
			connect.TimeSchema().AsOptional(), nil, exactvalue.Time(connect.TimeSchema(), second.Add(time.Microsecond)),
			"1000.001",
			[2]string{"v:<nil>", "v:1.000001s"},
		},
		"decimal": {
			connect.DecimalSchema(2).AsOptional(),
			connect.Decimal{Unscaled: big.NewInt(150), Scale: 2},
			exactvalue.Value{Text: "NaN"},
			`"NaN"`,
			[2]string{"v:1.50 ", "v:NaN v__original:<nil>"},
		},
		"numeric": {numeric.Schema, numeric, exactvalue.Value{Text: "NaN"}, `"NaN"`, [2]string{"v:1.5 ", "v:NaN "}},
		"interval": {
			&connect.Schema{Type: connect.TypeInt64, Name: "io.debezium.time.MicroDuration"}, int64(60e6),
			exactvalue.Value{StandIn: int64(3), Text: "1 mon"},
			`"1 mon"`,
			[2]string{"v:00:01:00 ", "v:1 mon v__original:3"},
		},
		"map": {
			&connect.Schema{Type: connect.TypeMap, Key: of(connect.TypeString), Value: of(connect.TypeFloat64)},
			connect.Map{},
			connect.Map{{Key: "k", Value: exactvalue.Value{StandIn: 0.1, Text: "0.100000000000000001"}}},
			`{"k":0.100000000000000001}`,
			[2]string{"v:{} ", `v:{"k":0.100000000000000001} `},
		},
	} {
		for _, class := range formatClasses {
			t.Run(name+"/"+class, func(t *testing.T) {
				r := newRig(t, startFake(t, false))
				records := pair(c.schema, c.ordinary, c.other)
				r.upload(records, "format.class="+class)
				r.wantRecords(r.restore(nil), records)
				const file = "topics/t/partition=0/t+0+0000000000"
				got := r.objects()[file+".json"]
				if class == "JsonFormat" && !strings.Contains(got, `"v":`+c.json+",") {
					t.Errorf("got %s, want %s", got, c.json)
				}
				for i := 0; class == "AvroFormat" && i < len(c.avro); i++ {
					if got := r.avroRows(file + ".avro"); !strings.Contains(got, c.avro[i]) {
						t.Errorf("got %s, want %s", got, c.avro[i])
					}
				}
			})
		}
	}
}

func TestObjectsKeepStandInsWithoutConversion(t *testing.T) {
	r := newRig(t, startFake(t, false))
	records := pair(connect.DecimalSchema(2).AsOptional(), nil, exactvalue.Value{Text: "NaN"})
	r.upload(records, "format.class=AvroFormat", logical.Property+"=none")
	if got := r.avroRows("topics/t/partition=0/t+0+0000000000.avro"); strings.Count(got, "[n:7 v:<nil>]") != 2 {
		t.Errorf("got %s", got)
	}
	r.wantRecords(r.restore(nil), records)
}

func TestRecordsWithoutSchemasAndTombstonesByDefault(t *testing.T) {
	key := connect.Map{{Key: "id", Value: int64(1)}}
	row := connect.Record{Topic: "t", Value: connect.Map{{Key: "x", Value: exactvalue.Value{Text: "NaN"}}}}
	exactvalue.Detach(&row)
	plain := connect.Record{Topic: "t", Value: key}
	for _, class := range formatClasses {
		for _, first := range []connect.Record{row, plain} {
			records := connecttest.SinkRecords(0, first, connect.Record{Topic: "t", Key: key}, plain)
			for _, record := range records {
				record.Timestamp = time.UnixMilli(5)
			}
			r := newRig(t, startFake(t, false))
			r.upload(records, "format.class="+class, "keys.format.class="+class)
			r.wantRecords(r.restore(nil), records)
			const name = "topics/t/partition=0/t+0+0000000000.avro"
			if class == "AvroFormat" && slices.Equal(first.Headers, row.Headers) &&
				r.avroRows(name) != `map[document:{"x":"NaN"}] map[document:{"id":1}]` {
				t.Errorf("got %s", r.avroRows(name))
			}
		}
	}
}
