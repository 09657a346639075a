package sink

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/reshape"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// `ottla connect verify` uses the sink's encoders to predict the text that a table returns for a value. A wrong
// conversion would then be wrong on both sides: three days in microseconds become 72,000,000 hours in the table and in
// the prediction. So this file reads each predicted text back, and compares its meaning with the record's value. A
// value counts as equal only if the table returns the predicted text, and that text means what the record has.
//
// Nothing here may call an encoder or share its arithmetic. Maps, structs and geometries have no test: their encoders
// change only the notation, which the database parses.

// A meaningTest reports whether the normalized text of a column means the same as a record's value that is not null.
type meaningTest func(value any, text string) bool

// meaningTestOf returns the test for a field and its column, or nil if there is none.
func (m mapper) meaningTestOf(schema *connect.Schema, column *database.Column) meaningTest {
	name := m.semantic(schema)
	isTimeColumn := timeKindOfColumn(column) != notTime
	switch {
	case schema.Type == connect.TypeArray:
		return m.arrayMeaning(schema, column)
	case m.countsWithoutUnit(schema, column): // the number in the table means no particular time
		return func(any, string) bool { return false }
	case m.timeKindOf(schema) != notTime:
		return m.timeMeaning(schema, column)
	case m.keepsTextAsNumber(schema, column):
		return func(value any, _ string) bool { return !losesSpelling(database.Text(value)) }
	case name == "data.Bits":
		return m.bitsMeaning(column)
	case name != "data.VariableScaleDecimal" && (schema.Type == connect.TypeStruct || schema.Type == connect.TypeMap):
		return nil
	// Without a unit, SQLite stores a number as it is.
	case isTimeColumn && (m.target.Dialect != database.SQLite || m.unitOf(column) != 0):
		return m.countMeaning(column)
	case schema.Type == connect.TypeString, schema.Type == connect.TypeBytes && schema.Name != connect.DecimalName:
		return m.textMeaning(name == "data.Uuid", column)
	}
	return m.numberMeaning(column)
}

// numberOf returns the decimal notation of a record's number or boolean, or else the value as text.
func numberOf(value any) string {
	switch v := value.(type) {
	case bool:
		if v {
			return "1"
		}
		return "0"
	case float32:
		return strconv.FormatFloat(float64(v), 'f', -1, 32)
	case *connect.Struct: // a VariableScaleDecimal
		scale, _ := v.Get("scale").(int32)
		unscaled, _ := v.Get("value").([]byte)
		return connect.DecimalFromBytes(unscaled, int(scale)).String()
	}
	if n, isInteger := reshape.Int64(value); isInteger {
		return strconv.FormatInt(n, 10)
	}
	return database.Text(value)
}

func (m mapper) numberMeaning(column *database.Column) meaningTest {
	isBits := m.target.Dialect == database.Postgres && isBitString(column.Type)
	if column.Type == "money" || column.Type == "bytea" { // they return the digits in a notation of their own
		return nil
	}
	return func(value any, text string) bool {
		number := numberOf(value)
		switch {
		case isBits:
			stored, _ := new(big.Int).SetString(text, 2)
			return stored.String() == number
		case text == number:
			return true
		case text == "t" || text == "true":
			return number == "1"
		case text == "f" || text == "false":
			return number == "0"
		}
		return plainNumber(text) == plainNumber(number)
	}
}

// textMeaning returns the test for text or bytes. In a column such as inet or jsonb, text is in the type's own
// notation, so that only the database can say what it means.
func (m mapper) textMeaning(isUUID bool, column *database.Column) meaningTest {
	isPostgres := m.target.Dialect == database.Postgres
	isBytes := column.Type == "bytea" || strings.HasSuffix(column.Type, "binary")
	isPlain := isText(column.Type) || column.Type == "name" || strings.HasSuffix(column.Type, "blob")
	if !isBytes && !isPlain || strings.HasSuffix(column.FullType, "[]") {
		return nil
	}
	padding := map[string]string{"bpchar": " ", "char": " ", "binary": "\x00"}[column.Type]
	isUUID = isUUID || column.Type == "uuid"
	return func(value any, text string) bool {
		want := database.Text(value)
		if isBytes && isPostgres {
			stored, _ := hex.DecodeString(strings.TrimPrefix(text, `\x`))
			text = string(stored)
		}
		return strings.TrimRight(text, padding) == strings.TrimRight(want, padding) ||
			isUUID && uuidDigits(text) == uuidDigits(want)
	}
}

// uuidDigits returns a UUID in text or in bytes as 32 hexadecimal digits. The form of a binary(16) has dropped its
// trailing zero bytes.
func uuidDigits(text string) string {
	if len(text) <= uuidBytes {
		return hex.EncodeToString([]byte(text)) + strings.Repeat("00", uuidBytes-len(text))
	}
	return strings.ReplaceAll(plainUUID(text), "-", "")
}

func (m mapper) bitsMeaning(column *database.Column) meaningTest {
	if keepsEventBits(column) {
		return nil
	}
	return func(value any, text string) bool {
		stored := new(big.Int)
		ok := true
		switch {
		case column.Type == "bytea":
			_, ok = stored.SetString("0"+strings.TrimPrefix(text, `\x`), 16)
		case isNumber(column.Type), column.Type == "bit" && m.target.Dialect == database.MySQL:
			_, ok = stored.SetString(text, 10)
		case column.Type == "binary": // its form has dropped the trailing zero bytes
			size, _ := lastSize(column.SizedType)
			stored.SetBytes([]byte(text + strings.Repeat("\x00", max(0, size-len(text)))))
		case isBinary(column.Type) && column.Type != "bit":
			stored.SetBytes([]byte(text))
		default:
			_, ok = stored.SetString("0"+text, 2)
		}
		littleEndian := stored.Bytes()
		slices.Reverse(littleEndian)
		return ok && bytes.Equal(littleEndian, bytes.TrimRight([]byte(database.Text(value)), "\x00"))
	}
}

// arrayElement matches an element of an array literal of PostgreSQL.
var arrayElement = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|[^{},]+`)

// arrayMeaning returns the test for an array of times or numbers, which is stored as an array or as JSON.
func (m mapper) arrayMeaning(schema *connect.Schema, column *database.Column) meaningTest {
	items := schema.Value
	element := elementColumn(schema, column)
	isTime := m.timeKindOf(items) != notTime || timeKindOfColumn(element) != notTime
	isNumeric := isIntegerType(items.Type) || m.semantic(items) == "data.VariableScaleDecimal"
	if items.Type == connect.TypeArray || !isTime && !isNumeric || column.Type == "vector" {
		return nil
	}
	test := m.meaningTestOf(items, element)
	if test == nil {
		return nil
	}
	return func(value any, text string) bool {
		var stored []json.RawMessage
		var texts []string
		if json.Unmarshal([]byte(text), &stored) != nil || !strings.HasPrefix(text, "[") {
			texts = arrayElement.FindAllString(text, -1)
		}
		for _, raw := range stored {
			texts = append(texts, string(raw))
		}
		values, _ := value.([]any)
		return slices.EqualFunc(values, texts, func(v any, text string) bool {
			if v == nil {
				return strings.EqualFold(text, "null")
			}
			return test(v, strings.Trim(text, `"`))
		})
	}
}

// A point is a moment, or the time at which a duration ends if it starts in 1970.
type point struct {
	at       time.Time
	months   int64 // of an interval
	infinite int8  // 1 or -1 for infinity
}

func (p point) equal(other point) bool {
	return p.at.Equal(other.at) && p.months == other.months && p.infinite == other.infinite
}

// pointAfter returns the point that is a number of units after the start of 1970.
func pointAfter(number string, unit time.Duration) (_ point, ok bool) {
	if n, err := strconv.ParseInt(number, 10, 64); err == nil && unit <= time.Second {
		perSecond := int64(time.Second / unit)
		return point{at: time.Unix(n/perSecond, n%perSecond*int64(unit))}, true
	}
	nanos := exactNumber(number)
	if nanos == nil || !nanos.Mul(nanos, big.NewRat(int64(unit), 1)).IsInt() {
		return point{}, false
	}
	seconds, rest := new(big.Int).DivMod(nanos.Num(), big.NewInt(int64(time.Second)), new(big.Int))
	return point{at: time.Unix(seconds.Int64(), rest.Int64())}, seconds.IsInt64()
}

// postgresInterval matches an interval as PostgreSQL prints it, or a time of day. Like isoInterval, it has groups for
// the years, months, days, hours, minutes and seconds, but the sign of the hours applies to the whole time.
var postgresInterval = regexp.MustCompile(
	`^(?:([-+]?\d+) years? ?)?(?:([-+]?\d+) mons? ?)?(?:([-+]?\d+) days? ?)?(?:([-+]?\d+):(\d+):([.\d]+))?$`)

// readPoint reads a date, a timestamp, a time or an interval.
func readPoint(text string) (p point, ok bool) {
	if text == "infinity" {
		return point{infinite: 1}, true
	} else if text == "-infinity" {
		return point{infinite: -1}, true
	}
	if t, err := database.ParseTime(text, time.UTC); err == nil {
		return point{at: t}, true
	}
	if d, err := time.ParseDuration(text); err == nil { // the form of a time column
		return point{at: time.Unix(0, int64(d))}, true
	}
	parts := isoInterval.FindStringSubmatch(text)
	if parts == nil {
		if parts = postgresInterval.FindStringSubmatch(text); parts != nil && strings.HasPrefix(parts[4], "-") {
			parts[5] = "-" + parts[5]
			parts[6] = "-" + parts[6]
		}
	}
	if parts == nil { // a time with an offset
		clock, offset, _, ok := database.ParseClock(text)
		return point{at: time.Unix(0, int64(clock-offset))}, ok
	}
	var n [5]int64
	for i := range n {
		n[i], _ = strconv.ParseInt(parts[1+i], 10, 64) // an absent part is 0
	}
	seconds, err := time.ParseDuration(cmp.Or(parts[6], "0") + "s")
	return point{at: time.Unix((n[2]*24+n[3])*3600+n[4]*60, int64(seconds)), months: n[0]*12 + n[1]}, err == nil
}

// pointOf returns the value of a field of a time type. Its integers count the unit.
func pointOf(value any, unit time.Duration) (p point, ok bool) {
	n, isCount := reshape.Int64(value)
	limit := int64(infiniteUnits)
	switch t, isTime := value.(time.Time); {
	case isTime:
		n = t.UnixMilli()
		p = point{at: t}
		ok = true
	case isCount && unit > time.Second:
		limit = infiniteDays
		p = point{at: time.Unix(n*secondsPerDay, 0)}
		ok = true
	case isCount || isBareNumber(database.Text(value), durationKind): // timestamp.fields.list allows text
		p, ok = pointAfter(database.Text(value), unit)
	default:
		return readPoint(database.Text(value))
	}
	if n >= limit || n <= -limit {
		return point{infinite: int8(cmp.Compare(n, 0))}, true
	}
	return p, ok
}

// shows reports whether a stored point shows a value, as it is or as the clocks of the configured zone show it.
func (m mapper) shows(stored, value point) bool {
	if stored.equal(value) {
		return true
	}
	_, offset := value.at.In(m.zone).Zone()
	return stored.equal(point{at: value.at.Add(time.Duration(offset) * time.Second)})
}

// shiftsTimes reports whether the settings or the session's time zone change times in a way that no test reverses.
func (m mapper) shiftsTimes(column *database.Column) bool {
	return m.julian || m.dateZone != time.UTC || m.takesUTC(column)
}

// timeMeaning returns the test for a field of a time type.
func (m mapper) timeMeaning(schema *connect.Schema, column *database.Column) meaningTest {
	if m.shiftsTimes(column) {
		return nil
	}
	name := cmp.Or(m.semantic(schema), schema.Name)
	own := m.ownUnit(name)
	// Without a stated unit, a number in the table counts the field's own unit. Confluent's sink writes milliseconds.
	unit := cmp.Or(m.unitOf(column), own)
	if !m.debezium && m.semantic(schema) == "" {
		unit = cmp.Or(m.unitOf(column), time.Millisecond)
	}
	isTimeColumn := timeKindOfColumn(column) != notTime && m.target.Dialect != database.SQLite
	wrapsAround := name == "time.ZonedTime" || name == connect.TimeName && m.zone != time.UTC
	return func(value any, text string) bool {
		if text == value || !isTimeColumn && unit == own && text == numberOf(value) {
			return true
		}
		want, isValid := pointOf(value, own)
		var stored point
		isRead := false
		if !isTimeColumn {
			stored, isRead = pointAfter(text, unit)
		}
		if !isRead {
			stored, isRead = readPoint(text)
		}
		// In another zone, a time of day can be on the day before or after.
		if wrapsAround {
			const day = secondsPerDay * time.Second
			_, offset := want.at.In(m.zone).Zone()
			shift := stored.at.Sub(want.at)
			return isRead && (shift%day == 0 || (shift-time.Duration(offset)*time.Second)%day == 0)
		}
		// Connect's Date has no infinity of its own, and change capture uses a day that is millions of years away.
		if name == connect.DateName && stored.infinite != 0 {
			want, _ = pointOf(want.at.Unix()/secondsPerDay, secondsPerDay*time.Second)
		}
		return isValid && isRead && m.shows(stored, want)
	}
}

// countMeaning returns the test for a field that has no time type in a column that has one. A number means nothing
// there without a unit, whereas text such as "3 days" is in the type's own notation.
func (m mapper) countMeaning(column *database.Column) meaningTest {
	unit := m.unitOf(column)
	ignoresZones := m.ignoresZones(column)
	return func(value any, text string) bool {
		number := numberOf(value)
		switch {
		case unit == 0:
			losesZone := ignoresZones && namesOtherZone(number)
			return !losesZone && !isBareNumber(number, timeKindOfColumn(column))
		case exactNumber(number) == nil || m.shiftsTimes(column):
			return true
		}
		want, isValid := pointAfter(number, unit)
		stored, isRead := readPoint(text)
		return isValid && isRead && m.shows(stored, want)
	}
}
