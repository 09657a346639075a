package timetext

import (
	"strings"
	"time"
)

// ISODuration parses a duration in the ISO 8601 form PnDTnHnMnS, which Kafka's tools take: PT30S, P1DT2H30M. Like
// Java, it rejects months and years, whose lengths vary.
func ISODuration(text string) (_ time.Duration, ok bool) {
	rest, hasPrefix := strings.CutPrefix(strings.ToLower(text), "p")
	days, clock, _ := strings.Cut(rest, "t")
	onlyDays := days == "" || strings.HasSuffix(days, "d")
	if !hasPrefix || !onlyDays || strings.Contains(clock, "d") {
		return 0, false
	}
	return unitDuration(days + clock)
}
