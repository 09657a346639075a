package function

import (
	"slices"
	"strings"
)

// formatPart is a pattern of to_char and to_timestamp, or literal text.
type formatPart struct {
	pattern string // in upper case; "" for literal text
	text    string // as written
	quoted  bool   // the literal text was in double quotes
	compact bool   // the prefix FM: no padding
	ordinal string // the suffix TH or th, as written
}

// formatPatterns has each pattern before those that it starts with.
const formatPatterns = "YYYY YYY YY Y,YYY Y IYYY IYY IY IW IDDD ID I CC Q MONTH MON MM RM WW W DDD DD DAY DY D J " +
	"HH24 HH12 HH MI SSSSS SSSS SS MS US FF1 FF2 FF3 FF4 FF5 FF6 AM PM A.M. P.M. AD BC A.D. B.C. TZH TZM TZ OF FX"

func hasPrefixFold(s, prefix string) bool {
	return len(s) >= len(prefix) && strings.EqualFold(s[:len(prefix)], prefix)
}

func isASCIILetter(b byte) bool { return (b|0x20)-'a' < 26 }

func isDigit(b byte) bool { return '0' <= b && b <= '9' }

// parseFormat refuses letters outside quotes that are no pattern. PostgreSQL copies them, which hides mistakes such as
// the patterns of Java.
func parseFormat(format string) (parts []formatPart, err error) {
	for s := format; s != ""; {
		var p formatPart
		if p, s, err = cutPart(s); err != nil {
			return nil, err
		}
		parts = append(parts, p)
	}
	if !slices.ContainsFunc(parts, func(p formatPart) bool { return p.pattern != "" }) {
		return nil, argumentErrorf(
			"unsupported format %.20q: expected a format of a time, such as YYYY-MM-DD HH24:MI:SS, or FM990.00 for a number",
			format)
	}
	return parts, nil
}

// cutPart splits the first part from a format.
func cutPart(s string) (p formatPart, rest string, _ error) {
	// TM asks for names in the session's language, which is English, and also leaves out their padding.
	p.compact = len(s) > 2 && (hasPrefixFold(s, "FM") || hasPrefixFold(s, "TM"))
	if p.compact {
		s = s[2:]
	}
	for pattern := range strings.FieldsSeq(formatPatterns) {
		if !hasPrefixFold(s, pattern) {
			continue
		}
		p.pattern = pattern
		p.text = s[:len(pattern)]
		rest = s[len(pattern):]
		if strings.HasPrefix(rest, "TH") || strings.HasPrefix(rest, "th") {
			p.ordinal = rest[:2]
			rest = rest[2:]
		}
		return p, rest, nil
	}
	switch {
	case s[0] == '"':
		p.text, rest = cutLiteral(s[1:])
		p.quoted = true
		return p, rest, nil
	case strings.HasPrefix(s, `\"`):
		s = s[1:]
	case isASCIILetter(s[0]):
		return p, "", argumentErrorf("unsupported pattern at %.20q: expected one of %s, or text in double quotes",
			s, formatPatterns)
	}
	p.text = s[:byteOffset(s, 1)]
	return p, s[len(p.text):], nil
}

// cutLiteral returns the text up to a closing quote, in which a backslash escapes the next character.
func cutLiteral(s string) (text, rest string) {
	var out strings.Builder
	for ; s != "" && s[0] != '"'; s = s[1:] {
		if s[0] == '\\' && len(s) > 1 {
			s = s[1:]
		}
		out.WriteByte(s[0])
	}
	return out.String(), strings.TrimPrefix(s, `"`)
}

// width returns the digits of a numeric pattern, or 0 for other parts.
func (p formatPart) width() int {
	switch p.pattern {
	case "Y", "I", "Q", "W", "D", "ID", "FF1", "J", "SSSS", "SSSSS": // the last three have as many as they need
		return 1
	case "YY", "IY", "CC", "MM", "WW", "IW", "DD", "HH24", "HH12", "HH", "MI", "SS", "FF2":
		return 2
	case "YYY", "IYY", "DDD", "IDDD", "MS", "FF3":
		return 3
	case "YYYY", "IYYY", "FF4":
		return 4
	case "FF5":
		return 5
	case "US", "FF6":
		return 6
	}
	return 0
}

// isFraction reports whether a pattern has the first digits of a fraction of a second.
func (p formatPart) isFraction() bool {
	return p.pattern == "MS" || p.pattern == "US" || strings.HasPrefix(p.pattern, "FF")
}

func powerOfTen(exponent int) int {
	n := 1
	for range exponent {
		n *= 10
	}
	return n
}

func romanMonths() []string { return strings.Fields("I II III IV V VI VII VIII IX X XI XII") }

// julianDayOfEpoch is the number of 1970-01-01 among Julian days.
const julianDayOfEpoch = 2440588
