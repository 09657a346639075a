package sql

import (
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/text/rawjson"
)

// flatDecoder is the fast path for the usual record of a declared table, such as {"id":1,"total":9.50}: a JSON object
// whose members are valid scalars, in the order of the columns. It compares each name as a prefix of the remaining
// text, checks each value while it reads it, and stores only the values that the query needs.
//
// It never reports an error. At anything unusual, such as an unknown member or an escape in a string, it gives up, and
// the tableDecoder reads the record. That decoder defines what records mean, and both must give the same rows.
type flatDecoder struct {
	*decoder
	columns []flatColumn
	events  []byte // unused space for the values of eventColumn; rows point into the used part
	// firstSeen has the indexes of the fields that the current record is the first to have. They are marked as seen
	// only if the whole record takes the fast path.
	firstSeen []int
}

type flatColumn struct {
	*typedColumn
	label  string // the name in quotes, and the colon
	fields []int  // the indexes of decoder.fields that have its value
	isKey  bool
	form   flatForm
	most   int64 // the highest magnitude of an unscaled number
}

// flatForm is how the values of a column are read.
type flatForm uint8

const (
	otherForm flatForm = iota
	integerForm
	numericForm
	dateForm
	textForm
)

// maxFlatDigits is the number of digits that fit exactly into both an int64 and a double. The tableDecoder reads
// numbers as doubles, so with more digits the two decoders could differ.
const maxFlatDigits = 15

func newFlatDecoder(d *decoder) *flatDecoder {
	f := &flatDecoder{decoder: d}
	for i := range d.table.columns {
		c := flatColumn{typedColumn: &d.table.columns[i], isKey: slices.Contains(d.table.keys, i)}
		c.label = string(value.AppendQuoted(nil, c.Name)) + ":"
		c.form, c.most = flatFormOf(c.typ)
		f.columns = append(f.columns, c)
	}
	for i, field := range d.fields {
		c := &f.columns[d.table.byName[field.name]]
		c.fields = append(c.fields, i)
	}
	return f
}

func flatFormOf(t value.Type) (form flatForm, most int64) {
	switch {
	case t == value.TypeBigint():
		return integerForm, math.MaxInt64
	case t == value.TypeInteger():
		return integerForm, math.MaxInt32
	case t == value.TypeSmallint():
		return integerForm, math.MaxInt16
	case t.Kind == value.Numeric && t.Sized && t.Scale >= 0 && t.Scale <= maxFlatDigits:
		return numericForm, int64(math.Pow10(min(t.Precision, maxFlatDigits))) - 1
	case t == value.TypeDate():
		return dateForm, 0
	case t == value.TypeText(), t == value.TypeVarchar():
		return textForm, 0
	}
	return otherForm, 0
}

// decodeRow fills the row of a scan, or reports false and leaves it empty.
func (f *flatDecoder) decodeRow(r *kgo.Record, row value.Row) bool {
	f.firstSeen = f.firstSeen[:0]
	if !decode.IsPlainJSON(r) || !f.readMembers(asString(r.Value), row) {
		clear(row)
		return false
	}
	for _, i := range f.firstSeen {
		f.fields[i].seen = true
	}
	for _, i := range f.others {
		switch name := f.layout[i].pseudo; name {
		case eventColumn:
			row[i] = f.event(r)
		case faultColumn: // stays NULL, because the record is valid
		default:
			row[i] = f.pseudoValue(name, r, &decode.Payload{Format: decode.Plain, Text: asString(r.Value)})
		}
	}
	return true
}

// event returns the value of eventColumn, the hidden column with the record's partition, offset and time, by which the
// versions of a row are ordered. Many records share one allocation.
func (f *flatDecoder) event(r *kgo.Record) value.Value {
	const (
		eventSize = 64
		chunkSize = 64 * eventSize
	)
	if cap(f.events) < eventSize {
		f.events = make([]byte, 0, chunkSize)
	}
	data := plainEvent(r).Append(f.events)
	f.events = data[len(data):]
	return value.Binary(asString(data))
}

// readMembers reads the members in the order of the columns, and reports whether it has read the whole object. A column
// may be missing.
func (f *flatDecoder) readMembers(text string, row value.Row) bool {
	text = text[len("{"):]
	ended := false
	for i := range f.columns {
		c := &f.columns[i]
		if ended || !strings.HasPrefix(text, c.label) {
			// The general decoder can take a missing key column from the record's key.
			if c.isKey {
				return false
			}
			continue
		}
		text = skipSpace(text[len(c.label):])
		v, size := f.readValue(c, text)
		// A value that reaches the end of the text leaves no closing brace, so the record is truncated.
		if size == 0 || size == len(text) || c.isKey && v.IsNull() {
			return false
		}
		for _, field := range c.fields {
			row[f.fields[field].index] = v
			if !f.fields[field].seen {
				f.firstSeen = append(f.firstSeen, field)
			}
		}
		ended = text[size:] == "}"
		if !ended && text[size] != ',' {
			return false
		}
		text = skipSpace(text[size+1:])
	}
	return ended
}

func skipSpace(text string) string {
	if text != "" && text[0] == ' ' {
		return text[1:]
	}
	return text
}

// readValue returns the value at the start of text and its length there, or a length of 0.
func (f *flatDecoder) readValue(c *flatColumn, text string) (v value.Value, size int) {
	switch c.form {
	case integerForm:
		v.N, size = readUnscaled(text, 0, c.most)
		v.Kind = value.Bigint
	case numericForm:
		v.N, size = readUnscaled(text, c.typ.Scale, c.most)
		v = value.Decimal(v.N, c.typ.Scale)
	case dateForm:
		v, size = readDate(text, len(c.fields) > 0)
	}
	if size > 0 {
		return v, size
	}

	// Any other scalar is parsed as JSON, and converted as the tableDecoder would convert it.
	v, size = readScalar(text)
	switch {
	case size == 0, v.IsNull():
		return v, size
	case v.Kind == value.Text && f.table.unchanged.IsText(v.S): // a connector's placeholder for an unchanged value
		return v, 0
	case c.form == textForm && v.Kind == value.Text:
		return v, size
	}
	v, err := c.convert(v, encoding{})
	if err != nil {
		return v, 0
	}
	return v, size
}

// readUnscaled reads a JSON number with at most scale digits after its point, and returns it times 10 to the scale: 9.5
// with the scale 2 is 950. The size is 0 for any other text. It stops before an exponent, and readMembers then gives
// up, because no comma follows.
func readUnscaled(text string, scale int, most int64) (n int64, size int) {
	start := 0
	if strings.HasPrefix(text, "-") {
		start = 1
	}
	n, size = appendDigits(0, text, start)
	whole := size - start
	// JSON allows no leading zero. The limit on digits also rules out an overflow in appendDigits.
	if whole == 0 || whole > 1 && text[start] == '0' || whole+scale > maxFlatDigits {
		return 0, 0
	}
	if size < len(text) && text[size] == '.' {
		point := size + 1
		n, size = appendDigits(n, text, point)
		if size == point || size-point > scale {
			return 0, 0
		}
		scale -= size - point
	}
	for range scale {
		n *= 10
	}
	if n > most {
		return 0, 0
	}
	if start > 0 {
		n = -n
	}
	return n, size
}

// appendDigits returns n followed by the digits from an index on, which may overflow, and the index after them.
func appendDigits(n int64, text string, at int) (_ int64, end int) {
	for ; at < len(text) && text[at]-'0' <= 9; at++ {
		n = 10*n + int64(text[at]-'0')
	}
	return n, at
}

// readDate reads a string such as "2024-02-29". If the query does not need the column, the date is only validated, and
// the result is arbitrary.
func readDate(text string, needed bool) (v value.Value, size int) {
	const (
		form          = `"YYYY-MM-DD"`
		shortestMonth = 28
		secondsPerDay = 24 * 60 * 60
	)
	if len(text) < len(form) || text[0] != '"' || text[5] != '-' || text[8] != '-' || text[11] != '"' {
		return v, 0
	}
	year, afterYear := appendDigits(0, text, 1)
	month, afterMonth := appendDigits(0, text, 6)
	day, afterDay := appendDigits(0, text, 9)
	if afterYear != 5 || afterMonth != 8 || afterDay != 11 || year < 1 || month < 1 || month > 12 || day < 1 {
		return v, 0
	}
	if !needed && day <= shortestMonth {
		return value.DateFromDays(0), len(form)
	}
	midnight := time.Date(int(year), time.Month(month), int(day), 0, 0, 0, 0, time.UTC)
	// time.Date turns a day such as February 30 into a day of the next month.
	if day > shortestMonth && midnight.Day() != int(day) {
		return v, 0
	}
	return value.DateFromDays(midnight.Unix() / secondsPerDay), len(form)
}

// readScalar reads a JSON value that is no object, array or string with an escape.
func readScalar(text string) (v value.Value, size int) {
	if !strings.HasPrefix(text, `"`) {
		size = max(strings.IndexAny(text, ",}"), 0)
		if text[:size] == "null" {
			return v, size
		}
		v, ok := value.ParseJSON(text[:size])
		if !ok || !v.IsNumber() && v.Kind != value.Boolean {
			return v, 0
		}
		return v, size
	}
	end, plain := rawjson.SkipString(text, 0)
	if end < 0 || (!plain && !isUnescaped(text[:end])) {
		return v, 0
	}
	return value.String(text[1 : end-1]), end
}

// isUnescaped reports whether a valid JSON string has its text between its quotes as it is.
func isUnescaped(quoted string) bool {
	return utf8.ValidString(quoted) && !strings.Contains(quoted, `\`)
}
