package opensearch

import (
	"strings"
	"time"

	"ottla.dev/ottla/connect"
)

// Change events have a time as days, milliseconds, microseconds or text, and a migration can change which. A field of
// an index keeps its type and should keep its meaning, so the rows of envelopes get one form for all.

const debeziumTime = "io.debezium.time."

func isCapturedTime(s *connect.Schema) bool {
	name, isDebeziums := strings.CutPrefix(s.Name, debeziumTime)
	return isDebeziums && (strings.HasSuffix(name, "Timestamp") || name == "Date")
}

// timeText returns a value for which isCapturedTime is true in the form of RFC 3339. A local time counts as UTC.
func timeText(s *connect.Schema, v any) any {
	var count int64
	switch v := v.(type) {
	case int32:
		count = int64(v)
	case int64:
		count = v
	default: // null, or text already
		return v
	}
	t := time.UnixMilli(count)
	layout := time.RFC3339Nano
	switch strings.TrimPrefix(s.Name, debeziumTime) {
	case "Date":
		t = time.Unix(0, 0).UTC().AddDate(0, 0, int(count))
		layout = time.DateOnly
	case "MicroTimestamp":
		t = time.UnixMicro(count)
	case "NanoTimestamp":
		t = time.Unix(0, count)
	}
	const lastYear = 9999
	if t = t.UTC(); t.Year() < 0 || t.Year() > lastYear { // such as infinity; the index stores it, but not as a date
		return v
	}
	return t.Format(layout)
}
