package function

import (
	"cmp"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/value"
)

const (
	microsPerMilli  = 1000
	microsPerSecond = value.Second * microsPerMilli
	microsPerMinute = value.Minute * microsPerMilli
	microsPerHour   = value.Hour * microsPerMilli
	microsPerDay    = value.Day * microsPerMilli
	daysPerMonth    = 30 // where an interval must be converted
	monthsPerYear   = 12
	secondDigits    = 6
	milliDigits     = 3
)

func timeFunctions() []Signature {
	const sample = "TIMESTAMP '2026-11-01 10:37:05'"
	all := []Signature{
		{
			Name: "now", Returns: "timestamptz",
			Doc: "The current time; also `current_timestamp`", Example: "now() > " + sample + " - INTERVAL '99 years'",
			Result: "true",
		},
		{
			Name: "timezone", Params: params{Any, Moment}, Returns: otherZoning, Syntax: "timestamp AT TIME ZONE text",
			Doc:     "Converts between an instant and what the clocks of a zone show",
			Example: sample + " AT TIME ZONE 'Europe/Oslo'", Result: "2026-11-01T09:37:05.000Z",
		},
		{
			Name: "date_trunc", Params: params{Setting, Moment}, Returns: likeMoment, Run: dateTrunc,
			Doc:     "The start of a unit, from `microsecond` to `millennium`; also of an interval",
			Example: "date_trunc('hour', " + sample + ")", Result: "2026-11-01T10:00:00.000Z",
		},
		{Name: "date_trunc", Params: params{Setting, Interval}, Returns: "interval", Run: intervalTrunc},
		{
			Name: "date_trunc", Params: params{Setting, Moment, Setting}, Returns: "timestamptz",
			New:     inZone(dateTruncInZone),
			Doc:     "The same in a time zone",
			Example: "date_trunc('day', " + sample + ", 'Europe/Oslo')", Result: "2026-10-31T23:00:00.000Z",
		},
		{
			Name: "date_bin", Params: params{Interval, Moment, Moment}, Returns: likeMoment, Run: dateBin,
			Doc:     "The start of the bin of a length, counted from an origin",
			Example: "date_bin('15 minutes', " + sample + ", '2000-01-01')", Result: "2026-11-01T10:30:00.000Z",
		},
		{
			Name: "extract", Params: params{Setting, Moment}, Returns: "numeric", Run: extract,
			Syntax:  "extract(field FROM timestamp)",
			Doc:     "A field, such as `year`, `dow` or `epoch`; also of a time or interval",
			Example: "extract(minute FROM " + sample + ")", Result: "37",
		},
		{
			Name: "date_part", Params: params{Setting, Moment}, Returns: double, Run: datePart,
			Doc: "The same as a double", Example: "date_part('epoch', INTERVAL '1 minute')", Result: "60",
		},
	}
	for _, p := range []Param{Clock, Interval} {
		all = append(all,
			Signature{Name: "extract", Params: params{Setting, p}, Returns: "numeric", Run: extract},
			Signature{Name: "date_part", Params: params{Setting, p}, Returns: double, Run: datePart})
	}
	return all
}

// unitName returns a unit or field in lower case and in the singular.
func unitName(name string) string {
	switch name = strings.ToLower(name); name {
	case "ms", "s":
		return name
	case "us":
		return "microsecond"
	case "centuries":
		return "century"
	case "millennia":
		return "millennium"
	}
	return strings.TrimSuffix(name, "s")
}

// fixedUnit returns the microseconds of a unit of up to a week, or 0.
func fixedUnit(unit string) int64 {
	if unit == "microsecond" {
		return 1
	}
	return value.Unit(unit) * microsPerMilli
}

// calendarUnit returns the months of a unit, or 0.
func calendarUnit(unit string) int64 {
	switch unit {
	case "month", "mon":
		return 1
	case "quarter":
		return 3
	case "year":
		return monthsPerYear
	case "decade":
		return 10 * monthsPerYear
	case "century":
		return 100 * monthsPerYear
	case "millennium":
		return 1000 * monthsPerYear
	}
	return 0
}

const unknownUnit = "unknown unit %.20q: expected microsecond, millisecond, second, minute, hour, day, week, month, " +
	"quarter, year, decade, century or millennium"

func timestamp(v value.Value) (value.Value, error) {
	if !value.ValidTime(v.N) {
		return value.Value{}, value.ErrTimeOverflow
	}
	return v, nil
}

func dateTrunc(a []value.Value) (value.Value, error) {
	unit := unitName(a[0].S)
	if micros := fixedUnit(unit); micros > 0 {
		// Weeks are counted from January 1 of the year 1, which was a Monday.
		const yearOne = -719_162 * microsPerDay
		into := (a[1].Micros() - yearOne) % micros
		if into < 0 {
			into += micros
		}
		return value.TimeMicros(a[1].Micros() - into), nil
	}
	t := a[1].Time()
	months := int(calendarUnit(unit))
	if months == 0 {
		return invalid(unknownUnit, a[0].S)
	}
	firstYear := 1 // centuries start with the year 1, and decades with the year 0
	if unit == "decade" {
		firstYear = 0
	}
	elapsed := (t.Year()-firstYear)*monthsPerYear + int(t.Month()) - 1
	month := time.Month(elapsed - elapsed%months + 1)
	return timestamp(value.FromTime(time.Date(firstYear, month, 1, 0, 0, 0, 0, time.UTC)))
}

func intervalTrunc(a []value.Value) (value.Value, error) {
	unit := unitName(a[0].S)
	months, days, micros := a[1].Parts()
	switch size := fixedUnit(unit); {
	case calendarUnit(unit) > 0:
		return value.MakeInterval(months-months%calendarUnit(unit), 0, 0)
	case size == microsPerDay:
		return value.MakeInterval(months, days, 0)
	case 0 < size && size < microsPerDay:
		return value.MakeInterval(months, days, micros-micros%size)
	}
	return invalid("unknown unit %.20q for an interval", a[0].S)
}

func dateBin(a []value.Value) (value.Value, error) {
	size := a[0].Micros()
	if months, _, _ := a[0].Parts(); months != 0 || size <= 0 {
		return invalid("invalid length of a bin: expected a positive interval without months")
	}
	t := a[1].Micros()
	into := ((t-a[2].Micros())%size + size) % size // also before the origin
	return timestamp(value.TimeMicros(t - into))
}

func extract(a []value.Value) (value.Value, error) {
	unscaled, scale, err := field(a[0].S, a[1])
	return value.Decimal(unscaled, scale).WithPadding(false), err
}

func datePart(a []value.Value) (value.Value, error) {
	unscaled, scale, err := field(a[0].S, a[1])
	if scale == 0 {
		return value.Float(float64(unscaled)), err
	}
	return value.Float(exact.IntSum{High: unscaled >> 63, Low: unscaled}.Decimal(scale).Float()), err
}

// field returns a field of a timestamp, time or interval as the digits and the scale of a decimal.
func field(name string, v value.Value) (unscaled int64, scale int, err error) {
	var months, days int64
	clock := v.Micros()
	total := clock
	switch v.Kind {
	case value.Timestamp:
		clock = (clock%microsPerDay + microsPerDay) % microsPerDay
	case value.Interval:
		const extraPerYear = microsPerDay * 21 / 4 // a year has 365.25 days, not 12 times 30
		months, days, clock = v.Parts()
		total += months / monthsPerYear * extraPerYear
	}

	unit := unitName(name)
	switch unit {
	case "epoch":
		return total, secondDigits, nil
	case "hour":
		return clock / microsPerHour, 0, nil
	case "minute":
		return clock % microsPerHour / microsPerMinute, 0, nil
	case "second":
		return clock % microsPerMinute, secondDigits, nil
	case "millisecond": // includes the seconds, as in PostgreSQL
		return clock % microsPerMinute, milliDigits, nil
	case "microsecond":
		return clock % microsPerMinute, 0, nil
	}

	if _, isOffset := offsetField(unit, 0); isOffset { // only a timestamptz has one; see fieldInZone
		return 0, 0, value.ErrKind
	}
	n, known := dateField(unit, value.TimeMicros(v.Micros()).Time())
	switch {
	case !known:
		return 0, 0, argumentErrorf("unknown field %.20q: expected epoch, millennium, century, decade, year, isoyear, "+
			"quarter, month, week, day, doy, dow, isodow, hour, minute, second, millisecond, microsecond "+
			"or timezone", name)
	case v.Kind == value.Timestamp:
		return int64(n), 0, nil
	case v.Kind != value.Interval:
	case unit == "day":
		return days, 0, nil
	case unit == "month":
		return months % monthsPerYear, 0, nil
	case unit == "quarter":
		return months%monthsPerYear/3 + 1, 0, nil
	case calendarUnit(unit) > 0:
		return months / calendarUnit(unit), 0, nil
	}
	return 0, 0, value.ErrKind
}

func dateField(field string, t time.Time) (n int, ok bool) {
	switch field {
	case "millennium":
		n = (t.Year() + 999) / 1000
	case "century":
		n = (t.Year() + 99) / 100
	case "decade":
		n = t.Year() / 10
	case "year":
		n = cmp.Or(t.Year(), -1) // the year before 1 is 1 BC
	case "isoyear":
		n, _ = t.ISOWeek()
	case "quarter":
		n = (int(t.Month()) + 2) / 3
	case "month":
		n = int(t.Month())
	case "week":
		_, n = t.ISOWeek()
	case "day":
		n = t.Day()
	case "doy":
		n = t.YearDay()
	case "dow":
		n = int(t.Weekday())
	case "isodow":
		n = (int(t.Weekday())+6)%7 + 1 // Monday is 1, and Sunday 7
	default:
		return 0, false
	}
	return n, true
}
