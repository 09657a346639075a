package value

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
)

// SessionZone is the time zone in which a session reads, shows and computes values of type timestamptz. The zero
// value is UTC.
type SessionZone struct {
	name     string
	planName string
	location *time.Location
}

// Name returns what SHOW TimeZone says, from which ParseSessionZone returns the same zone.
func (z SessionZone) Name() string { return cmp.Or(z.name, "UTC") }

// PlanName returns the name from which LoadZone returns the zone.
func (z SessionZone) PlanName() string { return cmp.Or(z.planName, "UTC") }

// Location returns the rules of the zone.
func (z SessionZone) Location() *time.Location { return cmp.Or(z.location, time.UTC) }

// IsUTC reports whether instants and local times are the same in the zone.
func (z SessionZone) IsUTC() bool { return z.location == nil }

// maxOffset is the largest distance from Greenwich that PostgreSQL allows, in seconds.
const maxOffset = 16*3600 - 1

// ParseSessionZone reads the value of SET TIME ZONE. As in PostgreSQL, a number or "interval" and an interval are east
// of Greenwich, while any other offset, such as +02:00 or UTC+2, is west of it.
func ParseSessionZone(text string) (SessionZone, error) {
	if east, isOffset := offsetEast(text); isOffset {
		if math.Abs(east) > maxOffset {
			return SessionZone{}, sqlstate.Errorf(sqlstate.InvalidParameterValue, "the offset must be below 16 hours")
		}
		return ParseSessionZone(posixName(int(east)))
	}
	upper := strings.ToUpper(text)
	switch strings.TrimPrefix(upper, "ETC/") {
	case "UTC", "GMT", "UCT", "UNIVERSAL", "ZULU", "Z", "UTC0", "GMT0", "GMT+00:00", "GMT-00:00", "+00:00", "<+00>-00":
		return SessionZone{}, nil
	}

	// In AT TIME ZONE these four are abbreviations with a fixed offset, but as a session's zone they have summer time.
	city, hasSummerTime := map[string]string{
		"CET": "Europe/Brussels", "MET": "Europe/Brussels", "EET": "Europe/Athens", "WET": "Europe/Lisbon",
	}[upper]
	if hasSummerTime {
		return SessionZone{name: upper, planName: city, location: namedZone(city)}, nil
	}
	if _, isAbbreviation := abbreviatedZone(upper); isAbbreviation && namedZone(upper) == nil {
		return SessionZone{}, sqlstate.Errorf(sqlstate.InvalidParameterValue,
			"an abbreviation does not say when summer time applies: expected a name such as 'America/Los_Angeles'")
	}
	location, err := LoadZone(text)
	if err != nil {
		return SessionZone{}, err
	}
	return SessionZone{name: location.String(), planName: location.String(), location: location}, nil
}

// offsetEast returns the seconds of a zone that is written as hours or as an interval.
func offsetEast(text string) (seconds float64, ok bool) {
	if written, isInterval := strings.CutPrefix(strings.ToLower(text), "interval "); isInterval {
		v, err := parseInterval(strings.Trim(written, "' "))
		ms, isFixed := v.FixedMillis()
		return float64(ms) / Second, err == nil && isFixed
	}
	hours, err := strconv.ParseFloat(text, 64)
	return hours * 3600, err == nil && !math.IsNaN(hours)
}

// posixName returns PostgreSQL's name for a fixed offset, such as <-08>+08.
func posixName(east int) string {
	offset := string(AppendOffset(nil, east))
	inverse := "-"
	if east < 0 {
		inverse = "+"
	}
	return fmt.Sprintf("<%s>%s%s", offset, inverse, offset[1:])
}

// AppendOffset appends seconds east of Greenwich as PostgreSQL does: +02, -03:30 or -04:56:02.
func AppendOffset(dst []byte, east int) []byte {
	sign := byte('+')
	if east < 0 {
		sign = '-'
		east = -east
	}
	dst = fmt.Appendf(append(dst, sign), "%02d", east/3600)
	if east%3600 != 0 {
		dst = fmt.Appendf(dst, ":%02d", east/60%60)
	}
	if east%60 != 0 {
		dst = fmt.Appendf(dst, ":%02d", east%60)
	}
	return dst
}

// AppendTimestamp appends PostgreSQL's text of a timestamp: of a timestamptz in a zone or, if that is nil, of a
// timestamp without time zone.
func AppendTimestamp(dst []byte, v Value, zone *time.Location) []byte {
	t := v.Time().In(cmp.Or(zone, time.UTC))
	// The first hours of the year 1 are in the year 1 BC further west, and to_timestamp gives that year to a time alone.
	isBC := t.Year() < 1
	if isBC {
		dst = t.AppendFormat(append(dst, "0001"...), "-01-02")
	} else {
		dst = appendDate(dst, t)
	}
	dst = appendWallClock(append(dst, ' '), t)
	if micros := int64(t.Nanosecond()) / int64(time.Microsecond); micros != 0 {
		dst = bytes.TrimRight(appendDigits(append(dst, '.'), micros, maxSecondDigits), "0")
	}
	if zone == time.UTC {
		dst = append(dst, "+00"...)
	} else if zone != nil {
		_, east := t.Zone()
		dst = AppendOffset(dst, east)
	}
	if isBC {
		dst = append(dst, " BC"...)
	}
	return dst
}

// isLocal reports whether the values of a type are what clocks and calendars show, and not instants.
func (t Type) isLocal() bool {
	return t.Kind == Date || t.Kind == TimeOfDay || t.Kind == Timestamp && !t.IsZoned()
}

// CastNeedsZone reports whether the result of a cast depends on the session's zone. A value of unknown type may be
// text or an instant.
func CastNeedsZone(from, to Type) bool {
	if from.Kind == Array {
		from = from.Element()
	}
	if to.Kind == Array {
		to = to.Element()
	}
	if to.IsZoned() {
		return !from.IsZoned() && !from.IsNumber()
	}
	if to.Kind == Text {
		return from.IsZoned() || !from.Known()
	}
	return to.isLocal() && (from.IsZoned() || from.IsNumber() || from.Kind == Null)
}

// CastInZone is CastTo in a session's zone, for a value of the type from, which may be unknown.
func CastInZone(v Value, from, to Type, zone *time.Location) (Value, error) {
	if zone == time.UTC || !CastNeedsZone(from, to) {
		return CastTo(v, to)
	}
	if v.Kind == Text && to.Kind == Array {
		texts, err := CastTo(v, ArrayOf(TypeText()))
		if err != nil {
			return Value{}, err
		}
		return CastInZone(texts, ArrayOf(TypeText()), to, zone)
	}
	v, err := shiftForCast(v, from, to, zone)
	if err != nil {
		return Value{}, err
	}
	return CastTo(v, to)
}

// shiftForCast returns the value whose cast in UTC gives the result of a cast in a zone.
func shiftForCast(v Value, from, to Type, zone *time.Location) (Value, error) {
	switch {
	case v.Kind == Array && (to.Kind == Array || from.Kind == Array):
		return shiftElements(v, from, to, zone)
	case to.IsZoned():
		return Instant(v, from, zone)
	case to.Kind == Text && v.Kind == Timestamp:
		return String(string(AppendTimestamp(nil, v, zone))), nil
	case to.Kind == Text:
		return v, nil
	case v.Kind == Text && to.Kind != Timestamp, v.Kind == Date: // these have their day and their time already
		return v, nil
	case v.Kind == Text && !namesZone(v.S): // it stays as written, even if the clocks skip that time
		return v, nil
	}
	v, err := Instant(v, from, zone)
	if err != nil || v.Kind != Timestamp {
		return v, err
	}
	return validTime(ToZone(v, zone))
}

func namesZone(text string) bool {
	_, _, zone, _ := parseWallTime(trimSpace(text))
	return zone != nil
}

func shiftElements(array Value, from, to Type, zone *time.Location) (Value, error) {
	if from.Kind == Array {
		from = from.Element()
	}
	if to.Kind == Array {
		to = to.Element()
	}
	var elements []Value
	for it := array.Items(); it.Next(); {
		element, err := shiftForCast(it.Value(), from, to, zone)
		if err != nil {
			return Value{}, err
		}
		elements = append(elements, element)
	}
	return ArrayFrom(elements), nil
}

// Instant returns the timestamptz that a value of a type means in a zone, or the value itself if it means none. A
// timestamp of unknown type is an instant already.
func Instant(v Value, of Type, zone *time.Location) (Value, error) {
	switch {
	case v.Kind == Text:
		t, err := parseTimeIn(trimSpace(v.S), zone)
		if err != nil {
			return Value{}, err
		}
		return validTime(nearestMicro(t))
	case v.Kind == Date, v.Kind == Timestamp && of.isLocal():
		return validTime(FromZone(v, zone))
	case v.IsNumber():
		return castNumber(v, Timestamp)
	}
	return v, nil
}

// ArithmeticInZone is Arithmetic for + and - in a session's zone, where a timestamp is an instant. The months and days
// of an interval move it on the zone's calendar, so a day can have 23 or 25 hours.
func ArithmeticInZone(op byte, a, b Value, zone *time.Location) (_ Value, err error) {
	if op == '+' && a.Kind == Interval {
		a, b = b, a
	}
	if a.Kind != Timestamp || b.Kind != Interval {
		return Arithmetic(op, a, b)
	}
	if op == '-' {
		if b, err = Negate(b); err != nil {
			return Value{}, err
		}
	}
	months, days, micros := b.Parts()
	// A step that is 0 must be left out: in the hour that the clocks show twice, it would move to the second one.
	if months != 0 {
		a = FromZone(addMonths(ToZone(a, zone), months), zone)
	}
	if days != 0 {
		a = FromZone(TimeMicros(ToZone(a, zone).Micros()+days*microsPerDay), zone)
	}
	return validTime(TimeMicros(a.Micros() + micros))
}

// LowestInZone returns the earliest time that the clocks of a zone show from an instant on. That is their time at the
// instant, unless they are about to be set back.
func LowestInZone(instant Value, zone *time.Location) Value {
	lowest := ToZone(instant, zone)
	if _, change := instant.Time().In(zone).ZoneBounds(); !change.IsZero() {
		return TimeMicros(min(lowest.Micros(), ToZone(FromTime(change), zone).Micros()))
	}
	return lowest
}
