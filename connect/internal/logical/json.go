package logical

import (
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/text/rawjson"
)

// This file puts exact values into the text of JSON, for sinks that write such text without a schema. All other bytes
// stay as they are.

// Exacts returns the exact values in a record's value, with paths that start there.
func Exacts(r *connect.Record) (change.Exacts, error) {
	for _, h := range r.Headers {
		if h.Name == exactvalue.Header {
			all, err := change.ParseExacts(exactvalue.Bytes(h.Value))
			return all.Below(change.InValue), err
		}
	}
	return nil, nil
}

// ExactText returns r itself, unless a converter has left its value as text or bytes with stand-ins in JSON. The copy
// that it then returns has the exact values.
func ExactText(r *connect.SinkRecord) (*connect.SinkRecord, error) {
	if !exactvalue.Has(&r.Record) {
		return r, nil
	}
	all, err := Exacts(&r.Record)
	// A value without members is no JSON if StringConverter has written it, even if it looks like a number.
	all = slices.DeleteFunc(all, func(e change.Exact) bool { return len(e.Path) == 0 })
	text, standIns := PutExacts(exactvalue.Bytes(r.Value), all)
	if standIns == nil {
		return r, err
	}
	out := new(*r)
	out.Value = text
	if _, isString := r.Value.(string); isString {
		out.Value = string(text)
	}
	return out, nil
}

// PutExacts returns JSON with exact values in place of their stand-ins, and the JSON of those stand-ins. A stand-in that
// is the same quantity stays. It does not modify text.
func PutExacts(text []byte, all change.Exacts) (_ []byte, standIns change.Exacts) {
	for _, e := range all {
		start, end, found := findMember(rawjson.View(text), e.Path)
		if !found || e.Equivalent {
			continue
		}
		standIn := string(text[start:end])
		standIns = append(standIns, change.Exact{Path: e.Path, Text: standIn})
		text = slices.Concat(text[:start], exactJSON(standIn, e.Text), text[end:])
	}
	return text, standIns
}

// PutStandIns is the reverse of PutExacts.
func PutStandIns(text []byte, standIns change.Exacts) []byte {
	for _, e := range slices.Backward(standIns) {
		if start, end, found := findMember(rawjson.View(text), e.Path); found {
			text = slices.Concat(text[:start], []byte(e.Text), text[end:])
		}
	}
	return text
}

// exactJSON keeps a member a number if it can, because readers give it one type.
func exactJSON(standIn, text string) []byte {
	isNumber := func(s string) bool { return s != "" && rawjson.SkipNumber(s, 0) == len(s) }
	if isNumber(standIn) && isNumber(text) {
		return []byte(text)
	}
	if millis, err := strconv.ParseInt(standIn, 10, 64); err == nil {
		if fraction, ok := withFraction(millis, text); ok {
			return []byte(fraction.String())
		}
	}
	return rawjson.AppendString(nil, text, rawjson.Jackson)
}

// FinerPart returns by how much the text of a time or a timestamp exceeds its stand-in in milliseconds. It reports false
// if the two differ in more than that, as for infinity.
func FinerPart(millis int64, text string) (_ time.Duration, ok bool) {
	if strings.IndexByte(text, ':') == len("15") {
		text = "1970-01-01 " + text
	}
	t, err := time.Parse(time.DateTime, text)
	return time.Duration(t.Nanosecond()) % time.Millisecond, err == nil && t.UnixMilli() == millis
}

// withFraction returns a time in milliseconds with its finer digits as a fraction.
func withFraction(millis int64, text string) (connect.Decimal, bool) {
	finer, ok := FinerPart(millis, text)
	unit := time.Nanosecond
	scale := 6
	if finer%time.Microsecond == 0 {
		unit = time.Microsecond
		scale = 3
	}
	n := big.NewInt(millis)
	n.Mul(n, big.NewInt(int64(time.Millisecond/unit))).Add(n, big.NewInt(int64(finer/unit)))
	return connect.Decimal{Unscaled: n, Scale: scale}, ok
}

// findMember returns the position of the value that a path of names leads to. text may be invalid.
func findMember(text string, path []string) (start, end int, found bool) {
	at := func(i int, c byte) bool { return i >= 0 && i < len(text) && text[i] == c }
	start = rawjson.SkipSpace(text, 0)
	for _, name := range path {
		for separator := byte('{'); ; separator = ',' {
			if !at(start, separator) {
				return 0, 0, false
			}
			quote := rawjson.SkipSpace(text, start+1)
			if !at(quote, '"') {
				return 0, 0, false
			}
			closing := rawjson.ClosingQuote(text, quote)
			if closing >= len(text) || !at(rawjson.SkipSpace(text, closing+1), ':') {
				return 0, 0, false
			}
			start = rawjson.SkipSpace(text, rawjson.SkipSpace(text, closing+1)+1)
			if rawjson.Unescape(text[quote+1:closing]) == name {
				break
			}
			if end = rawjson.SkipValue(text, start, false); end < 0 {
				return 0, 0, false
			}
			start = rawjson.SkipSpace(text, end)
		}
	}
	end = rawjson.SkipValue(text, start, false)
	return start, end, end > start
}
