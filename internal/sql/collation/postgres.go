package collation

import (
	"math"
	"net/netip"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/language"
)

// ofPostgres returns the collation of a locale of the GNU C library, such as en_US.UTF-8, or of ICU, such as
// de-DE-x-icu. It returns nil for another name. PostgreSQL orders texts that such a locale finds equal by their bytes.
func ofPostgres(name string) *Collation {
	locale, _, _ := strings.Cut(strings.TrimSuffix(name, "-x-icu"), ".")
	if locale == "unicode" {
		locale = "und"
	}
	code, region, isGNU := strings.Cut(locale, "_")
	if !isGNU {
		code, region, _ = strings.Cut(locale, "-")
	}
	// A user can give a collation any name, and a longer locale has options.
	tag, err := language.Parse(code)
	if err != nil || len(code) != 2 && code != "und" || len(region) > 2 {
		return nil
	}
	appendWeights := unicodeKeys(tag)
	var weights []byte
	return &Collation{appendKey: func(dst []byte, text string) []byte {
		if !isGNU {
			weights = appendWeights(weights[:0], text)
			return append(AppendTerminated(dst, weights), text...)
		}
		weights = appendWeights(weights[:0], strings.Map(withoutPunctuation, text))
		dst = AppendTerminated(dst, weights)
		weights = appendPunctuation(weights[:0], text)
		return append(AppendTerminated(dst, weights), text...)
	}}
}

// withoutPunctuation removes what the GNU C library compares only if all letters and digits are equal.
func withoutPunctuation(r rune) rune {
	if unicode.In(r, unicode.Letter, unicode.Number, unicode.Mark, unicode.Sc) {
		return r
	}
	return -1
}

// appendPunctuation appends the last level of a key of the GNU C library, in which punctuation precedes all letters.
func appendPunctuation(dst []byte, text string) []byte {
	for _, r := range text {
		if withoutPunctuation(r) < 0 {
			dst = utf8.AppendRune(dst, r)
		} else {
			dst = append(dst, math.MaxUint8)
		}
	}
	return dst
}

// citext compares lower case by the rule of a collation, or by its bytes if the rule is "".
func citext(rule string) *Collation {
	appendKey := appendBytes
	if inner := New(rule); inner != nil {
		appendKey = inner.appendKey
	} else if rule != "" {
		return nil
	}
	return &Collation{IgnoresCase: true, appendKey: func(dst []byte, text string) []byte {
		return appendKey(dst, strings.ToLower(text))
	}}
}

// appendAddress appends the key of an inet: its family, its network, the length of that, and then the whole address.
// Text that is no address sorts last.
func appendAddress(dst []byte, text string) []byte {
	prefix, err := netip.ParsePrefix(text)
	if address, invalid := netip.ParseAddr(text); invalid == nil {
		prefix = netip.PrefixFrom(address, address.BitLen())
	} else if err != nil {
		return append(append(dst, math.MaxUint8), text...)
	}
	dst = append(dst, byte(prefix.Addr().BitLen()))
	dst = append(dst, prefix.Masked().Addr().AsSlice()...)
	dst = append(dst, byte(prefix.Bits()))
	return append(dst, prefix.Addr().AsSlice()...)
}
