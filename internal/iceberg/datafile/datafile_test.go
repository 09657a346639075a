package datafile

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parquet-go/parquet-go"

	"ottla.dev/ottla/internal/data/twos"
	"ottla.dev/ottla/internal/iceberg"
)

// schemaOf parses the JSON of a schema's fields.
func schemaOf(t *testing.T, fields string) *iceberg.Schema {
	t.Helper()
	var schema iceberg.Schema
	if err := json.Unmarshal([]byte(`{"type":"struct","schema-id":0,"fields":[`+fields+`]}`), &schema); err != nil {
		t.Fatal(err)
	}
	return &schema
}

func write(
	t *testing.T, schema *iceberg.Schema, properties map[string]string, rows ...[]any,
) ([]byte, iceberg.DataFile) {
	t.Helper()
	var out bytes.Buffer
	w, err := NewWriter(&out, schema, properties)
	if err != nil {
		t.Fatal(err)
	}
	for _, values := range rows {
		row, err := Encode(nil, schema, values)
		if err != nil {
			t.Fatal(err)
		}
		if err := w.Write(row); err != nil {
			t.Fatal(err)
		}
	}
	file, err := w.Close()
	if err != nil {
		t.Fatal(err)
	}
	if file.SizeBytes != int64(out.Len()) || file.RecordCount != int64(len(rows)) {
		t.Fatalf("described %d bytes and %d rows, wrote %d and %d",
			file.SizeBytes, file.RecordCount, out.Len(), len(rows))
	}
	return out.Bytes(), file
}

func read(data []byte, schema *iceberg.Schema, options ReadOptions) (rows [][]any, _ error) {
	for row, err := range Rows(bytes.NewReader(data), int64(len(data)), schema, options) {
		if err != nil {
			return nil, err
		}
		rows = append(rows, Decode(schema, row))
	}
	return rows, nil
}

func wantRows(t *testing.T, data []byte, schema *iceberg.Schema, options ReadOptions, want string) {
	t.Helper()
	rows, err := read(data, schema, options)
	if got := fmt.Sprint(rows); err != nil || got != want {
		t.Errorf("got %.500s, %v\nwant %.500s", got, err, want)
	}
}

func randomField(t *testing.T, r *rand.Rand, name string, depth int) iceberg.Field {
	primitives := strings.Fields("boolean int long float double decimal(9,2) decimal(18,0) decimal(20,3) " +
		"decimal(38,10) date time timestamp timestamptz string uuid fixed[3] binary")
	f := iceberg.Field{Name: name, Required: r.IntN(2) == 0}
	child := func(name string) *iceberg.Field {
		c := randomField(t, r, name, depth+1)
		return &c
	}
	switch choice := r.IntN(6 + 3*depth); choice {
	case 0:
		f.Type = iceberg.Type{Kind: iceberg.Struct, Fields: []iceberg.Field{*child("z"), *child("a b")}}
	case 1:
		f.Type = iceberg.Type{Kind: iceberg.List, Element: child("element")}
	case 2:
		f.Type = iceberg.Type{Kind: iceberg.Map, Key: child("key"), Value: child("value")}
		f.Type.Key.Required = true
	default:
		var err error
		if f.Type, err = iceberg.ParseType(primitives[r.IntN(len(primitives))]); err != nil {
			t.Fatal(err)
		}
	}
	return f
}

func randomValue(r *rand.Rand, f *iceberg.Field) any {
	if !f.Required && r.IntN(4) == 0 {
		return nil
	}
	floats := []float64{math.NaN(), 0, math.Copysign(0, -1), -1.5, math.Inf(1), r.NormFloat64()}
	randomBytes := func(n int) []byte {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte(r.Uint32())
		}
		return b
	}
	switch t := &f.Type; t.Kind {
	case iceberg.Struct:
		values := []any{}
		for i := range t.Fields {
			values = append(values, randomValue(r, &t.Fields[i]))
		}
		return values
	case iceberg.List:
		values := []any{}
		for range r.IntN(3) {
			values = append(values, randomValue(r, t.Element))
		}
		return values
	case iceberg.Map:
		entries := []Entry{}
		for range r.IntN(3) {
			entries = append(entries, Entry{randomValue(r, t.Key), randomValue(r, t.Value)})
		}
		return entries
	case iceberg.Float:
		return float32(floats[r.IntN(len(floats))])
	case iceberg.Double:
		return floats[r.IntN(len(floats))]
	case iceberg.Decimal:
		limit := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(t.Precision)), nil)
		return limit.Rem(twos.Decode(randomBytes(decimalBytes)), limit)
	case iceberg.String:
		return strings.Repeat(string(rune('a'+r.IntN(500))), r.IntN(30))
	case iceberg.Binary:
		return randomBytes(r.IntN(30))
	default:
		return Row(randomBytes(width(t))).primitive(t.Kind)
	}
}

func TestRandomRowsSurviveAndHaveExactMetrics(t *testing.T) {
	for seed := range uint64(60) {
		r := rand.New(rand.NewPCG(seed, 0))
		var draft iceberg.Schema
		for i := range 6 {
			draft.Fields = append(draft.Fields, randomField(t, r, fmt.Sprint("c", 9-i), 0))
		}
		schema := draft.WithFreshIDs()
		rows := make([][]any, []int{1, 3, 40, 3000}[seed%4])
		for i := range rows {
			rows[i] = randomValue(r, rootField(&schema)).([]any)
		}
		properties := map[string]string{rowGroupProperty: "10000", defaultModeProperty: "full"}
		data, file := write(t, &schema, properties, rows...)
		wantRows(t, data, &schema, ReadOptions{}, fmt.Sprint(rows))
		if file.SplitOffsets[0] != 4 || !slices.IsSorted(file.SplitOffsets) {
			t.Errorf("seed %d: split offsets %v", seed, file.SplitOffsets)
		}
		for id := 1; id <= schema.HighestFieldID(); id++ {
			checkMetrics(t, &schema, id, rows, file)
		}
	}
}

func checkMetrics(t *testing.T, schema *iceberg.Schema, id int, rows [][]any, file iceberg.DataFile) {
	t.Helper()
	field, _ := schema.FieldByID(id)
	accessor, err := NewAccessor(schema, id)
	if err != nil {
		if file.LowerBounds[id] != nil {
			t.Errorf("nested field %d has a bound", id)
		}
		return
	}
	var values []any
	var nulls, nans int64
	for _, row := range rows {
		encoded, _ := Encode(nil, schema, row)
		switch v := accessor.Value(encoded); {
		case v == nil:
			nulls++
		case fmt.Sprint(v) == "NaN":
			nans++
		default:
			values = append(values, v)
		}
	}
	if file.ValueCounts[id] != int64(len(rows)) || file.NullCounts[id] != nulls || file.NaNCounts[id] != nans {
		t.Errorf("%s: got %d values, %d nulls and %d NaNs, want %d, %d and %d", field.Type,
			file.ValueCounts[id], file.NullCounts[id], file.NaNCounts[id], len(rows), nulls, nans)
	}
	if _, bounded := file.LowerBounds[id]; bounded != (len(values) > 0) {
		t.Fatalf("%s: %d values, but the bounds are %v", field.Type, len(values), file.LowerBounds)
	}
	if len(values) == 0 {
		return
	}
	lower, _ := iceberg.DecodeValue(field.Type, file.LowerBounds[id])
	upper, _ := iceberg.DecodeValue(field.Type, file.UpperBounds[id])
	// A bound of zero may have either sign.
	unsigned := strings.NewReplacer("[-0 ", "[0 ", " -0]", " 0]")
	got := unsigned.Replace(fmt.Sprint([]any{lower, upper}))
	extremes := []any{slices.MinFunc(values, iceberg.Compare), slices.MaxFunc(values, iceberg.Compare)}
	if want := fmt.Sprint(extremes); got != unsigned.Replace(unsigned.Replace(want)) {
		t.Errorf("%s: got bounds %s, want %s", field.Type, got, want)
	}
}

func TestColumnsAreFoundByIDAndPromoted(t *testing.T) {
	old := schemaOf(t, `{"id":1,"name":"a","required":true,"type":"int"},
		{"id":2,"name":"b","required":false,"type":"float"},
		{"id":3,"name":"c","required":true,"type":"decimal(9,2)"},
		{"id":4,"name":"s","required":false,"type":{"type":"struct","fields":[
			{"id":5,"name":"l","required":true,"type":{"type":"list","element-id":6,"element":"int","element-required":true}}]}}`)
	data, _ := write(t, old, nil,
		[]any{int32(-1), float32(0.5), big.NewInt(-125), []any{[]any{int32(1), int32(2)}}},
		[]any{int32(2), nil, big.NewInt(7), nil},
		[]any{int32(3), nil, big.NewInt(0), []any{[]any{}}})
	current := schemaOf(t, `{"id":3,"name":"a","required":false,"type":"decimal(38,2)"},
		{"id":1,"name":"renamed","required":true,"type":"long"},
		{"id":2,"name":"b","required":false,"type":"double"},
		{"id":4,"name":"s","required":false,"type":{"type":"struct","fields":[
			{"id":7,"name":"l","required":false,"type":"string"}]}},
		{"id":8,"name":"region","required":true,"type":"string"}`)
	wantRows(t, data, current, ReadOptions{Constants: map[int]any{8: "eu"}},
		"[[-125 -1 0.5 [<nil>] eu] [7 2 <nil> <nil> eu] [0 3 <nil> [<nil>] eu]]")

	for fields, want := range map[string]string{
		`{"id":9,"name":"x","required":true,"type":"int"}`:          "lacks a column",
		`{"id":1,"name":"a","required":true,"type":"string"}`:       "cannot be read as string",
		`{"id":2,"name":"b","required":true,"type":"float"}`:        "required, but has a null",
		`{"id":3,"name":"c","required":true,"type":"decimal(9,3)"}`: "cannot be read as decimal",
	} {
		if _, err := read(data, schemaOf(t, fields), ReadOptions{}); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", fields, err, want)
		}
	}
	if _, err := read(data[:len(data)-3], old, ReadOptions{}); err == nil {
		t.Error("a truncated file was read")
	}
}

func TestAnImportedFileNeedsANameMapping(t *testing.T) {
	type imported struct {
		At   time.Time `parquet:"at,timestamp(millisecond)"`
		Tags []string  `parquet:"tags,list"`
		N    uint32    `parquet:"old_name,dict"`
	}
	var out bytes.Buffer
	if err := parquet.Write(&out, []imported{{time.UnixMilli(-5), []string{"x", "y"}, math.MaxUint32}}); err != nil {
		t.Fatal(err)
	}
	schema := schemaOf(t, `{"id":1,"name":"n","required":false,"type":"long"},
		{"id":2,"name":"at","required":false,"type":"timestamptz"},
		{"id":3,"name":"tags","required":false,"type":{"type":"list","element-id":4,"element":"string","element-required":false}}`)
	if _, err := read(out.Bytes(), schema, ReadOptions{}); err == nil {
		t.Error("a file without field IDs was read as nulls")
	}
	mapping := `[{"field-id":1,"names":["n","old_name"]},{"field-id":2,"names":["at"]},{"field-id":3,"names":["tags"]}]`
	wantRows(t, out.Bytes(), schema, ReadOptions{NameMapping: mapping}, "[[4294967295 -5000 [x y]]]")
}

func TestMetricsFollowTheTableProperties(t *testing.T) {
	schema := schemaOf(t, `{"id":1,"name":"a","required":true,"type":"string"},
		{"id":2,"name":"secret","required":true,"type":"string"}`)
	long := strings.Repeat("a", 40)
	_, file := write(t, schema, map[string]string{columnModePrefix + "secret": "counts"}, []any{long, long})
	if got := string(file.UpperBounds[1]); got != long[:15]+"b" {
		t.Errorf("upper bound %q", got)
	}
	if file.LowerBounds[2] != nil || file.ValueCounts[2] != 1 {
		t.Errorf("metrics of a column with counts only: %+v", file)
	}
}

func TestKeysSurvivePromotion(t *testing.T) {
	key := func(kind string, value any) string {
		schema := schemaOf(t, `{"id":1,"name":"k","required":false,"type":"`+kind+`"}`)
		row, _ := Encode(nil, schema, []any{value})
		accessor, _ := NewAccessor(schema, 1)
		return string(accessor.AppendKey(nil, row))
	}
	if key("int", int32(-7)) != key("long", int64(-7)) || key("float", float32(1.5)) != key("double", 1.5) {
		t.Error("a promotion changes the key")
	}
	if key("string", "") == key("string", nil) || strings.HasPrefix(key("string", "ab"), key("string", "a")) {
		t.Error("keys are ambiguous")
	}
}

func TestPositionDeletes(t *testing.T) {
	var out bytes.Buffer
	w, err := NewDeleteWriter(&out, nil)
	if err != nil {
		t.Fatal(err)
	}
	prefix := "file:///" + strings.Repeat("long/", 20)
	want := []Position{{prefix + "a", 0}, {prefix + "a", 9}, {prefix + "b", 1}}
	for _, p := range want {
		if err := w.Write(p); err != nil {
			t.Fatal(err)
		}
	}
	if w.Write(want[0]) == nil {
		t.Error("an unsorted position was accepted")
	}
	file, err := w.Close()
	if err != nil || file.ReferencedDataFile != "" || string(file.UpperBounds[iceberg.DeleteFilePathID]) != prefix+"b" {
		t.Fatalf("got %+v, %v", file, err)
	}
	var got []Position
	for p, err := range Positions(bytes.NewReader(out.Bytes()), file.SizeBytes) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, p)
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v", got)
	}
}
