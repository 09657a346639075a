package yamltext

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
	"pgregory.net/rapid"
)

func converted(t rapid.TB, text string) string {
	node, err := FromJSON(json.NewDecoder(strings.NewReader(text)))
	if err != nil {
		t.Fatal(err)
	}
	out, err := Append(nil, node)
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

func TestStringsThatSomeParserReadsAsAnotherTypeAreQuoted(t *testing.T) {
	for _, text := range []string{
		"", "on", "No", "y", "true", "null", "~", "<<", "=", "1e3", "1e999", "010", "0o17", "0b11", "1_000", "12:30",
		"0xffffffffffffffffff", ".5", "-.inf", ".NaN", "2001-12-14", "2001-12-14 21:59:43.10 -5",
	} {
		if got := converted(t, strconv.Quote(text)); got != strconv.Quote(text)+"\n" {
			t.Errorf("%q became %q", text, got)
		}
	}
}

func TestKeysKeepTheirOrderAndNumbersTheirValues(t *testing.T) {
	got := converted(t, `{"z":[1e3,1.5E-7,12345678901234567890123,1.10],"on":{},"a":[null,true,"host:9092"]}`)
	const want = `z:
  - 1.0e+3
  - 1.5e-7
  - 12345678901234567890123
  - 1.10
"on": {}
a:
  - null
  - true
  - host:9092
`
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestStringsReadBack(t *testing.T) {
	texts := rapid.StringOf(rapid.RuneFrom([]rune("a1 \n\t\r-:#'\"\\|>.ä\u0085\u2028\ufeff😀")))
	rapid.Check(t, func(t *rapid.T) {
		text := texts.Draw(t, "text")
		object, _ := json.Marshal([]map[string]string{{text: text}})
		out := converted(t, string(object))
		var back []map[string]string
		if err := yaml.Unmarshal([]byte(out+out), &back); err != nil || len(back) != 2 || back[0][text] != text {
			t.Fatalf("%q reads back as %q: %v", out, back, err)
		}
	})
}
