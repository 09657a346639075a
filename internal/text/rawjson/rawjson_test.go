package rawjson_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/datatest"
	"ottla.dev/ottla/internal/text/rawjson"
)

func TestDialects(t *testing.T) {
	for dialect, expected := range map[rawjson.Dialect]datatest.Dialect{
		rawjson.Jackson:     datatest.Jackson,
		rawjson.JacksonText: datatest.JacksonText,
		rawjson.PostgreSQL:  datatest.PostgreSQL,
		rawjson.Printable:   datatest.Printable,
		rawjson.MongoDB:     datatest.MongoDB,
		rawjson.Go:          datatest.Go,
	} {
		datatest.QuotesStrings(t, expected, func(s string) string {
			return string(rawjson.AppendString([]byte("x"), s, dialect)[1:])
		})
	}
}

// Strings are tested eight bytes at a time, so every byte must be found at every position.
func TestEscapingDoesNotDependOnThePosition(t *testing.T) {
	for c := range 256 {
		s := string([]byte{byte(c)})
		alone := rawjson.AppendString(nil, s, rawjson.MongoDB)
		for n := range 17 {
			before := strings.Repeat("a", n)
			after := strings.Repeat("b", 9)
			want := `"` + before + string(alone[1:len(alone)-1]) + after + `"`
			if got := rawjson.AppendString(nil, before+s+after, rawjson.MongoDB); string(got) != want {
				t.Fatalf("%q at %d: got %s, want %s", s, n, got, want)
			}
		}
	}
}

func TestScanner(t *testing.T) {
	datatest.ValidatesJSON(t, datatest.Syntax{MaxDepth: rawjson.MaxDepth}, func(text string) bool {
		_, ok := rawjson.Validate(text, false)
		return ok
	})
	datatest.ReadsStrings(t, func(quoted string) string {
		it := rawjson.Members("{"+quoted+":1}", false)
		it.Next()
		return it.Name()
	})
}

func TestTypedLiterals(t *testing.T) {
	for text, want := range map[string]bool{
		`[@-1,@d"\""]`: true, `@`: false, `@d`: false, `@d"`: false, `@"a"`: false, `@@1`: false, `@true`: false,
	} {
		if _, ok := rawjson.Validate(text, true); ok != want {
			t.Errorf("%s: got %v", text, ok)
		}
	}
}

func TestInvalidEscapesStay(t *testing.T) {
	if got := rawjson.AppendUnescaped(nil, `C:\users\x\n\`); string(got) != "C:\\users\\x\n\\" {
		t.Errorf("got %q", got)
	}
}

func TestNestingIgnoresStrings(t *testing.T) {
	for text, want := range map[string]int{`1`: 0, `"[{"`: 0, `[[],{"\"]":["\\",[]]}]`: 4} {
		if got := rawjson.Nesting(text); got != want {
			t.Errorf("%s: got %d, want %d", text, got, want)
		}
	}
}
