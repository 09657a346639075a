package sqlcmd

import (
	"fmt"
	"strings"
	"time"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/text/human"
)

// describeStatus returns the progress line of a query.
func describeStatus(s sql.Status, follow bool, elapsed time.Duration) string {
	parts := []string{human.Count(s.Records, "record", "records")}
	if s.Read < s.Total {
		parts = append(parts, fmt.Sprintf("%d%%", s.Read*100/s.Total))
	}
	if !follow || s.Read < s.Total {
		parts = append(parts, elapsed.Round(time.Second).String())
	}
	switch {
	case !s.Timed:
	case s.Watermark == engine.Start:
		parts = append(parts, "no watermark yet (waits for "+s.Holder+")")
	case s.Holder == "":
		parts = append(parts, "watermark "+human.Time(s.Watermark)+" (idle)")
	default:
		parts = append(parts, "watermark "+human.Time(s.Watermark)+" ("+s.Holder+")")
	}
	if s.Timed || s.Late > 0 {
		parts = append(parts, fmt.Sprintf("%d late", s.Late))
	}
	if s.OnDisk > 0 {
		parts = append(parts, output.Bytes(s.OnDisk).String()+" on disk")
	}
	return strings.Join(parts, ", ")
}
