package sink

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// A database accepts some values of another type, and gives them another meaning. PostgreSQL reads the number
// 259200000000 as seconds in an interval column, and MySQL reads the time 10:11:12 as the date 2010-11-12. Where no
// encoder can know the right value, this file recognizes the value before it is written, and names the remedy.

// A misreading recognizes the values to which a column would give another meaning. test is nil if there are none.
type misreading struct {
	test   func(encoded any) bool
	effect string // continues "the column has the type T, which"
	remedy string
}

func (r misreading) message(f *field) string {
	return fmt.Sprintf("table %v: column %q has the type %s, which %s of field %q; %s",
		f.column.Table, f.column.Name, cmp.Or(f.column.SizedType, f.column.FullType), r.effect, f.name, r.remedy)
}

const (
	misreadsValue = "would give another meaning to a value"
	matchingType  = "give the column the type that it has in the source"
)

// misreadingOf returns the misreading for a field and its column.
func (m mapper) misreadingOf(schema *connect.Schema, column *database.Column) misreading {
	d := m.target.Dialect
	switch name := column.Type; {
	case d == database.SQLite && m.keepsTextAsNumber(schema, column):
		return respelling(func(text string) bool { return exactNumber(strings.TrimSpace(text)) != nil })
	case d == database.SQLite: // it stores any other value of another type as it is
	case schema.Type == connect.TypeArray && strings.HasSuffix(column.FullType, "[]"):
		if element := elementColumn(schema, column); timeKindOfColumn(element) != notTime || isNumber(element.Type) {
			r := m.misreadingOf(schema.Value, element)
			r.test = anyElement(r.test)
			r.remedy = strings.Replace(r.remedy, "TYPE interval;", "TYPE interval[];", 1)
			return r
		}
	case timeKindOfColumn(column) != notTime || m.timeKindOf(schema) != notTime:
		return m.timeMisreading(schema, column)
	case m.keepsTextAsNumber(schema, column):
		return respelling(func(string) bool { return true })
	case name == "name" && d == database.Postgres:
		const nameBytes = 63
		isLong := func(v any) bool { return len(database.Text(v)) > nameBytes }
		return misreading{isLong, "would cut a value", "give the column the type text"}
	case d != database.MySQL:
	case name == "year": // 5 would become 2005
		isShort := func(v any) bool {
			n, err := strconv.Atoi(database.Text(v))
			return err == nil && n < 100 && v != int64(0)
		}
		return misreading{isShort, misreadsValue, matchingType}
	case name == "bit" && schema.Type == connect.TypeString: // the bits would be the text's bytes
		return misreading{func(any) bool { return true }, misreadsValue, matchingType}
	case name == "enum" || name == "set":
		return misreading{otherLabelTest(column), "would store another label for a value", "give the column that label"}
	}
	return misreading{}
}

// timeMisreading is misreadingOf if the field or the column has a time type.
func (m mapper) timeMisreading(schema *connect.Schema, column *database.Column) misreading {
	from := m.timeKindOf(schema)
	to := timeKindOfColumn(column)
	switch {
	case from == notTime:
		// With a stated unit, the encoded value is a number no more.
		isCount := func(v any) bool { return isBareNumber(database.Text(v), to) }
		return misreading{isCount, "needs a unit for the number", unitRemedy(column)}
	case m.countsWithoutUnit(schema, column):
		return misreading{func(any) bool { return true }, "needs a unit for the time", unitRemedy(column)}
	case isNumber(column.Type):
		isTime := func(v any) bool {
			text, isText := v.(string)
			return isText && exactNumber(text) == nil
		}
		return misreading{isTime, "needs a unit for the time", unitRemedy(column)}
	case to == momentKind && from != momentKind, to == durationKind && from == momentKind:
		return misreading{func(any) bool { return true }, misreadsValue, matchingType}
	// MySQL's time ranges from -838 to 838 hours. PostgreSQL would reject such a value, but name no remedy.
	case to == clockKind && from != momentKind && m.target.Dialect == database.Postgres:
		isDuration := func(v any) bool {
			text, _ := v.(string)
			if text < "24" && text >= "0" && strings.IndexByte(text, ':') == len("23") {
				return false
			}
			clock, _, _, _ := database.ParseClock(text)
			return clock < 0 || clock > secondsPerDay*time.Second
		}
		d := m.target.Dialect
		return misreading{isDuration, "has no time of day for a value", fmt.Sprintf(
			"in the target, run: ALTER TABLE %s ALTER COLUMN %s TYPE interval;",
			d.QuoteTable(column.Table), d.Quote(column.Name))}
	}
	return misreading{}
}

// countsWithoutUnit reports whether a replica would store a date or a time in an application's integer column as the
// event counts it, such as 18263 for 2020-01-02. The application may expect 20200102, or seconds. The event's number is
// intended in a column that the sink has created, and for a duration that the source is set to write as a number.
func (m mapper) countsWithoutUnit(schema *connect.Schema, column *database.Column) bool {
	kind := m.timeKindOf(schema)
	return m.replica && (kind == momentKind || kind == clockKind) && isInteger(column.Type) && !column.Managed &&
		m.unitOf(column) == 0 && m.target.Dialect != database.SQLite
}

// keepsTextAsNumber reports whether a text field has a numeric column. MySQL's zerofill restores leading zeros, and its
// year has a misreading of its own.
func (m mapper) keepsTextAsNumber(schema *connect.Schema, column *database.Column) bool {
	if schema.Type != connect.TypeString || m.timeKindOf(schema) != notTime {
		return false
	}
	if m.target.Dialect == database.SQLite {
		isNumeric, _ := sqliteAffinity(column.Type)
		return isNumeric
	}
	return isNumber(column.Type) && column.Type != "year" && !strings.Contains(column.FullType, "zerofill")
}

// respelling returns the misreading of a text by a numeric column, which converts the texts that pass a test.
func respelling(converts func(text string) bool) misreading {
	return misreading{
		test:   func(v any) bool { return losesSpelling(database.Text(v)) && converts(database.Text(v)) },
		effect: "would drop the leading zeros or other characters of a text",
		remedy: "give the column a text type, or set " + badrecord.AcceptInexact,
	}
}

// printedNumber matches a number as a database prints it.
var printedNumber = regexp.MustCompile(`^-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?$`)

// losesSpelling reports whether a text, such as the postal code 007 or the phone number +49301, would read back from a
// numeric column as another text. Zeros at the end of a fraction do not count, because a source can write its decimals
// as text. The database itself rejects a text without digits, or keeps it, as it does NaN.
func losesSpelling(text string) bool {
	return !printedNumber.MatchString(text) && strings.ContainsAny(text, "0123456789")
}

// zoneOf returns the misreading of a text with a time zone in PostgreSQL's timestamp or time, which ignore the zone:
// 10:00+02 and 10:00-05 both become 10:00.
func (m mapper) zoneOf(schema *connect.Schema, column *database.Column) misreading {
	isPlainText := schema.Type == connect.TypeString && m.timeKindOf(schema) == notTime
	// With a stated unit, the encoder adds the offset of the configured zone on purpose.
	if !isPlainText || !m.ignoresZones(column) || m.unitOf(column) != 0 {
		return misreading{}
	}
	hasZone := func(v any) bool { return namesOtherZone(database.Text(v)) }
	return misreading{hasZone, "would drop the time zone of a value", "give the column the type " + column.Type + "tz"}
}

func (m mapper) ignoresZones(column *database.Column) bool {
	return m.target.Dialect == database.Postgres && (column.Type == "timestamp" || column.Type == "time")
}

// afterClock matches the end of a text in upper case, from its time of day on. The group has what follows the time.
var afterClock = regexp.MustCompile(`\d:\d\d(?::\d\d)?(?:\.\d+)? *(?:[AP]M\b)? *(.*?) *(?:BC|AD)? *$`)

// namesOtherZone reports whether a text has a time of day with an offset or a zone other than UTC. A time in UTC loses
// nothing, because a column without a zone has UTC by convention.
func namesOtherZone(text string) bool {
	match := afterClock.FindStringSubmatch(strings.ToUpper(text))
	if match == nil {
		return false
	}
	zone := strings.TrimLeft(match[1], "0123456789 ") // the year can follow the time
	return strings.Trim(zone, "+-0:") != "" && !slices.Contains([]string{"Z", "UTC", "GMT"}, zone)
}

// isBareNumber reports whether a text is a number whose meaning in a column of a time type depends on a unit. A
// duration of 0 needs no unit, and the databases read 20240229 and 20240229010203 as the dates that they spell.
func isBareNumber(text string, column timeKind) bool {
	if strings.ContainsAny(text, ": P") {
		return false
	}
	number := exactNumber(strings.TrimSpace(text))
	if number == nil {
		return false
	}
	if column != momentKind {
		return number.Sign() != 0
	}
	_, isDate := parseSpelledDate(text)
	return !isDate
}

// parseSpelledDate parses a date or a timestamp without separators.
func parseSpelledDate(text string) (_ time.Time, ok bool) {
	const layout = "20060102150405"
	if len(text) != len("20060102") && len(text) != len(layout) {
		return time.Time{}, false
	}
	t, err := time.Parse(layout[:len(text)], text)
	return t, err == nil
}

// otherLabelTest returns a function that reports whether MySQL would replace a value with a different label of an enum
// or a set. MySQL ignores case and trailing spaces, and takes a number that is no label for a position.
func otherLabelTest(column *database.Column) func(any) bool {
	labels := map[string]bool{}
	var list []string
	for _, literal := range parseType(database.MySQL, column.SizedType).labels {
		label := strings.ReplaceAll(strings.TrimSuffix(strings.TrimPrefix(literal, "'"), "'"), "''", "'")
		labels[label] = true
		list = append(list, label)
	}
	return func(v any) bool {
		text := database.Text(v)
		if labels[text] {
			return false
		}
		isSimilar := func(label string) bool { return strings.EqualFold(label, strings.TrimRight(text, " ")) }
		_, err := strconv.Atoi(text)
		return err == nil || slices.ContainsFunc(list, isSimilar)
	}
}

// paddingOf returns the misreading of a column with a fixed length, from which a client would read a value with more or
// less padding than from the source. That matters only in a replica; elsewhere, padding is what the user has chosen.
func (m mapper) paddingOf(schema *connect.Schema, column *database.Column) misreading {
	d := m.target.Dialect
	size, isSized := lastSize(column.SizedType)
	source, _, _ := sourceColumn(schema)
	r := misreading{effect: "changes the padding of a value", remedy: "give the column the type varchar"}
	switch {
	// The padding of PostgreSQL's char is not a part of its value.
	case !m.replica || !isSized || source == "bpchar":
	case d == database.Postgres && column.Type == "bpchar":
		r.test = func(v any) bool { return utf8.RuneCountInString(database.Text(v)) < size }
	case d == database.MySQL && column.Type == "char":
		r.test = func(v any) bool { return strings.HasSuffix(database.Text(v), " ") }
	case d == database.MySQL && column.Type == "binary":
		r.test = func(v any) bool { return len(database.Text(v)) < size }
		r.remedy = "give the column the type varbinary"
	}
	return r
}
