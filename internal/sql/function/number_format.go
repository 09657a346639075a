package function

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/value"
)

// numberToChar formats a number or, with the format of a time, epoch milliseconds.
func numberToChar() Implementation {
	formatTime := toChar()
	return func(a []value.Value) (value.Value, error) {
		if f, ok := parseNumberFormat(a[1].S); ok {
			return f.format(a[0])
		}
		t, ok := Moment.Convert(a[0])
		if !ok {
			return value.Value{}, value.ErrKind
		}
		return formatTime([]value.Value{t, a[1]})
	}
}

// numberFormat is a format of to_char for numbers. A 9 is a digit that may be left out, and a 0 one that is always
// there.
type numberFormat struct {
	whole, fraction string // the places before and after the point
	hasPoint        bool
	compact         bool   // FM removes the padding
	currency        string // text before everything else
	before, after   string // the pattern of the sign: S, MI, SG or PR
	percent         string
}

// parseNumberFormat reports false if the text is no format of a number, or one with other patterns.
func parseNumberFormat(text string) (f numberFormat, ok bool) {
	text, f.compact = strings.CutPrefix(strings.ToUpper(text), "FM")
	first := strings.IndexAny(text, "90.D")
	last := strings.LastIndexAny(text, "90.D")
	if !strings.ContainsAny(text, "90") {
		return f, false
	}
	f.before = strings.TrimPrefix(text[:first], "$")
	f.currency = text[:first-len(f.before)]
	f.after = strings.TrimSuffix(text[last+1:], "%")
	f.percent = text[last+1+len(f.after):]
	places := strings.NewReplacer("G", ",", "D", ".").Replace(text[first : last+1])
	f.whole, f.fraction, f.hasPoint = strings.Cut(places, ".")
	hasOneSign := f.after == "" && slices.Contains([]string{"", "S", "MI", "SG"}, f.before) ||
		f.before == "" && slices.Contains([]string{"S", "MI", "PR"}, f.after)
	return f, hasOneSign && strings.Trim(places, "90,.") == ""
}

func (f numberFormat) format(v value.Value) (value.Value, error) {
	if strings.ContainsAny(f.fraction, ",.") || f.hasPoint && f.fraction == "" {
		return invalid("unsupported format: expected only 9 and 0 after the point")
	}
	d := asDecimal(v)
	if v.Kind == value.Double && v.S == "" { // PostgreSQL prints no more digits than the type is sure to have
		digits := 15
		if v.IsReal() {
			digits = 6
		}
		left := digits - len(d.Abs().Round(0, value.HalfAwayFromZero).String())
		f.fraction = f.fraction[:min(len(f.fraction), max(left, 0))]
	}
	d = d.Round(len(f.fraction), value.HalfAwayFromZero)
	whole, fraction := f.digits(d)
	padding := strings.Repeat(" ", len(f.whole)-len(whole))
	outer, inner, after := f.signs(d.Sign() < 0)
	if f.compact {
		required := strings.LastIndexByte(f.fraction, '0') + 1
		fraction = fraction[:required] + strings.TrimRight(fraction[required:], "0")
		if whole == "" && fraction == "" {
			whole = "0"
		}
	}
	if f.fraction != "" {
		whole += "." + fraction
	}
	text := f.currency + outer + padding + inner + whole + after + f.percent
	if f.compact {
		text = strings.ReplaceAll(text, " ", "")
	}
	return value.String(text), nil
}

// signs returns the text before the padding, that directly before the digits, and that after them.
func (f numberFormat) signs(negative bool) (outer, inner, after string) {
	either := func(ifNegative, otherwise string) string {
		if negative {
			return ifNegative
		}
		return otherwise
	}
	switch {
	case f.before == "S":
		return "", either("-", "+"), ""
	case f.before == "SG":
		return either("-", "+"), "", ""
	case f.before == "MI":
		return either("-", " "), "", ""
	case f.after == "S":
		return "", "", either("-", "+")
	case f.after == "MI":
		return "", "", either("-", " ")
	case f.after == "PR":
		return "", either("<", " "), either(">", " ")
	}
	return "", either("-", " "), ""
}

// digits fills the places with a rounded number.
func (f numberFormat) digits(d exact.Decimal) (grouped, fraction string) {
	whole, fraction, _ := strings.Cut(d.Abs().String(), ".")
	places := strings.ReplaceAll(f.whole, ",", "")
	if whole == "0" && fraction != "" {
		whole = ""
	}
	if len(whole) > len(places) {
		whole = strings.Repeat("#", len(places))
		fraction = strings.Repeat("#", len(fraction))
	}
	if firstZero := strings.IndexByte(places, '0'); firstZero >= 0 {
		whole = strings.Repeat("0", max(len(places)-firstZero-len(whole), 0)) + whole
	}

	// Fill in from the right, so that a comma appears only after a digit.
	for i := len(f.whole) - 1; i >= 0 && whole != ""; i-- {
		if f.whole[i] == ',' {
			grouped = "," + grouped
			continue
		}
		grouped = whole[len(whole)-1:] + grouped
		whole = whole[:len(whole)-1]
	}
	return grouped, fraction
}
