package lake_test

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"math/big"
	"strings"
)

// A value is JSON as JsonConverter takes it, and as an engine returns it.
type value struct{ in, out string }

// A column has values of one Connect type. Those of a primitive type are in ascending order.
type column struct {
	name    string
	schema  string // the members of its schema for JsonConverter, without "field" and "optional"
	iceberg string // in the notation of Values.java
	values  []value
}

// same returns values whose two forms are equal.
func same(texts ...string) (values []value) {
	for _, text := range texts {
		values = append(values, value{text, text})
	}
	return values
}

// millis returns times that Connect has in milliseconds, and Iceberg in microseconds.
func millis(times ...int64) (values []value) {
	for _, ms := range times {
		values = append(values, value{fmt.Sprint(ms), fmt.Sprint(ms * 1000)})
	}
	return values
}

// binary takes hexadecimal strings.
func binary(texts ...string) (values []value) {
	for _, text := range texts {
		raw, _ := hex.DecodeString(text)
		values = append(values, value{`"` + base64.StdEncoding.EncodeToString(raw) + `"`, `"` + text + `"`})
	}
	return values
}

// decimals takes numbers that have all digits of their scale.
func decimals(texts ...string) (values []value) {
	for _, text := range texts {
		unscaled, _ := new(big.Int).SetString(strings.Replace(text, ".", "", 1), 10)
		size := unscaled.BitLen()/8 + 1
		twosComplement := unscaled.Mod(unscaled, new(big.Int).Lsh(big.NewInt(1), uint(8*size)))
		encoded := base64.StdEncoding.EncodeToString(twosComplement.FillBytes(make([]byte, size)))
		values = append(values, value{`"` + encoded + `"`, `"` + text + `"`})
	}
	return values
}

const (
	dateSchema      = `"type":"int32","name":"org.apache.kafka.connect.data.Date"`
	timeSchema      = `"type":"int32","name":"org.apache.kafka.connect.data.Time"`
	timestampSchema = `"type":"int64","name":"org.apache.kafka.connect.data.Timestamp"`
	moneySchema     = `"type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}`
)

// allColumns has every Connect type, with its extremes. Dates range from the year 1 to 9999.
func allColumns() []column { return append(primitiveColumns(), nestedColumns()...) }

func primitiveColumns() []column {
	// Bounds are truncated to 16 characters or bytes. The last of those cannot always be incremented.
	const prefix = "0123456789abcde"
	largest := strings.Repeat("9", 36) + ".96" // a multiple of 4, so that truncating its negative adds no digit
	return []column{
		{"flag", `"type":"boolean"`, "boolean", same("false", "true")},
		{"tiny", `"type":"int8"`, "int", same("-128", "0", "127")},
		{"small", `"type":"int16"`, "int", same("-32768", "-1", "32767")},
		{"medium", `"type":"int32"`, "int", same("-2147483648", "-11", "-1", "0", "10", "2147483647")},
		{
			"large", `"type":"int64"`, "long",
			same("-9223372036854775808", "-1", "0", "9007199254740993", "9223372036854775807"),
		},
		{"single", `"type":"float"`, "float", []value{
			{"-3.4028235e38", "-3.4028234663852886e38"},
			{"0.0", "0.0"},
			{"1.4e-45", "1.401298464324817e-45"},
			{"0.1", "0.10000000149011612"},
			{"3.4028235e38", "3.4028234663852886e38"},
		}},
		{
			"real", `"type":"double"`, "double",
			same("-1.7976931348623157e308", "-0.1", "0.0", "5e-324", "1.7976931348623157e308"),
		},
		{"text", `"type":"string"`, "string", same(
			`""`, `"\u0000"`, `" a/b=c%20+'d\"\\\n"`, `"..."`,
			`"`+prefix+`f and more"`, `"`+prefix+"\ud7ff"+` and more"`, `"`+prefix+"\U0010FFFF"+` and more"`,
			`"null"`, `"äöü日本"`, "\"\uffff\"", `"😀😀😀😀😀"`,
		)},
		{"raw", `"type":"bytes"`, "binary", binary("", "00", "7f", "80", strings.Repeat("ab", 15)+"ffff",
			strings.Repeat("ff", 20))},
		{"money", moneySchema, "decimal(38, 2)", decimals("-"+largest, "-1.29", "-0.01", "0.00", "1.28", largest)},
		{"day", dateSchema, "date", same("-719162", "-366", "-1", "0", "19782", "2932896")},
		{"clock", timeSchema, "time", millis(0, 1, 43_200_000, 86_399_999)},
		{"instant", timestampSchema, "timestamptz", millis(-62_135_596_800_000, -3_600_001, -1, 0, 1_709_251_199_999,
			1_709_251_200_000, 253_402_300_799_999)},
	}
}

func nestedColumns() []column {
	cent := decimals("-0.01")[0]
	return []column{
		{
			"numbers", `"type":"array","items":{"type":"int32"}`, "list(element int!)",
			same("[]", "[1]", "[3,2,1]"),
		},
		{
			"grid", `"type":"array","items":{"type":"array","optional":true,"items":{"type":"string","optional":true}}`,
			"list(element list(element string))",
			same("[]", "[null]", "[[]]", "[[null]]", `[["a",null],[],null,["","b"]]`),
		},
		{
			"labels", `"type":"map","keys":{"type":"string"},"values":{"type":"double","optional":true}`,
			"map(key string!, value double)",
			same("{}", `{"":null}`, `{"b":1.5,"a":-2.5}`),
		},
		{
			"visits",
			`"type":"map","keys":{"type":"int32"},"values":{"type":"array","items":{` + timestampSchema + `}}`,
			"map(key int!, value list(element timestamptz!)!)",
			[]value{{"[]", "{}"}, {"[[-1,[]],[2,[1,-1]]]", `{"-1":[],"2":[1000,-1000]}`}},
		},
		{
			"address", `"type":"struct","fields":[{"type":"string","field":"city","optional":true},
				{"type":"struct","field":"at","optional":true,"fields":[{"type":"int64","field":"x","optional":true}]}]`,
			"struct(city string, at struct(x long))",
			same(`{"city":"","at":null}`, `{"city":"Köln","at":{"x":null}}`, `{"city":"Oslo","at":{"x":-7}}`),
		},
		{
			// The list is required, because pyiceberg reads a null list of structs as empty, from any writer.
			"order", `"type":"struct","fields":[{"field":"lines","type":"array","items":{"type":"struct","optional":true,
				"fields":[{"field":"price","optional":true,` + moneySchema + `},{"field":"due",` + dateSchema + `}]}}]`,
			"struct(lines list(element struct(price decimal(38, 2), due date!))!)",
			[]value{{`{"lines":[]}`, `{"lines":[]}`}, {
				`{"lines":[{"price":` + cent.in + `,"due":-1},null,{"price":null,"due":1}]}`,
				`{"lines":[{"price":` + cent.out + `,"due":-1},null,{"price":null,"due":1}]}`,
			}},
		},
		{"Größe (m²)", `"type":"int32"`, "int", same("1")},
	}
}

// sample returns records for JsonConverter, and the rows that they become. Record i has the id i and
// the value i of each column that has so many. The last record has only nulls.
func sample(columns []column) (records, rows []string) {
	fields := []string{`{"field":"id","type":"int64"}`}
	count := 0
	for _, c := range columns {
		fields = append(fields, fmt.Sprintf(`{"field":%q,"optional":true,%s}`, c.name, c.schema))
		count = max(count, len(c.values))
	}
	for id := range count + 1 {
		in := fmt.Sprintf(`"id":%d`, id)
		out := in
		for _, c := range columns {
			v := value{"null", "null"}
			if id < len(c.values) {
				v = c.values[id]
			}
			in += fmt.Sprintf(",%q:%s", c.name, v.in)
			out += fmt.Sprintf(",%q:%s", c.name, v.out)
		}
		records = append(records, withSchema(strings.Join(fields, ","), "{"+in+"}"))
		rows = append(rows, "{"+out+"}")
	}
	return records, rows
}

// withSchema returns a struct with these fields in the envelope of JsonConverter.
func withSchema(fields, payload string) string {
	return `{"schema":{"type":"struct","fields":[` + fields + `]},"payload":` + payload + `}`
}
