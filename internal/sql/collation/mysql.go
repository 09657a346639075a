package collation

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/collate"
	"golang.org/x/text/language"
)

// ofMySQL returns a collation of MySQL or MariaDB, such as utf8mb4_0900_ai_ci, or nil.
func ofMySQL(name string) *Collation {
	charset, rules, _ := strings.Cut(name, "_")
	if name == "latin1_swedish_ci" {
		return &Collation{IgnoresCase: true, padSpace: true, appendKey: perCharacter(swedishWeight)}
	}
	if !strings.HasPrefix(charset, "utf8") && charset != "ascii" {
		return nil
	}
	c := &Collation{
		IgnoresCase: strings.HasSuffix(rules, "_ci"),
		padSpace:    !strings.Contains(rules, "nopad") && !strings.HasPrefix(rules, "0900"),
	}
	switch strings.Replace(rules, "nopad_", "", 1) {
	case "bin":
		c.appendKey = appendBytes
	case "general_ci":
		c.appendKey = perCharacter(generalWeight)
	case "0900_ai_ci", "uca1400_ai_ci":
		c.appendKey = unicodeKeys(language.Und, collate.Loose)
	case "unicode_520_ci":
		c.appendKey = earlierKeys("")
	case "unicode_ci":
		c.appendKey = earlierKeys("æaøođdðdłlħh")
	case "0900_as_ci", "uca1400_as_ci":
		c.appendKey = unicodeKeys(language.Und, collate.IgnoreCase, collate.IgnoreWidth)
	case "0900_as_cs", "uca1400_as_cs":
		c.appendKey = unicodeKeys(language.Und)
	default:
		return nil
	}
	return c
}

// earlierKeys returns the keys of a version of the Unicode Collation Algorithm in which ` and ^ follow the space.
// letters has pairs of a letter that is no variant of another in that version, and of the letter that it follows.
func earlierKeys(letters string) func([]byte, string) []byte {
	// These characters are for private use, and have the highest weights.
	const high = "\U0010FFFC"
	const highest = "\U0010FFFD"
	replacements := []string{"`", " " + high, "^", " " + highest}
	last := high
	for pair := range slices.Chunk([]rune(letters), 2) {
		if pair[0] == 'ð' { // it follows đ
			last = highest
		}
		after := string(pair[1]) + last
		replacements = append(replacements, string(pair[0]), after, string(unicode.ToUpper(pair[0])), after)
	}
	replacer := strings.NewReplacer(replacements...)
	appendKey := unicodeKeys(language.Und, collate.Loose)
	return func(dst []byte, text string) []byte { return appendKey(dst, replacer.Replace(text)) }
}

// perCharacter returns the keys of a collation that has one weight for each character.
func perCharacter(weight func(rune) rune) func([]byte, string) []byte {
	return func(dst []byte, text string) []byte {
		for _, r := range text {
			dst = binary.BigEndian.AppendUint16(dst, uint16(weight(r)))
		}
		return dst
	}
}

// generalWeight is that of general_ci: a letter of the Latin, Greek or Cyrillic alphabet counts as its capital without
// accents. All characters beyond 16 bits, such as emoji, are equal.
func generalWeight(r rune) rune {
	switch {
	case r <= unicode.MaxASCII, r == 'й', r == 'Й':
		return unicode.ToUpper(r)
	case r > math.MaxUint16:
		return unicode.ReplacementChar
	case r == 'ß':
		return 'S'
	case unicode.In(r, unicode.Latin, unicode.Greek, unicode.Cyrillic):
		r = withoutAccents(r)
	}
	return unicode.ToUpper(r)
}

// swedishWeight is that of latin1_swedish_ci, in which Å, Ä and Ö follow Z.
func swedishWeight(r rune) rune {
	if r > unicode.MaxLatin1 || r == 'ß' || r == 'ÿ' || r == 'µ' {
		return r
	}
	switch r = unicode.ToUpper(r); r {
	case 'Å':
		return 'Z' + 1
	case 'Ä', 'Æ':
		return 'Z' + 2
	case 'Ö':
		return 'Z' + 3
	case 'Ü':
		return 'Y'
	case 'Ð':
		return 'D'
	}
	return withoutAccents(r)
}
