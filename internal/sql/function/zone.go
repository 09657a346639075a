package function

import (
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/value"
)

// ZonedPrefix starts the name of a function's variant for a session whose zone is not UTC. The variant takes the zone
// as a further argument, and a timestamp for an instant. Queries cannot call it; the planner selects it.
const ZonedPrefix = "zoned "

// ZonedCast takes a value, the names of its type and of the result's, and the zone. The first name may be empty.
const ZonedCast = ZonedPrefix + "cast"

// zonedImplementation computes a function from the arguments before the zone.
type zonedImplementation func(args []value.Value, zone *time.Location) (value.Value, error)

// inZone returns the New of a function whose last argument names a zone.
func inZone(run zonedImplementation) func() Implementation {
	return inZoneWithState(func() zonedImplementation { return run })
}

func inZoneWithState(create func() zonedImplementation) func() Implementation {
	return func() Implementation {
		load := cached(value.LoadZone)
		run := create()
		return func(a []value.Value) (value.Value, error) {
			last := len(a) - 1
			zone, err := load(a[last].S)
			if err != nil {
				return invalid("unknown time zone %.40q", a[last].S)
			}
			return run(a[:last], zone)
		}
	}
}

// inUTC returns the New of the plain form of a function that has a zoned variant.
func inUTC(create func() zonedImplementation) func() Implementation {
	return func() Implementation {
		run := create()
		return func(a []value.Value) (value.Value, error) { return run(a, time.UTC) }
	}
}

func zoneFunctions() []Signature {
	const day = "TIMESTAMPTZ '2026-10-24 12:00Z'"
	clock := params{Integer, Integer, Integer, Integer, Integer, Number}
	variant := func(name string, arguments int, create func() Implementation) Signature {
		return Signature{
			Name: ZonedPrefix + name, Params: slices.Repeat(params{Any}, arguments+1), Returns: likeFirst, New: create,
		}
	}
	moving := func(name string, op byte) Signature {
		return Signature{Name: name, Params: params{Moment, Interval, Setting}, Returns: "timestamptz", New: adding(op)}
	}
	add := moving("date_add", '+')
	add.Doc = "Adds an interval on the calendar of a time zone; also `date_subtract`"
	add.Example = "date_add(" + day + ", '1 day', 'Europe/Oslo')"
	add.Result = "2026-10-25T13:00:00.000Z"
	return []Signature{
		add,
		moving("date_subtract", '-'),
		{
			Name: "make_timestamptz", Params: slices.Concat(clock, params{Setting}), Returns: "timestamptz",
			New:     newMakeTimestamptz,
			Doc:     "The instant of a time in a zone, by default in the session's",
			Example: "make_timestamptz(2026, 11, 1, 8, 15, 0, 'Europe/Oslo')", Result: "2026-11-01T07:15:00.000Z",
		},
		{Name: "make_timestamptz", Params: clock, Returns: "timestamptz", Run: makeTimestamp},
		{
			Name: ZonedPrefix + "make_timestamptz", Params: slices.Concat(clock, params{Any}), Returns: "timestamptz",
			New: inZone(makeTimestamptz),
		},
		{
			Name: ZonedPrefix + "to_timestamp", Params: params{Text, Setting, Any}, Returns: "timestamptz",
			New: inZoneWithState(newTimestampReader),
		},
		variant("cast", 3, inZoneWithState(newZonedCast)),
		variant("+", 2, adding('+')),
		variant("-", 2, adding('-')),
		variant("date_trunc", 2, inZone(truncateAny)),
		variant("extract", 2, inZone(fieldInZone(extract))),
		variant("date_part", 2, inZone(fieldInZone(datePart))),
		variant("to_char", 2, inZoneWithState(newZonedToChar)),
		variant("age", 2, inZone(ageInZone)),
	}
}

func adding(op byte) func() Implementation {
	return inZone(func(a []value.Value, zone *time.Location) (value.Value, error) {
		return value.ArithmeticInZone(op, a[0], a[1], zone)
	})
}

func newZonedCast() zonedImplementation {
	parseFrom := cached(value.ParseType)
	parseTo := cached(value.ParseType)
	return func(a []value.Value, zone *time.Location) (value.Value, error) {
		from, _ := parseFrom(a[1].S) // no name gives the unknown type
		to, err := parseTo(a[2].S)
		if err != nil {
			return value.Value{}, err
		}
		return value.CastInZone(a[0], from, to, zone)
	}
}

// instant returns a value of unknown type as a timestamptz if it means one.
func instant(v value.Value, zone *time.Location) (value.Value, error) {
	return value.Instant(v, value.Type{}, zone)
}

// newMakeTimestamptz reads an offset as a timestamp's text does, where +02 is east, and not as AT TIME ZONE does.
func newMakeTimestamptz() Implementation {
	inNamedZone := inZone(makeTimestamptz)()
	return func(a []value.Value) (value.Value, error) {
		last := len(a) - 1
		if a[last].S == "" || isASCIILetter(a[last].S[0]) {
			return inNamedZone(a)
		}
		wall, err := makeTimestamp(a[:last])
		if err != nil {
			return value.Value{}, err
		}
		text := string(value.AppendTimestamp(nil, wall, nil)) + " " + a[last].S
		v, ok := value.Cast(value.String(text), value.Timestamp)
		if !ok || isDigit(a[last].S[0]) {
			return invalid("invalid offset %.20q: expected one such as '+02:00'", a[last].S)
		}
		return v, nil
	}
}

func makeTimestamptz(a []value.Value, zone *time.Location) (value.Value, error) {
	wall, err := makeTimestamp(a)
	if err != nil {
		return value.Value{}, err
	}
	return timestamp(value.FromZone(wall, zone))
}

func truncateAny(a []value.Value, zone *time.Location) (_ value.Value, err error) {
	if a[0].Kind != value.Text {
		return value.Value{}, value.ErrKind
	}
	if a[1], err = instant(a[1], zone); err != nil {
		return value.Value{}, err
	}
	switch a[1].Kind {
	case value.Timestamp:
		return dateTruncInZone(a, zone)
	case value.Interval:
		return intervalTrunc(a)
	}
	return value.Value{}, value.ErrKind
}

func dateTruncInZone(a []value.Value, zone *time.Location) (value.Value, error) {
	wall := value.ToZone(a[1], zone)
	start, err := dateTrunc([]value.Value{a[0], wall})
	if err != nil {
		return value.Value{}, err
	}
	// A short unit keeps the offset, which matters in the hour that the clocks show twice.
	if micros := fixedUnit(unitName(a[0].S)); 0 < micros && micros < microsPerDay {
		return timestamp(value.TimeMicros(a[1].Micros() - (wall.Micros() - start.Micros())))
	}
	return timestamp(value.FromZone(start, zone))
}

// offsetField returns the part of an offset, in seconds east of Greenwich, that a field of extract names.
func offsetField(unit string, east int) (n int, ok bool) {
	switch unit {
	case "timezone":
		return east, true
	case "timezone_hour":
		return east / 3600, true
	case "timezone_minute":
		return east / 60 % 60, true
	}
	return 0, false
}

// fieldInZone returns the zoned variant of extract or date_part.
func fieldInZone(plain Implementation) zonedImplementation {
	return func(a []value.Value, zone *time.Location) (value.Value, error) {
		v, err := instant(a[1], zone)
		if a[1].Kind == value.Date { // its fields are the same in every zone
			v = value.Time(a[1].N)
			zone = time.UTC
		}
		hasFields := v.Kind == value.Timestamp || v.Kind == value.Interval || v.Kind == value.TimeOfDay
		switch {
		case err != nil:
			return value.Value{}, err
		case a[0].Kind != value.Text, !hasFields:
			return value.Value{}, value.ErrKind
		case v.Kind != value.Timestamp, unitName(a[0].S) == "epoch":
			return plain([]value.Value{a[0], v})
		case !strings.HasPrefix(unitName(a[0].S), "timezone"):
			return plain([]value.Value{a[0], value.ToZone(v, zone)})
		}
		_, east := v.Time().In(zone).Zone()
		n, known := offsetField(unitName(a[0].S), east)
		if !known {
			return plain([]value.Value{a[0], v})
		}
		// As the days of an interval, the number gets the type of the function's other results.
		days, _ := value.MakeInterval(0, int64(n), 0)
		return plain([]value.Value{value.String("day"), days})
	}
}

func ageInZone(a []value.Value, zone *time.Location) (_ value.Value, err error) {
	for i := range a {
		if a[i], err = instant(a[i], zone); err != nil {
			return value.Value{}, err
		}
		if a[i].Kind != value.Timestamp {
			return value.Value{}, value.ErrKind
		}
	}
	isNegative := a[0].Micros() < a[1].Micros() // by the instants, not by what the clocks show
	return ageOf(value.ToZone(a[0], zone).Time(), value.ToZone(a[1], zone).Time(), isNegative)
}

// ShowsZone reports whether a field of extract or a format of to_char asks for the zone itself.
func ShowsZone(setting string) bool {
	setting = strings.ToUpper(setting)
	return strings.Contains(setting, "TIMEZONE") || strings.Contains(setting, "TZ") || strings.Contains(setting, "OF")
}
