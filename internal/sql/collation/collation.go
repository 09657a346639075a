// Package collation compares text as the database of a captured table does.
//
// In MySQL, 'Café' = 'cafe' is usually true, and PostgreSQL usually sorts 'apple' before 'Banana'. A Collation turns
// text into a key whose bytes are equal, and ordered, as the database has the text. Keys are part of the state of
// stored views, so the key of a text must never change.
//
// The weights of the Unicode Collation Algorithm are those of golang.org/x/text, which has Unicode 6.2. Characters
// from later versions, such as most emoji, are distinct, and sort after all others. The package is pure.
package collation

import (
	"strings"
	"unicode"

	"golang.org/x/text/collate"
	"golang.org/x/text/language"
	"golang.org/x/text/unicode/norm"
)

// A Collation is a way to compare text. It belongs to one goroutine.
type Collation struct {
	// IgnoresCase means that patterns and searches ignore it too.
	IgnoresCase bool

	appendKey func(dst []byte, text string) []byte
	padSpace  bool // trailing spaces do not count
	folded    map[rune]rune
}

// New returns the collation of a rule, as a capture describes a column: "the type citext", or "the collation" and a
// name. It returns nil if the rule is not known.
func New(rule string) *Collation {
	if IsCitext(rule) {
		_, inner, _ := strings.Cut(rule, " with ")
		return citext(inner)
	}
	if rule == "the type inet" || rule == "the type cidr" || rule == "the type inet4" || rule == "the type inet6" {
		return &Collation{appendKey: appendAddress}
	}
	name, isCollation := strings.CutPrefix(rule, "the collation ")
	if !isCollation {
		return nil
	}
	if c := ofMySQL(name); c != nil {
		return c
	}
	return ofPostgres(name)
}

// IsCitext reports whether a rule is that of PostgreSQL's citext. The rule of its collation may follow after " with ".
func IsCitext(rule string) bool { return strings.HasPrefix(rule, "the type citext") }

// AppendKey appends the key of a text.
func (c *Collation) AppendKey(dst []byte, text string) []byte {
	if c.padSpace {
		text = strings.TrimRight(text, " ")
	}
	return c.appendKey(dst, text)
}

// Fold replaces each character with one that stands for all characters that equal it. LIKE compares one character at a
// time, so it can match folded text by its bytes.
func (c *Collation) Fold(text string) string {
	return strings.Map(func(r rune) rune {
		if r <= unicode.MaxASCII {
			return unicode.ToLower(r)
		}
		folded, isKnown := c.folded[r]
		if !isKnown {
			if c.folded == nil {
				c.folded = map[rune]rune{}
			}
			folded = c.fold(r)
			c.folded[r] = folded
		}
		return folded
	}, text)
}

func (c *Collation) fold(r rune) rune {
	key := string(c.appendKey(nil, string(r)))
	for _, plain := range "abcdefghijklmnopqrstuvwxyz" + string(unicode.ToLower(withoutAccents(r))) {
		if string(c.appendKey(nil, string(plain))) == key {
			return plain
		}
	}
	return unicode.ToLower(r)
}

// withoutAccents returns the first character of a canonical decomposition.
func withoutAccents(r rune) rune {
	for _, base := range norm.NFD.String(string(r)) {
		return base
	}
	return r
}

// unicodeKeys returns the keys of the Unicode Collation Algorithm.
func unicodeKeys(tag language.Tag, options ...collate.Option) func([]byte, string) []byte {
	collator := collate.New(tag, options...)
	var buf collate.Buffer
	return func(dst []byte, text string) []byte {
		buf.Reset()
		return append(dst, collator.KeyFromString(&buf, text)...)
	}
}

func appendBytes(dst []byte, text string) []byte { return append(dst, text...) }

// AppendTerminated appends a key so that it keeps its order whatever follows it.
func AppendTerminated(dst, key []byte) []byte {
	for _, b := range key {
		dst = append(dst, b)
		if b == 0 {
			dst = append(dst, 1)
		}
	}
	return append(dst, 0, 0)
}

// AfterTerminated returns what follows a result of AppendTerminated.
func AfterTerminated(data string) string {
	_, rest, _ := strings.Cut(data, "\x00\x00")
	return rest
}
