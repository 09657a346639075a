package sql

import (
	"time"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/function"
)

// A window can count in local time, as in TUMBLE(sales, at AT TIME ZONE 'Asia/Tokyo', …). A watermark cannot. It is
// compared with the wall clock, where Tokyo's time would seem nine hours in the future, and it must not go back when a
// zone's clocks are set back. So the scan tracks its watermark on the instants, here at, and converts each watermark to
// local time for the steps above it.

// clockOf returns the function that gives the event time of a scan's row as an instant, and the sink that takes
// watermarks on these instants.
func clockOf(r *run, s *scan, out sink) (eval, sink) {
	local := s.time.find(isToLocalTime)
	if local == nil {
		return r.quietCompiler(s.layout).compile(s.time), out
	}
	// The window's time may be computed further from the local time, as by date_trunc. The same computation is applied
	// to the watermark, unless it needs other columns of a row.
	wall := new(column)
	onWall := s.time.replace(func(e *expr) *expr {
		if e == local {
			return ref(wall, e.span)
		}
		return nil
	})
	if !onWall.only(func(c *column) bool { return c == wall }) {
		onWall = ref(wall, s.time.span)
	}
	zoneName, instant := zoneAndInstant(local)
	// If the zone is not a constant, this fails and leaves zone nil.
	zone, _ := zoneOf(zoneName.val)
	converted := &localWatermarks{sink: out, zone: zone, time: r.quietCompiler([]*column{wall}).compile(onWall)}
	return r.quietCompiler(s.layout).compile(instant), converted
}

// isToLocalTime reports whether e converts an instant to what the clocks of a zone show.
func isToLocalTime(e *expr) bool {
	if e.op != function.ZonedCast {
		return e.op == opToZone
	}
	// The arguments of a zoned cast are the value, the names of its type and of the target type, and the zone.
	to, _ := value.ParseType(e.args[2].val.S)
	return isLocalTime(to)
}

// zoneAndInstant returns the operands of an expression for which isToLocalTime is true.
func zoneAndInstant(e *expr) (zone, instant *expr) {
	if e.op == opToZone {
		return e.args[0], e.args[1]
	}
	// The operand may be untyped, such as text, so the same cast with the target timestamptz gives its instant.
	toInstant := constant(value.String(value.TypeTimestamptz().String()), e.span)
	return e.args[3], e.with([]*expr{e.args[0], e.args[1], toInstant, e.args[3]})
}

// localWatermarks converts watermarks from instants to the time of a scan.
type localWatermarks struct {
	sink
	zone *time.Location // nil if each row names its own
	time eval           // of a row with only the local time
}

func (l *localWatermarks) Advance(watermark int64) error {
	if watermark == engine.Start || watermark == engine.End {
		return l.sink.Advance(watermark)
	}
	// Pass on the lowest local time that any later instant can have, so that a window stays open for an hour that
	// repeats. If each row names its own zone, subtract a day, which exceeds every offset.
	lowest := value.Time(watermark - value.Day)
	if l.zone != nil {
		lowest = value.LowestInZone(value.Time(watermark), l.zone)
	}
	if t, ok := value.Cast(l.time(value.Row{lowest}), value.Timestamp); ok {
		return l.sink.Advance(t.N)
	}
	// The expression has no time for this watermark. Skipping it only keeps windows open for longer.
	return nil
}
