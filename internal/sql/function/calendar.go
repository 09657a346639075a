package function

import (
	"math"
	"time"

	"ottla.dev/ottla/internal/data/value"
)

const errDateField = ArgumentError("date or time field out of range")

func calendarFunctions() []Signature {
	return []Signature{
		{
			Name: "make_date", Params: params{Integer, Integer, Integer}, Returns: "date", Run: makeDate,
			Doc: "The date of a year, month and day", Example: "make_date(2026, 11, 1)", Result: "2026-11-01",
		},
		{
			Name: "make_time", Params: params{Integer, Integer, Number}, Returns: "time", Run: makeTime,
			Doc: "The time of an hour, minute and second", Example: "make_time(8, 15, 1.5)", Result: "08:15:01.5",
		},
		{
			Name: "make_timestamp", Params: params{Integer, Integer, Integer, Integer, Integer, Number},
			Returns: "timestamp", Run: makeTimestamp,
			Doc: "Both", Example: "make_timestamp(2026, 11, 1, 8, 15, 0)", Result: "2026-11-01T08:15:00.000Z",
		},
		{
			Name: "make_interval", Params: params{Integer, Integer, Integer, Integer, Integer, Integer, Number},
			Optional: 7, Returns: "interval", Run: makeInterval,
			Doc:     "The interval of years, months, weeks, days, hours, minutes and seconds",
			Example: "make_interval(0, 1, 0, 2)", Result: "1 mon 2 days",
		},
		{
			Name: "age", Params: params{Moment, Moment}, Returns: "interval", Run: age,
			Doc:     "The difference in years, months, days and time",
			Example: "age(DATE '2026-11-01', DATE '2025-09-30')", Result: "1 year 1 mon 1 day",
		},
		{
			Name: "isfinite", Params: params{Moment}, Returns: "boolean", Run: isFinite,
			Doc: "True, because no time is infinite", Example: "isfinite(DATE '2026-11-01')", Result: "true",
		},
		{Name: "isfinite", Params: params{Interval}, Returns: "boolean", Run: isFinite},
		{
			Name: "justify_hours", Params: params{Interval}, Returns: "interval", Run: justify(true, false),
			Doc: "Turns 24 hours into a day", Example: "justify_hours('27 hours')", Result: "1 day 03:00:00",
		},
		{
			Name: "justify_days", Params: params{Interval}, Returns: "interval", Run: justify(false, true),
			Doc: "Turns 30 days into a month", Example: "justify_days('35 days')", Result: "1 mon 5 days",
		},
		{
			Name: "justify_interval", Params: params{Interval}, Returns: "interval", Run: justify(true, true),
			Doc: "Both", Example: "justify_interval('1 mon -1 hour')", Result: "29 days 23:00:00",
		},
	}
}

func isFinite([]value.Value) (value.Value, error) { return value.Bool(true), nil }

func makeDate(a []value.Value) (value.Value, error) {
	const lastYear = 9999
	t := time.Date(int(a[0].N), time.Month(a[1].N), int(a[2].N), 0, 0, 0, 0, time.UTC)
	if a[0].N < 1 || a[0].N > lastYear || int64(t.Month()) != a[1].N || int64(t.Day()) != a[2].N {
		return value.Value{}, errDateField
	}
	return value.DateFromDays(t.UnixMilli() / value.Day), nil
}

func makeTime(a []value.Value) (value.Value, error) {
	hour := a[0].N
	minute := a[1].N
	second := a[2].Float()
	micros := hour*microsPerHour + minute*microsPerMinute + int64(math.RoundToEven(second*microsPerSecond))
	if hour < 0 || hour > 24 || minute < 0 || minute > 59 || second < 0 || second > 60 || micros > microsPerDay {
		return value.Value{}, errDateField
	}
	return value.Clock(micros), nil
}

func makeTimestamp(a []value.Value) (value.Value, error) {
	date, err := makeDate(a[:3])
	if err != nil {
		return value.Value{}, err
	}
	clock, err := makeTime(a[3:])
	if err != nil {
		return value.Value{}, err
	}
	return timestamp(value.TimeMicros(date.Micros() + clock.Micros()))
}

func makeInterval(a []value.Value) (value.Value, error) {
	const limit = 1e9 // keeps the sums below within an int64
	var n [7]int64
	for i, v := range a {
		if math.Abs(v.Float()) > limit && i < len(n)-1 || math.Abs(v.Float()) > limit*value.Second {
			return value.Value{}, value.ErrTimeOverflow
		}
		n[i] = v.N
	}
	seconds := int64(math.RoundToEven(optional(a, len(n)-1, value.Int(0)).Float() * microsPerSecond))
	return value.MakeInterval(n[0]*monthsPerYear+n[1], n[2]*7+n[3], n[4]*microsPerHour+n[5]*microsPerMinute+seconds)
}

func age(a []value.Value) (value.Value, error) {
	return ageOf(a[0].Time(), a[1].Time(), a[0].Micros() < a[1].Micros())
}

// ageOf subtracts field by field. As in PostgreSQL, a borrowed month has the length of the earlier time's month.
func ageOf(end, start time.Time, isNegative bool) (value.Value, error) {
	sign := int64(1)
	if isNegative {
		end, start = start, end
		sign = -1
	}
	clock := func(t time.Time) int64 { return t.Sub(t.Truncate(24 * time.Hour)).Microseconds() }
	months := int64((end.Year()-start.Year())*monthsPerYear + int(end.Month()-start.Month()))
	days := int64(end.Day() - start.Day())
	micros := clock(end) - clock(start)
	if micros < 0 {
		micros += microsPerDay
		days--
	}
	if days < 0 {
		days += int64(time.Date(start.Year(), start.Month()+1, 0, 0, 0, 0, 0, time.UTC).Day())
		months--
	}
	return value.MakeInterval(sign*months, sign*days, sign*micros)
}

func justify(hours, wholeMonths bool) Implementation {
	return func(a []value.Value) (value.Value, error) {
		months, days, micros := a[0].Parts()
		if hours && wholeMonths {
			days += months * daysPerMonth
			months = 0
		}
		if hours {
			total := days*microsPerDay + micros
			days = total / microsPerDay
			micros = total % microsPerDay
		}
		if wholeMonths {
			total := months*daysPerMonth + days
			months = total / daysPerMonth
			days = total % daysPerMonth
		}
		return value.MakeInterval(months, days, micros)
	}
}
