package s3

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/parquet-go/parquet-go"
	"github.com/twmb/avro/ocf"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/testbed"
)

// everyType returns n records that repeat three values: a full one, an empty one and one of nulls.
func everyType(n int) []*connect.SinkRecord {
	text := of(connect.TypeString)
	at := time.Date(2024, 2, 29, 12, 30, 0, 5e6, time.UTC)
	list := func(s *connect.Schema) *connect.Schema { return &connect.Schema{Type: connect.TypeArray, Value: s} }
	item := record("Item", "z", text, "z", "a", list(of(connect.TypeInt32).AsOptional()),
		[]any{int32(1), nil, int32(3)})
	bare := &connect.Struct{Schema: item.Schema, Values: []any{"", []any{}}}
	union := record("io.confluent.connect.avro.Union",
		"int", of(connect.TypeInt32).AsOptional(), nil, "string", text.AsOptional(), "u")
	const enum = "io.confluent.connect.avro.Enum"
	full := record("Row",
		"i8", of(connect.TypeInt8), int8(-8), "i64", of(connect.TypeInt64), int64(-1<<63), "f32",
		of(connect.TypeFloat32), float32(1.5), "f64", of(connect.TypeFloat64), -0.25,
		"b", of(connect.TypeBoolean), true, "s", text, "é", "raw", of(connect.TypeBytes), []byte{0, 255},
		"dec", connect.DecimalSchema(2), connect.Decimal{Unscaled: big.NewInt(-12345), Scale: 2},
		"date", connect.DateSchema(), at.Truncate(24*time.Hour), "time", connect.TimeSchema(),
		time.UnixMilli(3600001).UTC(), "at", connect.TimestampSchema(), at,
		"enum",
		&connect.Schema{
			Type: connect.TypeString,
			Parameters: []connect.Parameter{
				{Name: enum, Value: "E"}, {Name: enum + ".A", Value: "A"}, {Name: enum + ".B", Value: "B"},
			},
		},
		"B",
		"fixed",
		&connect.Schema{
			Type:       connect.TypeBytes,
			Name:       "F",
			Parameters: []connect.Parameter{{Name: "connect.fixed.size", Value: "2"}},
		},
		[]byte("ab"),
		"items", list(item.Schema.AsOptional()), []any{item, nil, bare, item},
		"map", &connect.Schema{Type: connect.TypeMap, Key: text, Value: list(text)},
		connect.Map{{Key: "k", Value: []any{"v", "w"}}, {Key: "l", Value: []any{}}},
		"pairs", &connect.Schema{Type: connect.TypeMap, Key: of(connect.TypeInt32), Value: text},
		connect.Map{{Key: int32(1), Value: "one"}},
		"union", union.Schema, union)
	for i, f := range full.Schema.Fields {
		full.Schema.Fields[i].Schema = f.Schema.AsOptional()
	}
	empty := connect.NewStruct(full.Schema).Set("b", false).Set("s", "").Set("items", []any{}).Set("map", connect.Map{})
	records := make([]connect.Record, n)
	for i := range records {
		records[i] = connect.Record{
			Topic:       "t",
			ValueSchema: full.Schema,
			Value:       []any{full, empty, connect.NewStruct(full.Schema)}[i%3],
			KeySchema:   of(connect.TypeBytes),
			Key:         []byte{'a' + byte(i%3)},
			Headers:     []connect.Header{{Name: "h", Value: "v"}, {Name: "n"}}[:i%3],
		}
	}
	return connecttest.SinkRecords(0, records...)
}

func TestContainers(t *testing.T) {
	r := newRig(t, startFake(t, false))
	rows := structs(record("R", "z", of(connect.TypeInt64), int64(7), "a", of(connect.TypeString).AsOptional(), "x"))
	r.write(r.open("flush.size=1", "format.class=AvroFormat", "avro.codec=snappy"), rows)
	r.write(r.open("flush.size=1", "format.class=ParquetFormat"), rows)
	objects := r.objects()
	const name = "topics/t/partition=0/t+0+0000000000"
	reader, err := ocf.NewReader(strings.NewReader(objects[name+".avro"]))
	r.check(err)
	var value any
	r.check(reader.Decode(&value))
	const schema = `{"type":"record","name":"R","fields":[{"name":"z","type":"long"},{"name":"a","type":["null",` +
		`"string"],"default":null}],"connect.name":"R"}`
	if got := fmt.Sprint(value); got != "map[a:x z:7]" || !strings.Contains(objects[name+".avro"], schema) {
		t.Errorf("read %s from %q", got, objects[name+".avro"])
	}
	table := parquet.NewReader(bytes.NewReader([]byte(objects[name+".snappy.parquet"])))
	got := make([]parquet.Row, 2)
	if n, _ := table.ReadRows(got); fmt.Sprint(got[:n]) != "[[7 x]]" {
		t.Errorf("read the rows %v", got[:n])
	}
	for want, record := range map[string]*connect.SinkRecord{
		"needs a struct": connecttest.SinkRecords(0, connect.Record{
			Topic:       "t",
			ValueSchema: of(connect.TypeString),
			Value:       "x",
		})[0],
		"without fields":      structs(record("R"))[0],
		"scrub.invalid.names": structs(record("R", "a-b", of(connect.TypeString), ""))[0],
		"null in a required":  structs(record("R", "a", of(connect.TypeString), nil))[0],
	} {
		_, err := r.put(r.open("format.class=ParquetFormat"), []*connect.SinkRecord{record})
		r.wantError(err, want)
	}
}

func TestParquetTypes(t *testing.T) {
	debezium := func(t connect.Type, name string) *connect.Schema {
		return &connect.Schema{Type: t, Name: "io.debezium.time." + name}
	}
	digits := func(n int64) connect.Decimal { // the largest number with n digits
		limit := new(big.Int).Exp(big.NewInt(10), big.NewInt(n), nil)
		return connect.Decimal{Unscaled: limit.Sub(limit, big.NewInt(1)), Scale: 2}
	}
	for _, c := range []struct {
		schema        *connect.Schema
		value         any
		logical, avro string
	}{
		{connect.DecimalSchema(2), digits(38), "DECIMAL(38,2)", "DECIMAL(64,2)"},
		{connect.DecimalSchema(2), digits(39), "STRING", "DECIMAL(64,2)"},
		{debezium(connect.TypeInt32, "Date"), int32(1), "DATE", "INT"},
		{debezium(connect.TypeInt32, "Time"), int32(1), "TIME(isAdjustedToUTC=false,unit=MILLIS)", "INT"},
		{debezium(connect.TypeInt64, "MicroTime"), int64(1), "TIME(isAdjustedToUTC=false,unit=MICROS)", "INT"},
		{debezium(connect.TypeInt64, "MicroTime"), int64(-1), "INT", "INT"},
		{debezium(connect.TypeInt64, "MicroTimestamp"), int64(1), "TIMESTAMP(isAdjustedToUTC=false,unit=MICROS", "INT"},
	} {
		for types, want := range map[string]string{"logical": c.logical, "avro": c.avro} {
			r := newRig(t, startFake(t, false))
			s := r.open("flush.size=1", "format.class=ParquetFormat", typesProperty+"="+types)
			records := structs(record("R", "v", c.schema.AsOptional(), c.value))
			r.write(s, records)
			r.wantRecords(r.restore(nil), records)
			data := r.objects()["topics/t/partition=0/t+0+0000000000.snappy.parquet"]
			file, err := parquet.OpenFile(strings.NewReader(data), int64(len(data)))
			r.check(err)
			if got := file.Root().Column("v").Type().String(); !strings.HasPrefix(got, want) {
				t.Errorf("%s %v with %s types: got %s, want %s", c.schema.Name, c.value, types, got, want)
			}
		}
	}
}

// The extensions are those of Apache Parquet's Java library.
func TestParquetExtensions(t *testing.T) {
	for codec, want := range map[string]string{
		"none": "", "snappy": ".snappy", "gzip": ".gz", "brotli": ".br", "lz4": ".lz4raw", "zstd": ".zstd",
	} {
		if _, got := parquetCodec(codec); got != want {
			t.Errorf("%s has the extension %q, want %q", codec, got, want)
		}
	}
}

// independentReaders reads every format and codec with Python's libraries.
func independentReaders(t *testing.T, store testbed.S3) {
	const n = 3000
	python := testbed.ArrowPython(t)
	r := newRig(t, store)
	dir := t.TempDir()
	records := everyType(n)
	for format, codecs := range map[string][]string{
		"Avro":    {"null", "deflate", "snappy", "zstandard"},
		"Parquet": {"none", "snappy", "gzip", "brotli", "lz4", "zstd"},
		"Json":    {"gzip"},
	} {
		property := map[string]string{
			"Avro": "avro.codec", "Parquet": "parquet.codec", "Json": "s3.compression.type",
		}[format]
		for _, codec := range codecs {
			r.write(
				r.open(
					fmt.Sprint("flush.size=", n),
					"ottla.s3.buffer.bytes=100000",
					"file.delim=-"+codec+"-",
					property+"="+codec,
					"store.kafka.keys=true",
					"store.kafka.headers=true",
					"format.class="+format+"Format",
					"keys.format.class="+format+"Format",
					"headers.format.class="+format+"Format",
				),
				records,
			)
		}
	}
	for name, data := range r.objects() {
		r.check(os.WriteFile(filepath.Join(dir, path.Base(name)), []byte(data), 0o600))
	}
	var files map[string]string
	r.check(json.Unmarshal([]byte(testbed.Run(t, exec.Command(python, "testdata/read.py", dir))), &files))
	if len(files) != 33 {
		t.Errorf("got %d objects, want 33", len(files))
	}
	const (
		row = `[{"i8":-8,"i64":-9223372036854775808,"f32":1.5,"f64":-0.25,"b":true,"s":"é","raw":"b'\\x00\\xff'",` +
			`"dec":"-123.45","date":"2024-02-29","time":"01:00:00.001000",` +
			`"at":"2024-02-29 12:30:00.005000+00:00","enum":"B","fixed":"b'ab'","items":[{"z":"z","a":[1,null,3]},` +
			`null,{"z":"","a":[]},{"z":"z","a":[1,null,3]}],` +
			`"map":{"k":["v","w"],"l":[]},"pairs":[{"key":1,"value":"one"}],"union":"u"},` +
			`{"i8":null,"i64":null,"f32":null,"f64":null,"b":false,"s":"","raw":null,"dec":null,"date":null,` +
			`"time":null,"at":null,"enum":null,"fixed":null,"items":[],"map":{},"pairs":null,"union":null},` +
			`{"i8":null,"i64":null,"f32":null,"f64":null,"b":null,"s":null,"raw":null,"dec":null,"date":null,` +
			`"time":null,"at":null,"enum":null,"fixed":null,"items":null,"map":null,"pairs":null,"union":null}]`
		one = `[{"key":"h","value":"v"}]`
		two = `[{"key":"h","value":"v"},{"key":"n","value":null}]`
	)
	want := map[string]string{
		".avro": row, "keys.avro": `["b'a'","b'b'","b'c'"]`, "headers.avro": `[[],` + one + `,` + two + `]`,
		".parquet": strings.NewReplacer(`"union":"u"`, `"union":{"member0":null,"member1":"u"}`, `"B"`, `"b'B'"`).
			Replace(row),
		"keys.parquet":    `[{"key":"b'a'"},{"key":"b'b'"},{"key":"b'c'"}]`,
		"headers.parquet": `[{"headers":[]},{"headers":` + one + `},{"headers":` + two + `}]`,
		".gz":             `[{"i8":-8,"i64":-9223372036854775808,"f32":1.5,`,
		"keys.gz":         `["YQ==","Yg==","Yw=="]`,
		"headers.gz":      `[{"headers":[]},{"headers":` + one + `},{"headers":` + two + `}]`,
	}
	for name, got := range files {
		kind := path.Ext(name)
		if part := strings.Split(name, ".")[1]; part == "keys" || part == "headers" {
			kind = part + kind
		}
		if want := fmt.Sprint(n, " True ", want[kind]); !strings.HasPrefix(got, want) {
			t.Errorf("%s has\n%s, want\n%s", name, got, want)
		}
	}
}

// largeParquet writes an object of several row groups and parts.
func largeParquet(t *testing.T, store testbed.S3) {
	const n = 42000
	r := newRig(t, store)
	dir := t.TempDir()
	values := make([]*connect.Struct, n)
	for i := range values {
		values[i] = values[i%3]
		if i < 3 {
			values[i] = record("R", "s", of(connect.TypeString), strings.Repeat(fmt.Sprint(i), 1000))
		}
	}
	r.write(
		r.open(fmt.Sprint("flush.size=", n), "format.class=ParquetFormat",
			"parquet.codec=none", "s3.object.tagging=true"),
		structs(values...),
	)
	const name = "topics/t/partition=0/t+0+0000000000.parquet"
	data := r.objects()[name]
	r.check(os.WriteFile(filepath.Join(dir, "large.parquet"), []byte(data), 0o600))
	got := testbed.Run(t, exec.Command(testbed.ArrowPython(t), "testdata/read.py", dir))
	if !strings.Contains(got, fmt.Sprint(n, " True")) {
		t.Errorf("read %.100s", got)
	}
	file, err := parquet.OpenFile(strings.NewReader(data), int64(len(data)))
	r.check(err)
	tags, err := r.client.GetObjectTagging(t.Context(), r.bucket, name, minio.GetObjectTaggingOptions{})
	r.check(err)
	if got := tags.String(); len(file.RowGroups()) != 2 || got != "endOffset=41999&recordCount=42000&startOffset=0" {
		t.Errorf("got %d row groups and the tags %s", len(file.RowGroups()), got)
	}
}

func TestRealStore(t *testing.T) {
	store := testbed.StartS3(t)
	t.Run("readers", func(t *testing.T) { independentReaders(t, store) })
	t.Run("large", func(t *testing.T) { largeParquet(t, store) })
	t.Run("crashes", func(t *testing.T) { crashes(t, store, 8) })
	t.Run("restore", func(t *testing.T) { restoreEveryFormat(t, store) })
	t.Run("conflicts", func(t *testing.T) { conflicts(t, store) })
	t.Run("worker", func(t *testing.T) { throughWorker(t, store, 20000) })
	for name, f := range map[string]fault{
		"503": unavailable, "lost": lost, "stalled": stalled, "stalled after storing": storedStalled,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			faultyStore(t, store, f)
		})
	}
	t.Run("validation", func(t *testing.T) {
		r := newRig(t, store)
		r.check(connect.Errors(validate(t.Context(), r.env())))
		for setting, want := range map[string]string{
			"s3.bucket.name=missing": "create the bucket", "aws.secret.access.key=wrong": "SignatureDoesNotMatch",
			"s3.region=eu-west-1": "set s3.region",
		} {
			r.wantError(connect.Errors(validate(t.Context(), r.env(setting))), want)
		}
	})
}
