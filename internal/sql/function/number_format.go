package function

import (
	"strings"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/value"
)

// numberToChar formats a number or, with the format of a time, epoch milliseconds.
func numberToChar() Implementation {
	formatTime := toChar()
	return func(a []value.Value) (value.Value, error) {
		layout, compact := strings.CutPrefix(strings.ToUpper(a[1].S), "FM")
		if !strings.ContainsAny(layout, "90") || strings.Trim(layout, "90,.GD") != "" {
			t, ok := Moment.Convert(a[0])
			if !ok {
				return value.Value{}, value.ErrKind
			}
			return formatTime([]value.Value{t, a[1]})
		}
		layout = strings.ReplaceAll(strings.ReplaceAll(layout, "G", ","), "D", ".")
		whole, fraction, hasPoint := strings.Cut(layout, ".")
		if strings.ContainsAny(fraction, ",.") || hasPoint && fraction == "" {
			return invalid("unsupported format %.20q: expected only 9 and 0 after the point", a[1].S)
		}
		return value.String(formatNumber(asDecimal(a[0]), whole, fraction, compact)), nil
	}
}

// formatNumber fills the places of a layout before and after the point. A 9 is a digit that may be left out, and a 0
// one that is always there. compact removes the padding.
func formatNumber(d exact.Decimal, wholeLayout, fractionLayout string, compact bool) string {
	d = d.Round(len(fractionLayout), value.HalfAwayFromZero)
	whole, fraction, _ := strings.Cut(d.Abs().String(), ".")
	places := strings.ReplaceAll(wholeLayout, ",", "")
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
	text := ""
	for i := len(wholeLayout) - 1; i >= 0 && whole != ""; i-- {
		if wholeLayout[i] == ',' {
			text = "," + text
			continue
		}
		text = whole[len(whole)-1:] + text
		whole = whole[:len(whole)-1]
	}
	if d.Sign() < 0 {
		text = "-" + text
	}

	if compact {
		required := strings.LastIndexByte(fractionLayout, '0') + 1
		fraction = fraction[:required] + strings.TrimRight(fraction[required:], "0")
		if text == "" && fraction == "" {
			text = "0"
		}
	} else {
		text = strings.Repeat(" ", len(wholeLayout)+len("-")-len(text)) + text
	}
	if fractionLayout == "" {
		return text
	}
	return text + "." + fraction
}
