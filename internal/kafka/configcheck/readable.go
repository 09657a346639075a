package configcheck

import (
	"cmp"
	"math"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/text/human"
)

// readable returns a value with the unit in which a slip stands out, such as "30 ms" or "7 days".
func readable(key, value string) string {
	n, err := strconv.ParseInt(value, 10, 64)
	switch {
	case err != nil:
		return cmp.Or(value, `""`)
	case n < 0, n == math.MaxInt64:
		return "unlimited"
	case strings.HasSuffix(key, ".ms"):
		return inUnit(n, "ms", []unit{
			{86_400_000, "day", "days"},
			{3_600_000, "hour", "hours"},
			{60_000, "minute", "minutes"},
			{1000, "second", "seconds"},
		})
	case strings.HasSuffix(key, ".bytes") && n%1000 == 0:
		return inUnit(n, "bytes", []unit{{1e12, "TB", "TB"}, {1e9, "GB", "GB"}, {1e6, "MB", "MB"}, {1e3, "kB", "kB"}})
	case strings.HasSuffix(key, ".bytes"):
		return inUnit(n, "bytes", []unit{{1 << 40, "TiB", "TiB"}, {1 << 30, "GiB", "GiB"}, {1 << 20, "MiB", "MiB"}})
	}
	return value
}

type unit struct {
	size             int64
	singular, plural string
}

// inUnit uses the first of the units that n reaches.
func inUnit(n int64, base string, units []unit) string {
	for _, u := range units {
		switch {
		case n < u.size:
		case n%u.size == 0:
			return human.Count(n/u.size, u.singular, u.plural)
		default:
			return strconv.FormatFloat(float64(n)/float64(u.size), 'f', 1, 64) + " " + u.plural
		}
	}
	return strconv.FormatInt(n, 10) + " " + base
}
