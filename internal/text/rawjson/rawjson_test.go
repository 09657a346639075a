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
