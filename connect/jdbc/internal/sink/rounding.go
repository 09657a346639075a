package sink

import (
	"cmp"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/internal/reshape"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// Databases change some values without an error: 0.0049 becomes 0.00 in a numeric(8,2), and a timestamp loses its time
// in a date column. The copy would then silently differ from its topic. This file builds a test for each field and
// column that recognizes such values before they are written.
//
// Such a value makes its record a bad record, unless the config accepts it or asks for a warning.
// A rounded key is governed by mergeKeysProperty, because several keys could then share a row.

// postgresFractionDigits is the precision of a time or timestamp without a size.
const postgresFractionDigits = 6

// An exactnessCheck returns an error, or reports a warning, if a column would not keep a value of a record. It gets the
// value both before and after encoding.
type exactnessCheck func(r *connect.SinkRecord, value, encoded any) error

// roundingID identifies a warning about a column.
type roundingID struct {
	partition connect.TopicPartition
	message   string
}

// exactnessCheck returns the check for a field, or nil if its values need none.
func (s *sink) exactnessCheck(op database.Op, f field, isKey bool) exactnessCheck {
	var checks []exactnessCheck
	add := func(r misreading, onlyWarns bool) {
		// A delete stores no value, and its key lacks the source's types.
		if r.test != nil && op != database.Delete {
			isMisread := func(_, encoded any) bool { return r.test(encoded) }
			checks = append(checks, s.checkWith(isMisread, r.message(&f), onlyWarns))
		}
	}
	onlyWarns := s.acceptsInexact || s.warnsInexact && !s.debezium
	// A text in a numeric column is an error of a replica's schema, and elsewhere may be the user's way to convert it.
	isConverted := s.types.keepsTextAsNumber(f.schema, f.column) && (!s.replica || s.target.Dialect == database.SQLite)
	if !isConverted || !s.acceptsInexact {
		add(s.types.misreadingOf(f.schema, f.column), onlyWarns || s.warnsInexact && isConverted)
	}
	add(s.types.zoneOf(f.schema, f.column), onlyWarns)
	if !s.acceptsInexact {
		// The database's own comparisons ignore padding, so the copy is of use although it differs.
		add(s.types.paddingOf(f.schema, f.column), !s.env.Config.IsSet(badrecord.InexactProperty))
	}
	if rounding := s.roundingCheck(f, isKey); rounding != nil {
		checks = append(checks, rounding)
	}
	if checks == nil {
		return nil
	}
	return func(r *connect.SinkRecord, value, encoded any) error {
		for _, check := range checks {
			if err := check(r, value, encoded); err != nil {
				return err
			}
		}
		return nil
	}
}

// roundingCheck returns the check for values that a column would round or cut. It returns nil if the column keeps all
// values, or if the config allows it to change them.
func (s *sink) roundingCheck(f field, isKey bool) exactnessCheck {
	isChanged := s.types.changeTest(&f)
	if isChanged == nil || s.acceptsInexact || (isKey && s.mergesKeys) {
		return nil
	}
	message := fmt.Sprintf("table %v: column %q has the type %s, which rounds or cuts a value of field %q; "+
		"%s, or set %s",
		f.column.Table, f.column.Name, cmp.Or(f.column.SizedType, f.column.FullType), f.name,
		s.types.roundingRemedy(f.schema), badrecord.AcceptInexact)

	// The database may have no type for nanoseconds, or for a number of any length, so the sink cannot widen its column.
	_, wider := compare(s.target.Dialect, f.column.SizedType, s.types.columnType(f.schema, isKey), isKey)
	onlyWarns := f.column.Managed && wider == "" && !isKey && s.warnsInexact
	return s.checkWith(isChanged, message, onlyWarns)
}

// roundingRemedy returns the way to keep all digits of a field.
func (m mapper) roundingRemedy(schema *connect.Schema) string {
	const remedy = "give the column a type that holds it"
	switch {
	case schema.Name == listedTimestamp:
		return "remove the field from timestamp.fields.list to store its number"
	case m.timeKindOf(schema) == notTime:
		return remedy + ", such as text"
	case m.semantic(schema) != "" && schema.Type != connect.TypeString && !m.replica:
		return remedy + ", such as bigint for the event's number"
	}
	return remedy
}

// checkWith returns a check that rejects the values for which isChanged is true, or warns of them.
func (s *sink) checkWith(isChanged func(value, encoded any) bool, message string, onlyWarns bool) exactnessCheck {
	return func(r *connect.SinkRecord, value, encoded any) error {
		id := roundingID{r.Origin.TopicPartition, message}
		switch {
		// A warning is reported once per partition, with whose offset it is stored.
		case !isChanged(value, encoded) || (onlyWarns && s.rounded[id]):
		// With a cached catalog, the user may have widened the column meanwhile. The error makes Put read the catalog
		// again before the sink warns.
		case !onlyWarns, s.reused:
			return badRecord{errors.New(message)}
		default:
			s.rounded[id] = true
			s.losses.Report(r, lossRounded, message)
		}
		return nil
	}
}

// changeTest returns a function that reports whether the encoder or the column changes a value, or nil if neither can.
func (m mapper) changeTest(f *field) func(value, encoded any) bool {
	cuts := m.encodingLossTest(f)
	rounds := m.lossTest(f)
	isInfinite := m.infinityTest(f)
	if cuts == nil && rounds == nil && isInfinite == nil {
		return nil
	}
	return func(value, encoded any) bool {
		return (cuts != nil && cuts(value)) || (rounds != nil && rounds(encoded)) ||
			(isInfinite != nil && isInfinite(value, encoded))
	}
}

// infinityTest returns a function that reports whether an infinite date or timestamp has been encoded as a finite
// value, or nil if that cannot happen. Only PostgreSQL stores infinity.
func (m mapper) infinityTest(f *field) func(value, encoded any) bool {
	// For Debezium's types, the name is without the prefix "io.debezium.", as in "time.Date".
	name := cmp.Or(m.semantic(f.schema), f.schema.Name)
	isDate := name == connect.DateName || name == "time.Date" || name == "time.IsoDate"
	isTimestamp := name == connect.TimestampName || strings.HasSuffix(m.semantic(f.schema), "Timestamp")
	if m.target.Dialect == database.Postgres || (!isDate && !isTimestamp) {
		return nil
	}
	limit := int64(infiniteUnits)
	if isDate {
		limit = infiniteDays
	}
	return func(value, encoded any) bool {
		if _, isFormatted := encoded.(string); !isFormatted { // a number is stored as it came
			return false
		}
		n, _ := reshape.Int64(value)
		switch v := value.(type) {
		case string:
			return strings.HasSuffix(v, "infinity")
		case time.Time:
			n = v.UnixMilli()
			if isDate {
				n = v.Unix() / secondsPerDay
			}
		}
		return n >= limit || n <= -limit
	}
}

// lossTest returns a function that reports whether a column changes an encoded value, or nil if it
// changes none.
// It extends roundingTest, which also guards keys, to arrays, varchar, money and SQLite.
func (m mapper) lossTest(f *field) func(any) bool {
	if m.target.Dialect == database.SQLite {
		return sqliteRoundingTest(f.column.Type)
	}
	column := *f.column
	size, sized := lastSize(column.SizedType)
	var isArray bool
	// PostgreSQL names an array type after its element, with a leading underscore.
	column.Type, isArray = strings.CutPrefix(column.Type, "_")
	switch {
	case isArray && f.schema.Type == connect.TypeArray:
		return anyElement(m.lossTest(&field{schema: f.schema.Value, column: &column}))
	case column.Type == "varchar" && sized:
		return varcharTest(size)
	case (column.Type == "float" || column.Type == "double") && sized: // MySQL's float(M,D)
		return scaleTest(size)
	case column.Type == "money":
		const usualScale = 2 // lc_monetary decides
		return scaleTest(usualScale)
	}
	return m.roundingTest(&field{schema: f.schema, column: &column})
}

// encodingLossTest returns a function that reports whether the encoder drops digits of a second from
// a record's value, or nil if it drops none.
func (m mapper) encodingLossTest(f *field) func(any) bool {
	name := cmp.Or(m.semantic(f.schema), f.schema.Name)
	d := m.target.Dialect
	finerThan := func(unit, kept time.Duration) func(any) bool {
		return func(v any) bool {
			n, _ := strconv.ParseInt(database.Text(v), 10, 64)
			// The numbers that stand for infinity have no fraction to lose.
			return n%int64(kept/unit) != 0 && -infiniteUnits < n && n < infiniteUnits
		}
	}
	switch {
	case d == database.Postgres && strings.Contains(strings.ToLower(name), "timestamp"): // the server gets all digits
	// listedTimestamp marks a field in timestamp.fields.list. By default, SQLite gets such a field in milliseconds.
	case name == listedTimestamp && m.takesMillis(f.column):
		return finerThan(m.timestampUnit, time.Millisecond)
	case name == listedTimestamp:
		return finerThan(m.timestampUnit, time.Microsecond)
	case name == "time.NanoDuration" && f.column.Type == "interval",
		(name == "time.NanoTime" || name == "time.NanoTimestamp") && !isInteger(f.column.Type):
		return finerThan(time.Nanosecond, time.Microsecond)
	case strings.HasPrefix(name, "time.Iso"), strings.HasPrefix(name, "time.Zoned"):
		return func(v any) bool { return fractionDigits(database.Text(v)) > postgresFractionDigits }
	}
	return nil
}

// sqliteRoundingTest returns the test for a declared type, from which SQLite derives the column's affinity. A column with a
// numeric affinity stores a number as a 64-bit integer or as a double. For a text or blob affinity, the result is nil.
func sqliteRoundingTest(declared string) func(any) bool {
	isNumeric, keepsIntegers := sqliteAffinity(declared)
	if !isNumeric {
		return nil
	}
	rounds := floatTest(64)
	return func(v any) bool {
		switch v := v.(type) {
		case int64:
			return !keepsIntegers && rounds(v)
		case string:
			_, err := strconv.ParseInt(v, 10, 64)
			return (err != nil || !keepsIntegers) && rounds(v)
		}
		return false
	}
}

// sqliteAffinity reports whether a column of a declared type converts a text to a number, and whether that can be an
// integer.
func sqliteAffinity(declared string) (isNumeric, keepsIntegers bool) {
	has := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(declared, part) })
	}
	isNumeric = has("int") || declared != "" && !has("char", "clob", "text", "blob")
	return isNumeric, has("int") || !has("real", "floa", "doub") //nolint:misspell // a rule of SQLite
}

// anyElement applies the test for a number or a time to the elements of an array literal.
func anyElement(test func(any) bool) func(any) bool {
	if test == nil {
		return nil
	}
	return func(v any) bool {
		elements := strings.FieldsFunc(database.Text(v), func(r rune) bool { return strings.ContainsRune(`{}",`, r) })
		return slices.ContainsFunc(elements, func(e string) bool { return test(e) })
	}
}

// varcharTest returns the test for a varchar, which rejects a longer value unless the excess is spaces.
func varcharTest(length int) func(any) bool {
	return func(v any) bool {
		text, _ := v.(string)
		return strings.HasSuffix(text, " ") && utf8.RuneCountInString(text) > length &&
			utf8.RuneCountInString(strings.TrimRight(text, " ")) <= length
	}
}

// roundingTest returns a function that reports whether a column rounds an encoded value, or nil if it
// rounds none.
func (m mapper) roundingTest(f *field) func(any) bool {
	if m.target.Dialect == database.SQLite { // its column types have no precision
		return nil
	}
	digits, sized := lastSize(f.column.SizedType)
	switch name := f.column.Type; {
	case isInteger(name), name == "tinyint":
		return scaleTest(0)
	case (name == "numeric" || name == "decimal") && sized:
		return scaleTest(digits)
	case name == "float4", name == "float":
		if f.schema.Type == connect.TypeFloat32 {
			return nil
		}
		return floatTest(32)
	case name == "float8", name == "double":
		return floatTest(64)
	case name == "date":
		return dateTest()
	case name == "interval":
		return intervalTest(f.column.SizedType)
	case strings.HasPrefix(name, "time"), name == "datetime":
		// Without a size, PostgreSQL keeps six digits of a second, and MySQL none.
		if !sized && m.target.Dialect == database.Postgres {
			digits = postgresFractionDigits
		}
		isClock := name == "time" || name == "timetz"
		return func(v any) bool {
			text := database.Text(v)
			return fractionDigits(text) > digits || (isClock && hasDate(text))
		}
	}
	return nil
}

// lastSize returns the last number in the parentheses of a type: its scale, or its digits of a second.
func lastSize(sizedType string) (size int, ok bool) {
	start, _, closed := strings.Cut(sizedType, ")")
	size, err := strconv.Atoi(start[strings.LastIndexAny(start, "(,")+1:])
	return size, closed && err == nil
}

// fractionDigits counts the digits after the first point, without trailing zeros.
func fractionDigits(text string) int {
	_, rest, _ := strings.Cut(text, ".")
	count := 0
	for i := 0; i < len(rest) && '0' <= rest[i] && rest[i] <= '9'; i++ {
		if rest[i] != '0' {
			count = i + 1
		}
	}
	return count
}

// exactNumber returns the number that an encoded value has in decimal notation, or nil.
func exactNumber(v any) *big.Rat {
	// ParseDecimal bounds the exponent, so that a huge exponent cannot make big.Rat allocate a huge number.
	parsed, err := connect.ParseDecimal(database.Text(v))
	if err != nil {
		return nil
	}
	number, _ := new(big.Rat).SetString(parsed.String())
	return number
}

// scaleTest returns the test for a column with a scale, which PostgreSQL allows to be negative.
func scaleTest(scale int) func(any) bool {
	factor, _ := new(big.Rat).SetString("1e" + strconv.Itoa(scale))
	return func(v any) bool {
		// The usual cases need no arithmetic with big numbers.
		if _, whole := v.(int64); whole && scale >= 0 {
			return false
		}
		if text := database.Text(v); scale >= 0 && !strings.ContainsAny(text, "eE") {
			return fractionDigits(text) > scale
		}
		number := exactNumber(v)
		return number != nil && !number.Mul(number, factor).IsInt()
	}
}

// floatTest returns the test for a floating-point column. A value such as 0.1 counts as kept, although it has no
// exact binary form, because it is printed with the same digits.
func floatTest(bits int) func(any) bool {
	return func(v any) bool {
		if _, isDouble := v.(float64); bits == 64 && (isDouble || isShortNumber(v)) {
			return false
		}
		number := exactNumber(v)
		if number == nil {
			return false
		}
		nearest, _ := number.Float64()
		stored := exactNumber(strconv.FormatFloat(nearest, 'f', -1, bits))
		return stored == nil || stored.Cmp(number) != 0
	}
}

// isShortNumber reports whether a value has so few digits that a double keeps them.
func isShortNumber(v any) bool {
	text := database.Text(v)
	return len(text) <= doubleDigits && !strings.ContainsAny(text, "eE")
}

// dateTest returns the test for a date column, which drops any time of day other than midnight.
func dateTest() func(any) bool {
	afterMidnight := regexp.MustCompile(`^\d+-\d+-\d+[ T][0:.]*[1-9]`)
	return func(v any) bool {
		text := database.Text(v)
		return len(text) > len(time.DateOnly) && afterMidnight.MatchString(text)
	}
}

// hasDate reports whether a value for a time column starts with a date, which the column would drop. 1970-01-01 does
// not count, because Kafka Connect's Time always has that date.
func hasDate(text string) bool {
	date, _, _ := strings.Cut(text, ":")
	return strings.Count(date, "-") >= 2 && !strings.HasPrefix(date, "1970-01-01")
}
