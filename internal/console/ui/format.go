package ui

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/text/human"
)

// Int formats an exact number with thousands separators.
func Int[N ~int | ~int16 | ~int32 | ~int64](n N) string {
	s := strconv.FormatInt(int64(n), 10)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// Count formats a number of things, such as "1 topic" or "1,200 topics".
func Count[N ~int | ~int32 | ~int64](n N, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return Int(n) + " " + plural
}

// Short formats a measurement with three digits, such as 12.5k.
func Short(v float64) string { return scaled(v, "", "k", "M", "G", "T") }

// Bytes formats a size in decimal units.
func Bytes[N ~int | ~int64 | ~float64](n N) string {
	return scaled(float64(n), " B", " kB", " MB", " GB", " TB", " PB")
}

// Rate formats a number per second.
func Rate(v float64) string { return Short(v) + "/s" }

// ByteRate formats bytes per second.
func ByteRate(v float64) string { return Bytes(v) + "/s" }

// scaled formats v with up to three significant digits, in units that each are 1000 times the one
// before. It moves to the next unit at 999.5, which would otherwise be rounded to 1000.
func scaled(v float64, units ...string) string {
	for math.Abs(v) >= 999.5 && len(units) > 1 {
		v /= 1000
		units = units[1:]
	}
	digits := 0
	if size := math.Abs(v); size < 10 {
		digits = 2
	} else if size < 100 {
		digits = 1
	}
	s := strconv.FormatFloat(v, 'f', digits, 64)
	if digits > 0 {
		s = strings.TrimSuffix(strings.TrimRight(s, "0"), ".")
	}
	return s + units[0]
}

// Duration formats a duration in its largest unit, such as "250 ms" or "3.5 h".
func Duration(d time.Duration) string {
	for _, u := range []struct {
		size time.Duration
		name string
	}{{24 * time.Hour, " d"}, {time.Hour, " h"}, {time.Minute, " min"}, {time.Second, " s"}} {
		if d.Abs() >= u.size {
			return strings.TrimSuffix(fmt.Sprintf("%.1f", float64(d)/float64(u.size)), ".0") + u.name
		}
	}
	return scaled(float64(d)/float64(time.Millisecond), " ms")
}

// Time shows an absolute time with milliseconds and zone. The browser converts it to the user's zone.
func Time(t time.Time) Node {
	t = t.UTC()
	return E("time",
		A("datetime", t.Format("2006-01-02T15:04:05.000Z")),
		A("data-zone", ""),
		t.Format("2006-01-02 15:04:05.000 UTC"),
	)
}

// Ago shows how long ago a time was, with the absolute time as a tooltip.
func Ago(t time.Time) Node {
	text := "just now"
	if d := time.Since(t); d.Abs() >= 5*time.Second {
		text = Duration(d.Round(time.Second)) + " ago"
		if d < 0 {
			text = "in " + Duration(-d.Round(time.Second))
		}
	}
	return E("span", A("title", t.UTC().Format("2006-01-02 15:04:05.000 UTC")), text)
}

// Shell formats the arguments of an ottla command, quoted for a POSIX shell.
func Shell(args ...string) string {
	words := []string{"ottla"}
	for _, arg := range args {
		words = append(words, human.ShellWord(arg))
	}
	return strings.Join(words, " ")
}

// Crumbs returns the breadcrumbs to the list of a section, such as topics, and to the given items of that list.
func Crumbs(label, section string, items ...string) []Ref {
	refs := []Ref{{Label: label, Href: Path(section)}}
	for _, item := range items {
		refs = append(refs, Ref{Label: item, Href: Path(section, item)})
	}
	return refs
}
