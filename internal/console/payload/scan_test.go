package payload

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/fxamacker/cbor/v2"
	"github.com/tinylib/msgp/msgp"
	"github.com/twmb/franz-go/pkg/kgo"
	"pgregory.net/rapid"
)

// This file compares the search with a plain scan. The scan looks at the Go values from which the records were
// written, so it shares no decoding and no parsing with the search.

type document = map[string]any // of string and int64

// The texts differ from all field names, escapes and digits, so that a match in the bytes is one in the document.
var (
	texts  = []string{"Zürich", "ZÜRICH", "Oslo", "New York", "R&D", "x/y", `say "hi"`, "O'Neil", "中文", "😀", "<b>"}
	zips   = []string{"01234", "1234", "1234.0", "77"}
	needle = []string{"zürich", "rich", "OSLO", "new york", "r&d", "x/y", `"hi"`, "o'neil", "中", "😀", "<b>", "paris"}
)

var documents = rapid.Custom(func(t *rapid.T) document {
	d := document{"note": rapid.SampledFrom(texts).Draw(t, "note")}
	if rapid.IntRange(0, 4).Draw(t, "complete") > 0 {
		d["city"] = rapid.SampledFrom(texts).Draw(t, "city")
		d["zip"] = rapid.SampledFrom(zips).Draw(t, "zip")
		d["n"] = rapid.SampledFrom([]int64{-1, 0, 7, 1234, 1 << 53, 1<<53 + 1}).Draw(t, "n")
	}
	return d
})

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func plainJSON(d document) string {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	must(0, e.Encode(d))
	return b.String()
}

// escapeAbove escapes the characters above a limit, as Python's json.dumps does for those beyond ASCII.
func escapeAbove(limit uint16, format, text string, put func([]byte, uint16) []byte) (out []byte) {
	for _, unit := range utf16.Encode([]rune(text)) {
		if unit > limit {
			out = fmt.Appendf(out, format, unit)
		} else {
			out = put(out, unit)
		}
	}
	return out
}

func oneByte(out []byte, unit uint16) []byte { return append(out, byte(unit)) }

var writers = map[string]func(document) []byte{
	"plain":   func(d document) []byte { return []byte(plainJSON(d)) },
	"Go":      func(d document) []byte { return must(json.Marshal(d)) },
	"Python":  func(d document) []byte { return escapeAbove(0x7f, `\u%04x`, plainJSON(d), oneByte) },
	"Jackson": func(d document) []byte { return escapeAbove(0x7f, `\u%04X`, plainJSON(d), oneByte) },
	"Latin-1": func(d document) []byte { return escapeAbove(0xff, `\u%04x`, plainJSON(d), oneByte) },
	"PHP": func(d document) []byte {
		return escapeAbove(0x7f, `\u%04x`, strings.ReplaceAll(plainJSON(d), "/", `\/`), oneByte)
	},
	"byte order mark": func(d document) []byte { return []byte(byteOrderMark + plainJSON(d)) },
	"UTF-16": func(d document) []byte {
		return escapeAbove(0xffff, "", byteOrderMark+plainJSON(d), func(out []byte, unit uint16) []byte {
			return append(out, byte(unit), byte(unit>>8))
		})
	},
	"Connect":     func(d document) []byte { return []byte(`{"schema":null,"payload":` + plainJSON(d) + `}`) },
	"MessagePack": func(d document) []byte { return must(msgp.AppendMapStrIntf(nil, d)) },
	"CBOR":        func(d document) []byte { return must(cbor.Marshal(d)) },
}

// query is a filter, and its meaning.
type query struct {
	text  string
	holds func(document) bool
}

func oneOf(t *rapid.T, choices ...string) string { return rapid.SampledFrom(choices).Draw(t, "choice") }

// spell writes text in one of the ways that a filter accepts.
func spell(t *rapid.T, text string, mayBeBare bool) string {
	ways := []string{strconv.Quote(text), "'" + strings.ReplaceAll(text, "'", "''") + "'"}
	if mayBeBare && !strings.ContainsAny(text, ` "<`) {
		ways = append(ways, text)
	}
	return oneOf(t, ways...)
}

func comparison(t *rapid.T, field, operand string, operators ...string) string {
	space := oneOf(t, "", " ")
	return "value." + field + space + oneOf(t, operators...) + space + operand
}

func containsFolded(v any, text string) bool {
	s, isText := v.(string)
	return isText && strings.Contains(strings.ToLower(s), strings.ToLower(text))
}

func drawTerm(t *rapid.T) query {
	text := oneOf(t, texts...)
	part := oneOf(t, needle...)
	zip := oneOf(t, zips...)
	n := rapid.SampledFrom([]int64{-1, 7, 1234, 1 << 53}).Draw(t, "n")
	number := strconv.FormatInt(n, 10)
	numeric := func(holds func(int64) bool) func(document) bool {
		return func(d document) bool {
			stored, ok := d["n"].(int64)
			return ok && holds(stored)
		}
	}
	return rapid.SampledFrom([]query{
		{spell(t, part, true), func(d document) bool {
			return containsFolded(d["city"], part) || containsFolded(d["note"], part)
		}},
		{comparison(t, "city", spell(t, text, true), "=", "=="), func(d document) bool { return d["city"] == text }},
		{comparison(t, "city", spell(t, text, true), "!=", "<>"), func(d document) bool { return d["city"] != text }},
		{comparison(t, "city", spell(t, part, true), "~"), func(d document) bool {
			return containsFolded(d["city"], part)
		}},
		{comparison(t, "zip", spell(t, zip, false), "="), func(d document) bool { return d["zip"] == zip }},
		{comparison(t, "n", number, "=", "==="), numeric(func(stored int64) bool { return stored == n })},
		{comparison(t, "n", number, ">"), numeric(func(stored int64) bool { return stored > n })},
		{comparison(t, "n", number, "<="), numeric(func(stored int64) bool { return stored <= n })},
		{"value.n BETWEEN 0 AND " + number, numeric(func(stored int64) bool { return 0 <= stored && stored <= n })},
		{"value.city IN ('Oslo', " + spell(t, text, false) + ")", func(d document) bool {
			return d["city"] == "Oslo" || d["city"] == text
		}},
		{oneOf(t, "value.n IS NULL", "value.n=null"), func(d document) bool { return d["n"] == nil }},
	}).Draw(t, "term")
}

func drawQuery(t *rapid.T, depth int) query {
	if depth == 0 {
		return drawTerm(t)
	}
	a := drawQuery(t, rapid.IntRange(0, depth-1).Draw(t, "depth"))
	b := drawQuery(t, rapid.IntRange(0, depth-1).Draw(t, "depth"))
	and := oneOf(t, " AND ", " and ", " && ", "&&")
	or := oneOf(t, " OR ", " or ", " || ", "||")
	return rapid.SampledFrom([]query{
		{a.text + and + b.text, func(d document) bool { return a.holds(d) && b.holds(d) }},
		{"(" + a.text + ") " + b.text, func(d document) bool { return a.holds(d) && b.holds(d) }},
		{"(" + a.text + or + b.text + ")", func(d document) bool { return a.holds(d) || b.holds(d) }},
		{oneOf(t, "NOT (", "not(", "!(") + a.text + ")", func(d document) bool { return !a.holds(d) }},
	}).Draw(t, "query")
}

func TestSearchFindsWhatAPlainScanFinds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		q := drawQuery(t, rapid.IntRange(0, 3).Draw(t, "depth"))
		f := mustParse(t, q.text)
		for _, d := range rapid.SliceOfN(documents, 3, 3).Draw(t, "documents") {
			want := map[bool]string{true: yes, false: no}[q.holds(d)]
			for _, writer := range slices.Sorted(maps.Keys(writers)) {
				data := writers[writer](d)
				if got := outcome(f, &kgo.Record{Value: data}); got != want {
					t.Fatalf("%s, understood as %s: %q from %s %s", q.text, f, data, writer, got)
				}
			}

			// A record that cannot be decoded may be unknown, but must not get the wrong result.
			damaged := append([]byte("\x00\x00\x00\x00\x08"), writers["Python"](d)...)
			if got := outcome(f, &kgo.Record{Value: damaged}); got != want && got != unknown {
				t.Fatalf("%s, understood as %s: %q %s", q.text, f, damaged, got)
			}
		}
	})
}
