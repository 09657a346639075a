package matrix_test

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"math/big"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	ct "ottla.dev/ottla/internal/test/changetest"
)

// An object is a row as a reader has returned it, decoded from JSON with json.Number.
type object = map[string]any

// A notation says which spellings of a value count as exact, beyond text and numbers that a person can read.
type notation struct {
	// wire allows Connect's encodings: a date or a time as a count of units, and a decimal as its unscaled bytes. They
	// are exact only where no reader can know the type, or where the result is itself in a format of Connect.
	wire bool
	// counts are the kinds for which the target has no type, or none with microseconds. They can be a count of units.
	counts []ct.Kind
}

// faults has an example for each part of a result that is wrong. The parts are the columns, "rows" and "rejected".
type faults map[string]string

func judge(want ct.State, got []object, n notation) faults {
	found := faults{}
	var ids []string
	for _, row := range got {
		id := idOf(row)
		ids = append(ids, id)
		expected, known := want.Rows[id]
		for _, c := range want.Columns {
			text, has := expected[c.Name]
			value := unwrap(row[c.Name])
			if known && (has != (value != nil) || has && !n.equal(c.Kind, text, value)) {
				shown, _ := json.Marshal(value) // it was decoded from JSON
				found[c.Name] += fmt.Sprintf("row %s has %.70s, want %.60q; ", id, shown, text)
			}
		}
	}
	slices.Sort(ids)
	if wanted := slices.Sorted(maps.Keys(want.Rows)); !slices.Equal(ids, wanted) {
		found["rows"] = fmt.Sprintf("the IDs are %.100q, want %q", ids, wanted)
	}
	return found
}

// idOf returns the ID of a row, which MongoDB's sink may have moved into _id.
func idOf(row object) string {
	if key, nested := row["_id"].(object); nested && row[ct.ID] == nil {
		row[ct.ID] = key[ct.ID]
	}
	return fmt.Sprint(unwrap(row[ct.ID]))
}

// unwrap returns the text of a value in MongoDB's Extended JSON, and other values unchanged.
func unwrap(value any) any {
	wrapper, _ := value.(object)
	for name, inner := range wrapper {
		switch name {
		case "$numberInt", "$numberLong", "$numberDouble", "$numberDecimal":
			return json.Number(fmt.Sprint(inner))
		case "$binary":
			if fields, canonical := inner.(object); canonical {
				return fields["base64"]
			}
			return inner
		case "$date":
			if millis, isNumber := unwrap(inner).(json.Number); isNumber {
				n, _ := millis.Int64() // 0 is then reported as a wrong value
				return time.UnixMilli(n).UTC().Format(time.RFC3339Nano)
			}
			return inner
		}
	}
	return value
}

func (n notation) equal(kind ct.Kind, want string, got any) bool {
	text := fmt.Sprint(got)
	_, isText := got.(string)
	switch kind {
	case ct.Bool: // MySQL's BOOLEAN is an integer
		return !isText && (text == want || text == map[string]string{"true": "1", "false": "0"}[want])
	case ct.Int32, ct.Int64:
		return equalNumbers(want, text)
	case ct.Float32:
		return equalFloats(want, text, 32)
	case ct.Float64:
		return equalFloats(want, text, 64)
	case ct.Decimal, ct.Numeric:
		return equalNumbers(want, text) || n.wire && equalUnscaled(kind, want, got)
	case ct.Text, ct.UUID:
		return isText && text == want
	case ct.Bytes:
		return isText && slices.Contains(hexReadings(text), want)
	case ct.JSON, ct.Texts:
		if isText && kind == ct.Texts && strings.HasPrefix(text, "{") {
			got = parseArray(text)
		} else if isText {
			got = parseJSON(text)
		}
		return reflect.DeepEqual(parseJSON(want), plainJSON(got))
	case ct.Interval:
		span, _ := parseInterval(want)
		if !isText {
			return span.months == 0 && span.days == 0 && n.equalCount(kind, span.clock.Microseconds(), text)
		}
		other, ok := parseInterval(text)
		return ok && other == span
	case ct.Date, ct.Time, ct.Timestamp, ct.Instant:
	}
	moment, _ := parseTime(want)
	if other, ok := parseTime(text); ok {
		return other.Equal(moment)
	}
	return n.equalCount(kind, moment.UnixMicro(), text)
}

func equalNumbers(want, got string) bool {
	a, finite := new(big.Rat).SetString(want)
	b, ok := new(big.Rat).SetString(got)
	return want == got || finite && ok && a.Cmp(b) == 0
}

func equalFloats(want, got string, bits int) bool {
	a, _ := strconv.ParseFloat(want, bits)
	b, err := strconv.ParseFloat(got, bits)
	return err == nil && (a == b || math.IsNaN(a) && math.IsNaN(b))
}

// equalUnscaled compares with Connect's Decimal or Debezium's VariableScaleDecimal. The JDBC source gives a numeric
// without a size the scale 127, as Confluent's does.
func equalUnscaled(kind ct.Kind, want string, got any) bool {
	scale := map[ct.Kind]string{ct.Decimal: strconv.Itoa(ct.DecimalScale), ct.Numeric: "127"}[kind]
	if variable, is := parseJSON(quoteUnlessText(got)).(object); is {
		scale = fmt.Sprint(unwrap(variable["scale"]))
		got = unwrap(variable["value"])
	}
	return slices.ContainsFunc(hexReadings(fmt.Sprint(got)), func(digits string) bool {
		n, ok := new(big.Int).SetString(digits, 16)
		if ok && digits[0] >= '8' {
			n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(4*len(digits))))
		}
		return ok && equalNumbers(want, n.String()+"e-"+scale)
	})
}

func quoteUnlessText(value any) string {
	if text, is := value.(string); is {
		return text
	}
	return quote(value)
}

// hexReadings returns the bytes that a text stands for as hexadecimal digits, and as base64.
func hexReadings(text string) (readings []string) {
	if data, err := hex.DecodeString(strings.TrimPrefix(text, `\x`)); err == nil {
		readings = append(readings, hex.EncodeToString(data))
	}
	if data, err := base64.StdEncoding.DecodeString(text); err == nil {
		readings = append(readings, hex.EncodeToString(data))
	}
	return readings
}

// equalCount compares microseconds with a count of some unit. A count that has lost digits is equal in no unit.
func (n notation) equalCount(kind ct.Kind, micros int64, got string) bool {
	perMicro := []string{"/86400000000", "/1000", "", "e3"}
	return (n.wire || slices.Contains(n.counts, kind)) && slices.ContainsFunc(perMicro, func(factor string) bool {
		return equalNumbers(fmt.Sprint(micros, factor), got)
	})
}

// parseTime reads a date, a timestamp, or a time of day, which it puts on 1 January 1970.
func parseTime(text string) (time.Time, bool) {
	if strings.Index(text, ":") == 2 {
		text = "1970-01-01T" + text
	}
	text = strings.Replace(text, " ", "T", 1)
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05Z07", "2006-01-02T15:04:05", time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// An interval has the three parts that PostgreSQL keeps apart.
type interval struct {
	months, days int
	clock        time.Duration
}

var (
	isoInterval = regexp.MustCompile(`^P(?:(-?\d+)Y)?(?:(-?\d+)M)?(?:(-?\d+)D)?` +
		`(?:T(?:(-?\d+)H)?(?:(-?\d+)M)?(?:(-?[\d.]+)S)?)?$`)
	sqlInterval = regexp.MustCompile(`^(?:(-?\d+) years? ?)?(?:(-?\d+) mon(?:th)?s? ?)?(?:(-?\d+) days? ?)?` +
		`(?:([-+]?\d+):(\d+):([\d.]+))?$`)
)

// parseInterval reads ISO 8601, or the text of PostgreSQL, in which the sign of the hours is that of the whole time.
func parseInterval(text string) (span interval, ok bool) {
	parts := isoInterval.FindStringSubmatch(text)
	if parts == nil {
		if parts = sqlInterval.FindStringSubmatch(text); parts == nil || text == "" {
			return span, false
		}
		if strings.HasPrefix(parts[4], "-") {
			parts[5] = "-" + parts[5]
			parts[6] = "-" + parts[6]
		}
	}
	// A missing part does not parse, and so counts as zero.
	years, _ := strconv.Atoi(parts[1])
	months, _ := strconv.Atoi(parts[2])
	span.months = 12*years + months
	span.days, _ = strconv.Atoi(parts[3])
	for i, unit := range []string{"h", "m", "s"} {
		d, _ := time.ParseDuration(parts[4+i] + unit)
		span.clock += d
	}
	return span, true
}

// bareNotFinite matches a float of MongoDB's legacy Extended JSON that is no JSON.
var bareNotFinite = regexp.MustCompile(`": (NaN|-?Infinity)([,}])`)

// parseJSON returns the value of a JSON text, or the text itself if it is not JSON.
func parseJSON(text string) (value any) {
	source := text
	if !json.Valid([]byte(text)) {
		source = bareNotFinite.ReplaceAllString(text, `": "$1"$2`)
	}
	decoder := json.NewDecoder(strings.NewReader(source))
	decoder.UseNumber()
	if decoder.Decode(&value) != nil || decoder.More() {
		return text
	}
	return value
}

var arrayElement = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|[^,{}]+`)

// parseArray reads PostgreSQL's text of an array with one dimension.
func parseArray(text string) (elements []any) {
	for _, element := range arrayElement.FindAllString(text, -1) {
		switch {
		case element == "NULL":
			elements = append(elements, nil)
		case element[0] == '"':
			elements = append(elements, parseJSON(element))
		default:
			elements = append(elements, element)
		}
	}
	return elements
}

// plainJSON removes the wrappers of Extended JSON, and the null members that a target with one schema for all rows adds.
func plainJSON(value any) any {
	switch v := unwrap(value).(type) {
	case object:
		members := object{}
		for name, member := range v {
			if member != nil {
				members[name] = plainJSON(member)
			}
		}
		return members
	case []any:
		elements := []any{}
		for _, element := range v {
			elements = append(elements, plainJSON(element))
		}
		return elements
	default:
		return v
	}
}

func parseLines(text []byte) (values []any) {
	for line := range bytes.Lines(text) {
		values = append(values, parseJSON(string(line)))
	}
	return values
}

// rowOf returns the row in a value, which may be JSON text or have a MongoDB document in the column document.
func rowOf(value any) object {
	if text, is := value.(string); is {
		value = parseJSON(text)
	}
	row, is := value.(object)
	switch {
	case !is:
		return object{ct.ID: fmt.Sprintf("no row: %.80v", value)}
	case row["document"] != nil:
		return rowOf(row["document"])
	}
	return row
}

func rowsOf(values []any) (rows []object) {
	for _, value := range values {
		rows = append(rows, rowOf(value))
	}
	return rows
}

// An entry is a record as a reader of the whole log has returned it. The value of a tombstone is nil.
type entry struct{ key, value any }

var lastNumber = regexp.MustCompile(`(\d+)\D*$`)

// fold returns the table that a log describes, by the rules in Debezium's documentation. A row with the placeholder
// for an unchanged large value keeps that placeholder, so it is wrong.
func fold(log []entry, isEvents bool) []object {
	rows := map[string]object{}
	for _, e := range log {
		var key string
		if match := lastNumber.FindStringSubmatch(fmt.Sprint(e.key)); match != nil {
			key = match[1]
		}
		if e.value == nil {
			delete(rows, key)
			continue
		}
		row := rowOf(e.value)
		switch {
		case !isEvents:
		case row["op"] == "t":
			clear(rows)
			continue
		case row["op"] == "d":
			delete(rows, key)
			delete(rows, idOf(rowOf(row["before"])))
			continue
		case row["op"] != nil:
			row = rowOf(row["after"])
		}
		rows[idOf(row)] = row
	}
	return slices.Collect(maps.Values(rows))
}
