package filter

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"ottla.dev/ottla/internal/text/rawjson"
)

// maxEscapeLevels is how often text is unescaped. JSON inside a JSON string has two levels.
const maxEscapeLevels = 4

// phrase is text to find anywhere in a record, in any case.
type phrase struct {
	text, folded string
	// compact is set if the phrase has a member of JSON, as "city":"Oslo" does. It removes the spaces in which
	// writers of JSON differ.
	compact *strings.Replacer
}

func newPhrase(text string) phrase {
	p := phrase{text: text, folded: fold(text)}
	if strings.Contains(text, `":`) {
		p.compact = strings.NewReplacer(`" : `, `":`, `": `, `":`, `, "`, `,"`)
	}
	return p
}

func (p phrase) isIn(folded string) bool {
	if strings.Contains(folded, p.folded) {
		return true
	}
	return p.compact != nil && strings.Contains(p.compact.Replace(folded), p.compact.Replace(p.folded))
}

func (p phrase) String() string { return "contains " + strconv.Quote(p.text) }

func (p phrase) match(r *subject) (bool, error) {
	if slices.ContainsFunc(r.searchedTexts(), p.isIn) {
		return true, nil
	}
	switch {
	case r.Value.Err != nil:
		return false, fmt.Errorf("cannot read the value: %w", r.Value.Err)
	case r.Key.Err != nil:
		return false, fmt.Errorf("cannot read the key: %w", r.Key.Err)
	}
	return false, nil
}

// searchedTexts returns all readings of the record's parts, folded.
func (r *subject) searchedTexts() []string {
	if r.texts != nil {
		return r.texts
	}
	r.texts = r.Value.appendReadings([]string{})
	r.texts = r.Key.appendReadings(r.texts)
	for i := range r.Headers {
		r.texts = append(r.texts, fold(r.Headers[i].Name))
		r.texts = r.Headers[i].appendReadings(r.texts)
	}
	return r.texts
}

// appendReadings appends the decoded text and the bytes.
func (p *Part) appendReadings(texts []string) []string {
	texts = appendUnescaped(texts, p.Text)
	if string(p.Raw) != p.Text {
		texts = appendUnescaped(texts, Lenient(p.Raw))
	}
	return texts
}

// colorCodes matches the control sequences of terminals (ECMA-48, CSI).
var colorCodes = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile("\x1b\\[[0-?]*[ -/]*[@-~]") })

// appendUnescaped appends text as it is, after each level of JSON escapes, and without color codes.
func appendUnescaped(texts []string, text string) []string {
	texts = append(texts, fold(text))
	for range maxEscapeLevels {
		plain := unescape(text)
		if len(plain) == len(text) {
			break
		}
		text = plain
		texts = append(texts, fold(text))
	}
	if strings.Contains(text, "\x1b[") {
		texts = append(texts, fold(colorCodes().ReplaceAllLiteralString(text, "")))
	}
	return texts
}

// unescape resolves the escapes of JSON. The text need not be JSON, because a log line often contains some.
func unescape(text string) string {
	if !strings.Contains(text, `\`) {
		return text
	}
	return rawjson.View(rawjson.AppendUnescaped(make([]byte, 0, len(text)), text))
}

// fold returns text in lower case. Going through upper case first unites letters with two lower cases, such as σ and ς.
func fold(text string) string {
	folded := []byte(text)
	for i, b := range folded {
		switch {
		case b >= utf8.RuneSelf:
			return strings.Map(func(r rune) rune { return unicode.ToLower(unicode.ToUpper(r)) }, text)
		case 'A' <= b && b <= 'Z':
			folded[i] += 'a' - 'A'
		}
	}
	return string(folded)
}

// Lenient returns bytes as text. It reads those that are not UTF-8 as Latin-1. The bytes must not change afterwards.
func Lenient(data []byte) string {
	if utf8.Valid(data) {
		return rawjson.View(data)
	}
	var b strings.Builder
	for len(data) > 0 {
		r, size := utf8.DecodeRune(data)
		if size == 1 {
			r = rune(data[0])
		}
		b.WriteRune(r)
		data = data[size:]
	}
	return b.String()
}
