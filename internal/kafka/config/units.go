package config

import (
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/text/timetext"
)

// WithoutUnit converts a value that a person has typed to the plain number that a broker expects: 7d for retention.ms
// becomes 604800000, and 10GB for retention.bytes becomes 10000000000. It returns any other value unchanged, for the
// property's own validation. That includes a negative duration, because a negative number often means "unlimited".
func WithoutUnit(name, value string) string {
	name = strings.TrimSpace(name)
	text := strings.TrimSpace(value)
	if strings.HasSuffix(name, ".ms") {
		if d, err := timetext.Duration(text); err == nil && d >= 0 && d%time.Millisecond == 0 {
			return strconv.FormatInt(d.Milliseconds(), 10)
		}
	} else if countsBytes(name) {
		if bytes, ok := human.ParseBytes(strings.TrimSuffix(text, "/s")); ok {
			return strconv.FormatInt(bytes, 10)
		}
	}
	return value
}

// countsBytes reports whether a config or a quota is a number of bytes, or of bytes per second.
func countsBytes(name string) bool {
	for _, suffix := range []string{
		".bytes", ".bytes.per.second", "_byte_rate", ".throttled.rate", "log.cleaner.dedupe.buffer.size",
		"log.cleaner.io.buffer.size", string(OttlaLogScrubRate), string(OttlaRebalanceRate),
	} {
		if strings.HasSuffix(name, suffix) {
			return true
		}
	}
	return false
}

// UnitHint returns what to append to the message about a value that is no number, or "" if the config takes no unit.
func UnitHint(name string) string {
	switch {
	case strings.HasSuffix(name, ".ms"):
		return "; a duration has the unit ms, s, m, h or d, as in 90m or 1d12h"
	case countsBytes(name):
		return "; a size has a unit such as kB, MB, GB or MiB"
	}
	return ""
}
