package mysql

import (
	"fmt"
	"strconv"
	"time"

	"ottla.dev/ottla/connect/exactvalue"
)

// Debezium's types cannot hold the dates 0000-00-00 and 2023-02-30, or a BIGINT UNSIGNED from 2^63 on. This file gives
// such a value a stand-in, and MySQL's text as its exact value. The text is built from the parsed value, so that it is
// the same in snapshots and in the stream.

// carries reports whether a value may become a stand-in that other values have too. In a key, different rows would
// then replace each other.
func (f *field) carries() bool { return f.carriesExact && !f.inKey }

func wrappedInteger(n int64) exactvalue.Value {
	return exactvalue.Value{StandIn: n, Text: strconv.FormatUint(uint64(n), 10)}
}

// exactDate returns a DATE, DATETIME or TIMESTAMP that the field cannot hold.
func (f *field) exactDate(c civil) exactvalue.Value {
	text := fmt.Sprintf("%04d-%02d-%02d", c.year, c.month, c.day)
	if f.kind != kindDate {
		text += fmt.Sprintf(" %02d:%02d:%02d%s", c.hour, c.minute, c.second, fraction(int64(c.micros)))
	}
	standIn, _ := f.existingDate(civil{}) // the replacement of a zero date is always valid
	return exactvalue.Value{StandIn: standIn, Text: text}
}

// exactDuration returns a TIME that is not a time of day, for a field that needs one.
func (f *field) exactDuration(micros int64) exactvalue.Value {
	var v exactvalue.Value
	if !f.schema.Optional {
		v.StandIn, _ = f.duration(0) // midnight is valid in every mode
	}
	if micros < 0 {
		v.Text = "-"
		micros = -micros
	}
	d := time.Duration(micros) * time.Microsecond
	v.Text += fmt.Sprintf("%02d:%02d:%02d%s", int64(d/time.Hour), int64(d%time.Hour/time.Minute),
		int64(d%time.Minute/time.Second), fraction((d % time.Second).Microseconds()))
	return v
}

func fraction(micros int64) string {
	if micros == 0 {
		return ""
	}
	return fmt.Sprintf(".%06d", micros)
}
