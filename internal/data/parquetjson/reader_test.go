package parquetjson

import (
	"bytes"
	"errors"
	"io"
	"math"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress"
	"github.com/parquet-go/parquet-go/deprecated"
)

func readAll(file []byte) (rows []string, err error) {
	r, err := Open(bytes.NewReader(file), int64(len(file)))
	for err == nil {
		var row []byte
		if row, err = r.Next(); err == nil {
			rows = append(rows, string(row))
		}
	}
	if errors.Is(err, io.EOF) {
		return rows, nil
	}
	return rows, err
}

func write[T any](t *testing.T, rows []T, options ...parquet.WriterOption) []byte {
	t.Helper()
	var file bytes.Buffer
	if err := parquet.Write(&file, rows, options...); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

// sparkInt96 encodes microseconds since 1970 with the overflow of Spark's writer.
func sparkInt96(micros int64) deprecated.Int96 {
	const perDay = secondsPerDay * 1_000_000
	micros += julianEpoch * perDay
	nanos := micros % perDay * 1000
	return deprecated.Int96{uint32(nanos), uint32(nanos >> 32), uint32(micros / perDay)}
}

func TestScalars(t *testing.T) {
	for _, c := range []struct {
		node  parquet.Node
		value any
		want  string
	}{
		{parquet.Int(64), int64(math.MinInt64), "-9223372036854775808"},
		{parquet.Uint(64), int64(-1), "18446744073709551615"},
		{parquet.Uint(32), int32(-1), "4294967295"},
		{parquet.Leaf(parquet.FloatType), float32(0.1), "0.1"},
		{parquet.Leaf(parquet.DoubleType), math.Inf(-1), `"-Infinity"`},
		{parquet.Decimal(2, 9, parquet.Int32Type), int32(-1250), "-12.50"},
		{parquet.Decimal(3, 4, parquet.FixedLenByteArrayType(2)), [2]byte{0xff, 0xfb}, "-0.005"},
		{parquet.Date(), int32(-1), `"1969-12-31"`},
		{parquet.Timestamp(parquet.Millisecond), int64(-1), `"1969-12-31T23:59:59.999Z"`},
		{parquet.TimestampAdjusted(parquet.Microsecond, false), int64(253402300799e6), `"9999-12-31T23:59:59"`},
		{parquet.TimeAdjusted(parquet.Nanosecond, false), int64(3600e9 + 1), `"01:00:00.000000001"`},
		{parquet.Leaf(parquet.Int96Type), deprecated.Int96{1e9, 0, 2440589}, `"1970-01-02T00:00:01"`},
		{parquet.Leaf(parquet.Int96Type), sparkInt96(9089380393200000000), `"290000-12-30T23:00:00"`},
		{parquet.UUID(), [16]byte{0: 0xab, 15: 1}, `"ab000000-0000-0000-0000-000000000001"`},
		{parquet.String(), "é\"\n", `"é\"\n"`},
		{parquet.JSON(), "{\"a\":\n1}", `{"a":1}`},
		{parquet.Leaf(parquet.ByteArrayType), []byte{0xff}, `"/w=="`},
		{parquet.String(), "\xff", "column c: the text is not UTF-8"},
	} {
		var file bytes.Buffer
		w := parquet.NewWriter(&file, parquet.NewSchema("", parquet.Group{"c": c.node}))
		_, err := w.WriteRows([]parquet.Row{{parquet.ValueOf(c.value).Level(0, 0, 0)}})
		if err := errors.Join(err, w.Close()); err != nil {
			t.Fatal(err)
		}
		rows, err := readAll(file.Bytes())
		if err != nil && !strings.HasSuffix(err.Error(), c.want) || err == nil && rows[0] != `{"c":`+c.want+"}" {
			t.Errorf("%v of %v: got %v and %v, want %s", c.value, c.node.Type(), rows, err, c.want)
		}
	}
}

func TestNestedValuesAcrossRowGroups(t *testing.T) {
	type line struct {
		Item *string
		Tags []string `parquet:",list"`
	}
	type order struct {
		Lines []line `parquet:",list"`
		First *line
		Stock map[int32]bool
		Plain []int32
	}
	orders := []order{
		{},
		{
			Lines: []line{{new("tea"), []string{"a", "b"}}, {}, {Tags: []string{"c"}}},
			First: &line{},
			Stock: map[int32]bool{7: true},
			Plain: []int32{1, 2},
		},
	}
	want := []string{
		`{"Lines":[],"First":null,"Stock":{},"Plain":[]}`,
		`{"Lines":[{"Item":"tea","Tags":["a","b"]},{"Item":null,"Tags":[]},{"Item":null,"Tags":["c"]}],` +
			`"First":{"Item":null,"Tags":[]},"Stock":{"7":true},"Plain":[1,2]}`,
	}
	for len(orders) < 4*batchRows {
		orders = append(orders, orders...)
	}
	rows, err := readAll(write(t, orders, parquet.MaxRowsPerRowGroup(batchRows+3), parquet.PageBufferSize(100)))
	if err != nil || len(rows) != len(orders) {
		t.Fatalf("read %d of %d rows: %v", len(rows), len(orders), err)
	}
	for i, row := range rows {
		if row != want[i%2] {
			t.Fatalf("row %d is\n%s, want\n%s", i, row, want[i%2])
		}
	}
}

// A download that was cut off, or a damaged page, must not look like a shorter file.
func TestDamagedFilesFail(t *testing.T) {
	type row struct{ Text string }
	file := write(t, []row{{"first"}, {"second"}})
	for name, damaged := range map[string][]byte{
		"empty":     nil,
		"cut off":   file[:len(file)-10],
		"CSV":       []byte("id,name\n1,tea\n2,rice\n"),
		"zero page": append(append([]byte("PAR1"), make([]byte, 30)...), file[34:]...),
	} {
		if rows, err := readAll(damaged); err == nil || !strings.Contains(err.Error(), "as Parquet") {
			t.Errorf("%s: got %v and %v", name, rows, err)
		}
	}
}

func TestADamagedDictionaryFails(t *testing.T) {
	type row struct {
		Text string `parquet:",dict"`
	}
	file := write(t, []row{{"first"}, {"second"}})
	rows, err := readAll(bytes.Replace(file, []byte("first"), []byte("fifth"), 1))
	if err == nil || !strings.Contains(err.Error(), "checksum") {
		t.Errorf("got %v and %v", rows, err)
	}
}

// bareEmptyPages compresses as Java's writer does.
type bareEmptyPages struct{ compress.Codec }

func (c bareEmptyPages) Encode(dst, src []byte) ([]byte, error) {
	if len(src) == 0 {
		return dst[:0], nil
	}
	return c.Codec.Encode(dst, src)
}

func TestAPageOfNullsMayHaveNoBytes(t *testing.T) {
	type row struct{ Value *float32 }
	file := write(t, []row{{}}, parquet.DataPageVersion(2), parquet.Compression(bareEmptyPages{&parquet.Snappy}))
	if rows, err := readAll(file); err != nil || rows[0] != `{"Value":null}` {
		t.Errorf("got %v and %v", rows, err)
	}
}

func TestVariants(t *testing.T) {
	shredded, err := parquet.ShreddedVariant(parquet.Group{"a": parquet.Int(64), "b": parquet.List(parquet.String())})
	if err != nil {
		t.Fatal(err)
	}
	type row struct {
		V any `parquet:"v,variant"`
	}
	rows := []row{
		{map[string]any{"a": int64(1), "b": []any{"x", true}, "c": 1.5}},
		{map[string]any{"b": []any{}}},
		{"text"},
	}
	const want = `{"v":{"a":1,"b":["x",true],"c":1.5}} {"v":{"b":[]}} {"v":"text"}`
	for _, column := range []parquet.Node{parquet.Variant(), shredded} {
		got, err := readAll(write(t, rows, parquet.NewSchema("", parquet.Group{"v": column})))
		if strings.Join(got, " ") != want || err != nil {
			t.Errorf("got %v and %v", got, err)
		}
	}
}
