package datatest

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// Syntax is where a reader of JSON differs from encoding/json.
type Syntax struct {
	MaxDepth     int
	LeadingZeros bool // it accepts 007
	OnlyUTF8     bool // it rejects other bytes in strings
}

// ValidatesJSON checks which texts are one value of JSON.
func ValidatesJSON(t *testing.T, syntax Syntax, isValid func(text string) bool) {
	t.Helper()
	leadingZeros := regexp.MustCompile(`(^|[\[:,\s-])0+(\d)`)
	check := func(text string) {
		t.Helper()
		standard := text
		if syntax.LeadingZeros {
			standard = leadingZeros.ReplaceAllString(text, "$1$2")
		}
		want := json.Valid([]byte(standard)) && (!syntax.OnlyUTF8 || utf8.ValidString(text))
		if isValid(text) != want {
			t.Fatalf("%q: got %v, want %v", text, !want, want)
		}
	}
	for _, text := range hardJSON() {
		for _, around := range []string{"_", " _\r\n", "[_]", "[_,1]", `{"a":_}`, `{"a":_,"b":1}`, "{_:1}"} {
			check(strings.Replace(around, "_", text, 1))
		}
	}
	// A scanner tests eight bytes at a time, so each byte comes at every position.
	for c := range 256 {
		for n := range 17 {
			check(`"` + strings.Repeat("a", n) + string([]byte{byte(c)}) + strings.Repeat("g", 16-n) + `"`)
		}
	}

	const (
		valid    = `{"s":"a\n\u00e9é","i":-120,"f":[0.5,1e+3,10],"o":{"t":true,"f":false,"n":null,"e":[{},[]]},"}":"]"}`
		alphabet = "{}[]\",:\\ \t\n\v-+.019eEuntf@/\x00\x7f\xc3\xff"
	)
	r := newRandom()
	for range 5 * randomCases {
		text := []byte(valid)
		for range 1 + r.IntN(2) {
			i := r.IntN(len(text))
			from := r.IntN(len(alphabet))
			text = slices.Replace(text, i, i+r.IntN(2), []byte(alphabet[from:from+r.IntN(2)])...)
		}
		check(string(text))
	}

	for depth, want := range map[int]bool{syntax.MaxDepth: true, syntax.MaxDepth + 1: false, 1 << 20: false} {
		arrays := strings.Repeat("[", depth) + strings.Repeat("]", depth)
		objects := strings.Repeat(`{"a":`, depth) + "1" + strings.Repeat("}", depth)
		if isValid(arrays) != want || isValid(objects) != want {
			t.Errorf("depth %d: got %v and %v, want %v", depth, isValid(arrays), isValid(objects), want)
		}
	}
}

func hardJSON() []string {
	return append(strings.Fields(`
		0 -0 10 -1.5E+2 1e-007 01 -01 00.5 - --1 0-1 +1 1. .5 1.e1 1e 1e+ 1.5.5 0x1 1_0 NaN Infinity @1 @d"x"
		true false null tru nul fals True nullx truefalse
		"" "a" "é" "\"" "\\" "\/\b\f\n\r\t" "\u0000" "\ud83d\ude00" "\ud83d" "\udc00\ud800x" "\ud83d\u12"
		" "a "\ "\" "\x" "\'" "\u12" "\u+123" "\u1_23" "\U0041" 'a' "a""b"
		{} [] { } [ ] {] [} {,} [,] [1,] [,1] {"a"} {"a":} {"a":1,} {a:1} {"a":1}x [[],{}] {"a":1,"a":2}`),
		"", " ", "1 2", "[1 2]", "{ }", "[ ]", "\v1", "1\x00", "\u00a01", "\ufeff1",
		"\"\n\"", "\"\xff\"", "\"\xc3\\n\"",
	)
}

// ReadsStrings checks the escapes of valid JSON strings in UTF-8. read gets one with its quotes.
func ReadsStrings(t *testing.T, read func(quoted string) string) {
	t.Helper()
	parts := []struct{ escaped, text string }{
		{``, ""},
		{`plain text`, "plain text"},
		{"é😀\x7f", "é😀\x7f"},
		{`\"\\\/\b\f\n\r\t`, "\"\\/\b\f\n\r\t"},
		{`\\u0041`, `\u0041`},
		{`\u0000\u00e9\u20AC\ufffd`, "\x00é€\ufffd"},
		{`\ud83d\uDE00`, "😀"},
		{`\ud83d`, "\ufffd"},
		{`\ude00`, "\ufffd"},
		{`\ud83d\u0041`, "\ufffdA"},
		{`\ud83d\ud83d\ude00`, "\ufffd😀"},
	}
	for _, c := range parts {
		if got := read(`"` + c.escaped + `"`); got != c.text {
			t.Errorf("%s is read as %+q, want %+q", c.escaped, got, c.text)
		}
	}

	r := newRandom()
	for range randomCases {
		var escaped strings.Builder
		for range r.IntN(12) {
			escaped.WriteString(parts[r.IntN(len(parts))].escaped)
		}
		quoted := `"` + escaped.String() + `"`
		var want string
		if err := json.Unmarshal([]byte(quoted), &want); err != nil || read(quoted) != want {
			t.Fatalf("%s is read as %+q, want %+q: %v", quoted, read(quoted), want, err)
		}
	}
}
