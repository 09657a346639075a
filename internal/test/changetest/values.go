package changetest

import "strconv"

// Kind is the type of a column. It fixes the notation of the column's values.
type Kind string

// The kinds. Dates, times and intervals are written in ISO 8601, bytes in hexadecimal, and arrays in JSON.
const (
	Bool      Kind = "bool"
	Int32     Kind = "int32"
	Int64     Kind = "int64"
	Float32   Kind = "float32"
	Float64   Kind = "float64"
	Decimal   Kind = "decimal" // with DecimalDigits and DecimalScale
	Numeric   Kind = "numeric" // a decimal without a declared size
	Text      Kind = "text"
	Bytes     Kind = "bytes"
	Date      Kind = "date"
	Time      Kind = "time"
	Timestamp Kind = "timestamp" // without a time zone
	Instant   Kind = "instant"
	Interval  Kind = "interval"
	UUID      Kind = "uuid"
	JSON      Kind = "json"
	Texts     Kind = "texts" // an array of Text
)

// The size of a column of the kind Decimal.
const (
	DecimalDigits = 30
	DecimalScale  = 4
)

// The floats and decimals that are not finite.
const (
	NaN              = "NaN"
	Infinity         = "Infinity"
	NegativeInfinity = "-Infinity"
)

// null stands for NULL in the lists of this file.
const null = "NULL"

// A series is a column with its value in each row. Every writer that has the kind can express the first value.
type series struct {
	name   string
	kind   Kind
	values []string
}

// Values returns a table with every kind. Its rows have ordinary values, large ones, small ones, empty ones and NULL.
func Values() Table {
	return tableOf("values", []series{
		{"flag", Bool, []string{"true", "false", "true", "false", null}},
		{"small", Int32, []string{"7", "2147483647", "-2147483648", "0", null}},
		{"big", Int64, []string{"5000000000", "9223372036854775807", "-9007199254740993", "0", null}},
		{"ratio", Float32, []string{"1.5", "3.4e+38", "0.1", "0", null}},
		{"measure", Float64, []string{"2.5", "1.7976931348623157e+308", "0.30000000000000004", "0", null}},
		{"price", Decimal, []string{"12.5000", "12345678901234567890123456.7891", "-0.0001", "0.0000", null}},
		{"code", Text, []string{"tea", "007", "true", "", null}},
		{"phrase", Text, []string{"green tea", `C:\temp\new "a", 'b'`, "Käse 日本 😀", " two\nlines\t", null}},
		{"raw", Bytes, []string{"010203", "00ff80c328", "5c7830", "", null}},
		{"born", Date, []string{"2024-02-29", "9999-12-31", "1969-12-31", "1970-01-01", null}},
		{"opens", Time, []string{"12:30:00", "23:59:59.999999", "00:00:00.000001", "00:00:00", null}},
		{"seen", Timestamp, []string{
			"2024-02-29T12:30:00", "2038-01-19T03:14:08.123456", "1969-12-31T23:59:59.999999",
			"1970-01-01T00:00:00", null,
		}},
		{"paid", Instant, []string{
			"2024-02-29T12:30:00Z", "2037-10-25T00:30:00.123456Z", "1970-01-02T00:00:00.001Z",
			"2000-01-01T00:00:00Z", null,
		}},
		{"took", Interval, []string{"PT1H30M", "PT100H0.000001S", "PT-1.5S", "PT0S", null}},
		{"token", UUID, []string{
			"123e4567-e89b-12d3-a456-426614174000", "ffffffff-ffff-ffff-ffff-ffffffffffff",
			"00000000-0000-0000-0000-000000000001", "00000000-0000-0000-0000-000000000000", null,
		}},
		{"doc", JSON, []string{`{"a":1}`, `{"a":9007199254740993}`, `{"a":-1,"b":["é\\"]}`, `{"a":0}`, null}},
		{"tags", Texts, []string{`["a","b"]`, `["a,b","{\"}","NULL"]`, `["",null]`, `[]`, null}},
	})
}

// Limits returns a table with the values that common formats cannot hold. It is apart from Values, so that a reader
// which rejects one of them is still judged on the other values.
func Limits() Table {
	return tableOf("limits", []series{
		{"measure", Float64, []string{"2.5", NaN, Infinity, NegativeInfinity}},
		{"amount", Numeric, []string{"1.5", NaN, "1234567890123456789012345678901234567890.0123456789", "0.000001"}},
		{"took", Interval, []string{"PT1H30M", "P1M", "P1Y2M3DT4H", "P-1M"}},
	})
}

func tableOf(name string, all []series) Table {
	t := Table{Name: name, Columns: []Column{{ID, Int32}}}
	for i := range all[0].values {
		t.Changes = append(t.Changes, Change{Step: Insert, Row: Row{ID: strconv.Itoa(i + 1)}})
	}
	for _, s := range all {
		t.Columns = append(t.Columns, Column{s.name, s.kind})
		for i, value := range s.values {
			if value != null {
				t.Changes[i].Row[s.name] = value
			}
		}
	}
	return t
}
