package fileformat

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // a container may have no time zone files

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/internal/text/java"
)

// TypeNamed returns the type with a name such as INT32, or 0.
func TypeNamed(name string) connect.Type {
	for t := connect.TypeInt8; t <= connect.TypeStruct; t++ {
		if strings.EqualFold(name, t.String()) {
			return t
		}
	}
	return 0
}

// IsTemporal reports whether s is a Date, Time or Timestamp.
func IsTemporal(s *connect.Schema) bool {
	return s.Name == connect.DateName || s.Name == connect.TimeName || s.Name == connect.TimestampName
}

// ParseNumber converts text to an integer, float or decimal. It never drops digits of an integer
// or a decimal.
func ParseNumber(s *connect.Schema, text string) (any, error) {
	wrong := func() error { return fmt.Errorf("%.40q is not a valid %s", text, strings.ToLower(s.Type.String())) }
	switch s.Type {
	case connect.TypeFloat32:
		if f, err := strconv.ParseFloat(text, 32); err == nil {
			return float32(f), nil
		}
		return nil, wrong()
	case connect.TypeFloat64:
		if f, err := strconv.ParseFloat(text, 64); err == nil {
			return f, nil
		}
		return nil, wrong()
	case connect.TypeBytes:
		scale, _ := strconv.Atoi(s.Parameter("scale")) // checked with the config
		if d, ok := parseDecimal(text, scale); ok {
			return d, nil
		}
		return nil, fmt.Errorf("%.40q is not a decimal with at most %d digits after the decimal mark", text, scale)
	}
	bits := 8 << (s.Type - connect.TypeInt8)
	n, err := strconv.ParseInt(text, 10, bits)
	if err != nil {
		if d, ok := parseDecimal(text, 0); ok { // spreadsheets and data frames write 7 as 7.0
			n, err = strconv.ParseInt(d.String(), 10, bits)
		}
	}
	if err != nil {
		return nil, wrong()
	}
	return convert.Integer(s.Type, n), nil
}

// ParseBoolean takes the usual spellings. Java reads all but "true" as false, which is right for some of them.
func ParseBoolean(text string) (any, error) {
	switch strings.ToLower(text) {
	case "true", "t", "yes", "y", "1":
		return true, nil
	case "false", "f", "no", "n", "0":
		return false, nil
	}
	return nil, fmt.Errorf("%.40q is not a valid boolean", text)
}

func parseDecimal(text string, scale int) (_ connect.Decimal, exact bool) {
	const maxDigits = 1000
	if len(text) > maxDigits {
		return connect.Decimal{}, false
	}
	d, err := connect.ParseDecimal(text)
	if err != nil || max(d.Scale, -d.Scale) > maxDigits {
		return d, false
	}
	return d.Rescale(scale)
}

// Times parses dates, times and timestamps. It adds ISO 8601 to the formats, and rejects what Java's lenient parser
// accepts: month 13 or trailing text.
type Times struct {
	formats  []dateFormat
	zone     *time.Location
	truncate bool
}

type dateFormat struct {
	*java.DateFormat
	local *java.DateFormat // the part before the time zone; nil if the pattern has none
}

// NewTimes reads the properties of TimeDef. Its error is a connect.Problem.
func NewTimes(c connect.Config) (t Times, err error) {
	if t.zone, err = time.LoadLocation(c.String("parser.timestamp.timezone")); err != nil {
		return t, invalid("parser.timestamp.timezone", "%v: use a name such as UTC or Europe/Paris", err)
	}
	t.truncate = c.Bool(truncateProperty)
	for _, pattern := range c.List("parser.timestamp.date.formats") {
		var f dateFormat
		if f.DateFormat, err = java.NewDateFormat(pattern); err != nil {
			return t, invalid("parser.timestamp.date.formats", "%v", err)
		}
		for i, quoted := 0, false; i < len(pattern) && f.local == nil; i++ {
			if quoted = quoted != (pattern[i] == '\''); !quoted && strings.Contains("zZX", pattern[i:i+1]) {
				before := pattern[:i]
				if strings.ContainsAny(pattern[i:], "yY") { // without its year, a date cannot be checked
					before = ""
				}
				f.local, _ = java.NewDateFormat(before) // the whole pattern is valid
			}
		}
		t.formats = append(t.formats, f)
	}
	return t, nil
}

// Parse converts text to a value of s, which is a Date, Time or Timestamp.
func (t Times) Parse(s *connect.Schema, text string) (any, error) {
	at, ok := t.instant(s, text)
	if !ok {
		return nil, fmt.Errorf("%.40q is not a valid %s (see parser.timestamp.date.formats)",
			text, strings.ToLower(s.Name[strings.LastIndexByte(s.Name, '.')+1:]))
	}
	if t.truncate {
		at = at.Truncate(time.Millisecond)
	}
	switch hour, minute, second := at.Clock(); {
	case s.Name == connect.TimeName:
		return exactvalue.Time(s, time.Date(1970, 1, 1, hour, minute, second, at.Nanosecond(), time.UTC)), nil
	case s.Name != connect.DateName:
		return exactvalue.Time(s, at), nil
	case !t.truncate && hour+minute+second+at.Nanosecond() > 0:
		return nil, fmt.Errorf("the date %.40q has a time of day; read it as a timestamp, or set %s=true",
			text, truncateProperty)
	}
	return time.Date(at.Year(), at.Month(), at.Day(), 0, 0, 0, 0, time.UTC), nil
}

// DetachTimes moves the exact values that Times.Parse has returned for a row into the record's header. A key cannot
// have one, because two keys with the same stand-in would replace each other.
func DetachTimes(r *connect.Record, row *connect.Struct) error {
	isExact := func(v any) bool {
		_, is := v.(exactvalue.Value)
		return is
	}
	if !slices.ContainsFunc(row.Values, isExact) {
		return nil
	}
	key, isStruct := r.Key.(*connect.Struct)
	if isExact(r.Key) || isStruct && slices.ContainsFunc(key.Values, isExact) {
		return fmt.Errorf("a time in the key has digits beyond milliseconds; read it as a string, or set %s=true",
			truncateProperty)
	}
	exactvalue.Detach(r)
	return nil
}

func (t Times) instant(s *connect.Schema, text string) (time.Time, bool) {
	for _, f := range t.formats {
		at, err := f.Parse(text, time.Now())
		at = at.UTC()
		switch {
		case err != nil, !f.exact(text):
		case f.local != nil:
			return at.In(t.zone), true
		default:
			return time.Date(at.Year(), at.Month(), at.Day(), at.Hour(), at.Minute(), at.Second(), at.Nanosecond(),
				t.zone), true
		}
	}
	layouts := []string{
		"2006-01-02T15:04:05Z07:00", "2006-01-02T15:04:05", time.DateOnly, "2006-01-02T15:04",
		"2006-01-02T15:04:05Z0700", "2006-01-02T15:04:05Z07",
	}
	if s.Name == connect.TimeName {
		layouts = []string{time.TimeOnly, "15:04"}
	}
	for _, layout := range layouts {
		if at, err := time.ParseInLocation(layout, strings.Replace(text, " ", "T", 1), t.zone); err == nil {
			return at, true
		}
	}
	return time.Time{}, false
}

// exact reports whether the lenient parser reads text as it is written: no field overflows into the
// next, and nothing, such as PM or a zone, follows the pattern's last number.
func (f dateFormat) exact(text string) bool {
	local := cmp.Or(f.local, f.DateFormat)
	at, err := local.Parse(text, time.Now())
	again := string(local.Append(nil, at.UTC()))
	got := numbers(text)
	want := numbers(again)
	if f.local != nil {
		return err == nil && slices.Equal(got[:min(len(got), len(want))], want)
	}
	endsInDigit := func(s string) bool { return strings.TrimRight(s, "0123456789") != s }
	return err == nil && slices.Equal(got, want) && endsInDigit(text) == endsInDigit(again)
}

// numbers returns the runs of digits in text, without leading zeros.
func numbers(text string) []string {
	runs := strings.FieldsFunc(text, func(r rune) bool { return r < '0' || r > '9' })
	for i := range runs {
		runs[i] = strings.TrimLeft(runs[i], "0")
	}
	return runs
}
