package file

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/exactvalue"
)

func TestSinkWritesExactValues(t *testing.T) {
	schema := &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{
		{Name: "rate", Schema: connect.DecimalSchema(2).AsOptional()},
		{Name: "paid", Schema: connect.TimestampSchema()},
		{Name: "opens", Schema: connect.TimeSchema()},
	}}
	at := time.UnixMicro(1_000_001)
	r := connect.Record{Topic: "t", ValueSchema: schema, Value: &connect.Struct{Schema: schema, Values: []any{
		exactvalue.Value{Text: "NaN"},
		exactvalue.Time(connect.TimestampSchema(), at),
		exactvalue.Time(connect.TimeSchema(), at),
	}}}
	exactvalue.Detach(&r)
	path := filepath.Join(t.TempDir(), "out")
	s, err := openSink(t.Context(), sinkEnv(t, path), nil)
	check(t, err)
	text := connect.Record{Topic: "t", Value: `{"rate": null, "paid": 1000}`, Headers: r.Headers}
	check(t, s.Put(t.Context(), connecttest.SinkRecords(0, r, text)))
	check(t, s.Close())
	const want = `{"rate":"NaN","paid":"1970-01-01T00:00:01.000001Z","opens":"00:00:01.000001"}` + "\n" +
		`{"rate": "NaN", "paid": 1000.001}` + "\n"
	if got, err := os.ReadFile(path); string(got) != want {
		t.Errorf("got %s, %v", got, err)
	}
}
