package exactvalue

import (
	"time"

	"ottla.dev/ottla/connect"
)

// Time returns t as the value of a Time or Timestamp schema. Both have milliseconds, so the result is a [Value] if t has
// finer digits.
func Time(s *connect.Schema, t time.Time) any {
	t = t.UTC()
	standIn := t.Truncate(time.Millisecond)
	switch {
	case standIn.Equal(t):
		return t
	case s.Name == connect.TimeName:
		return Value{StandIn: standIn, Text: t.Format("15:04:05.999999999")}
	}
	return Value{StandIn: standIn, Text: t.Format("2006-01-02 15:04:05.999999999")}
}
