package sql

import (
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/pgvalue"
)

// This file evaluates casts and conversions between time zones. A stored plan has no types, so x::date is an operation
// with two arguments: x, and the constant text "date". Each compiled expression gets its own conversion function, which
// parses that name at the first row and keeps the result.

// The operations that convert between types. Their names are part of stored plans.
const (
	opCast      = "cast"       // of a value to the type that a constant names
	opZonedText = "zoned text" // of a timestamptz, which has an offset
	opArrayText = "array text" // of an array of the type that a constant names
	opLocalTime = "local time" // of text, ignoring any offset
	opToZone    = "to zone"    // of a zone and an instant
	opFromZone  = "from zone"  // of a zone and a local time
)

// conversion computes an operation from its first and last arguments, which are not NULL. For an operation with one
// argument, both are that argument.
type conversion func(first, last value.Value) (value.Value, error)

// conversionOf returns a new instance of an operation that converts between types, or nil.
func conversionOf(op string) conversion {
	switch op {
	case opCast:
		return newCast()
	case opZonedText:
		return func(v, _ value.Value) (value.Value, error) {
			if v.Kind == value.Timestamp {
				return value.String(string(value.AppendTimestamp(nil, v, time.UTC))), nil
			}
			text, err := value.CastTo(v, value.TypeText())
			return value.String(text.S + "+00"), err
		}
	case opArrayText:
		return newArrayText()
	case opLocalTime:
		return func(v, _ value.Value) (value.Value, error) { return value.ParseLocalTime(v.S) }
	case opEnumPosition:
		return newEnumPosition()
	case opEnumLabel:
		return newEnumLabel()
	case opPadded:
		return pad
	case opCollationKey, opCollationFold, opKeyAndText:
		return newCollated(op)
	case opTextAfterKey:
		return textAfterKey
	case opToZone:
		return newZoneShift(value.ToZone)
	case opFromZone:
		return newZoneShift(value.FromZone)
	}
	for kind := value.Text; kind <= value.Interval; kind++ { // the casts in plans of version 1
		if op == "::"+kind.String() {
			return func(v, _ value.Value) (value.Value, error) {
				if cast, ok := value.CastV1(v, kind); ok {
					return cast, nil
				}
				return value.Value{}, errCast
			}
		}
	}
	return nil
}

func (c compiler) conversion(e *expr, convert conversion) eval {
	args := c.all(e.args)
	unchanged := unchangedKind(e)
	previous := c.shared.lastCallOf(e)
	return func(row value.Row) value.Value {
		first := args[0](row)
		if first.Kind == unchanged {
			return first
		}
		last := first
		if len(args) > 1 {
			last = args[1](row)
		}
		if first.IsNull() || last.IsNull() {
			return value.Value{}
		}
		remembers := len(first.S) >= leastRemembered
		if remembers && previous.repeats(first, last) {
			return c.problems.limitBuilt(e, previous.result)
		}
		v, err := convert(first, last)
		switch {
		case err == nil:
			if remembers {
				previous.succeed(v)
			}
			return c.problems.limitBuilt(e, v)
		case errors.Is(err, errLabel):
			// A label that the enum lacks has no place in its order, so the query ends even if other errors give NULL.
			c.problems.fail(fmt.Errorf("%w: %s; %s", err, first.Describe(), labelAdvice))
		case e.op == opToZone, e.op == opFromZone:
			// Either the zone or the time may be at fault, so the message shows both.
			return c.problems.report(e, err, becomesNull, first, last)
		}
		return c.problems.report(e, err, becomesNull, first)
	}
}

// unchangedKind returns the kind of the values that a conversion returns as they are. Most values in the records of a
// declared table have their column's type already. The kind of NULL is right for every conversion.
func unchangedKind(e *expr) value.Kind {
	if e.op != opCast {
		return value.Null
	}
	switch to, _ := value.ParseType(e.args[1].val.S); to {
	case value.TypeBigint(), value.TypeText(), value.TypeBoolean():
		return to.Kind
	}
	return value.Null
}

// newCast parses the type once, because it is constant.
func newCast() conversion {
	var to value.Type
	return func(v, name value.Value) (_ value.Value, err error) {
		if !to.Known() {
			if to, err = value.ParseType(name.S); err != nil {
				return value.Value{}, errCast
			}
		}
		return value.CastTo(v, to)
	}
}

// newArrayText returns the text that a client of the PostgreSQL protocol gets.
func newArrayText() conversion {
	var t pgvalue.Type
	return func(array, name value.Value) (value.Value, error) {
		if !t.Known() {
			t = pgvalue.TypeOf(namedType(name.S))
		}
		text, err := pgvalue.Append(nil, array, t, pgvalue.Text)
		if err != nil {
			return value.Value{}, errCast
		}
		return value.String(string(text)), nil
	}
}

// errZone is the same for all unknown zones, so that they are counted as one problem.
var errZone = sqlstate.Errorf(sqlstate.InvalidParameterValue, "unknown time zone")

// newZoneShift keeps the zones that it has loaded, because a column may name a different one in each row.
func newZoneShift(shift func(value.Value, *time.Location) value.Value) conversion {
	const maxZones = 1024
	zones := map[value.Value]*time.Location{} // nil for an unknown zone
	return func(name, when value.Value) (value.Value, error) {
		zone, loaded := zones[name]
		if !loaded {
			if len(zones) == maxZones {
				clear(zones)
			}
			// The name may point into a record, which the map must not keep alive.
			name = name.Clone()
			zone, _ = zoneOf(name)
			zones[name] = zone
		}
		if zone == nil {
			return value.Value{}, errZone
		}
		when, ok := value.Cast(when, value.Timestamp)
		if !ok {
			return value.Value{}, errKind
		}
		if when = shift(when, zone); !value.ValidTime(when.N) {
			return value.Value{}, value.ErrTimeOverflow
		}
		return when, nil
	}
}

// zoneOf returns the zone that text names, or that is an interval east of Greenwich.
func zoneOf(v value.Value) (*time.Location, error) {
	if v.Kind == value.Text {
		return value.LoadZone(v.S)
	}
	if ms, ok := v.FixedMillis(); ok && -value.Day < ms && ms < value.Day {
		return time.FixedZone("", int(ms/value.Second)), nil
	}
	return nil, sqlstate.Errorf(sqlstate.InvalidParameterValue,
		"invalid time zone %s: expected a name, or an interval of less than a day", v.Describe())
}

// dropWrittenDigits gives the doubles in decoded rows the form that plans of version 1 store. A double from JSON
// otherwise keeps its written digits, and its retraction would not match the stored row.
func dropWrittenDigits(batch []Change) {
	for _, c := range batch {
		for i, v := range c.Value {
			c.Value[i] = value.DoubleV1(v)
		}
	}
}
