package output

import (
	"errors"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/text/human"
)

type fruit struct {
	Name   string          `json:"name"`
	Grams  *int64          `json:"grams"`
	Colors []string        `json:"colors"`
	Picked human.Timestamp `json:"picked" show:"wide"`
	Ripe   human.Bool      `json:"ripe" show:"-"`
	Where  map[string]int  `json:"where,omitempty" show:"-"`
	Pests  []pest          `json:"pests,omitempty" show:"rows=pest"`
}

type pest struct {
	Kind string `json:"kind"`
	Legs int    `json:"legs"`
}

func fruits() []fruit {
	return []fruit{
		{
			Name:   "apple",
			Grams:  new(int64(150)),
			Colors: []string{"red", "green"},
			Picked: 1_700_000_000_000,
			Ripe:   true,
			Where:  map[string]int{"tree": 3},
			Pests:  []pest{{"worm", 0}, {"moth", 6}},
		},
		{Name: "no\tname\x1b[2J"},
	}
}

func TestOneItemInEachForm(t *testing.T) {
	for _, c := range []struct{ form, want string }{
		{"text", "name\tapple\t150\tred,green\t2\npest\tapple\tworm\t0\npest\tapple\tmoth\t6\n"},
		{
			"wide",
			"name\tapple\t150\tred,green\t2023-11-14T22:13:20.000Z\t2\npest\tapple\tworm\t0\npest\tapple\tmoth\t6\n",
		},
		{
			"json",
			`{"name":"apple","grams":150,"colors":["red","green"],"picked":"2023-11-14T22:13:20.000Z","ripe":true,` +
				`"where":{"tree":3},"pests":[{"kind":"worm","legs":0},{"kind":"moth","legs":6}]}` +
				"\n",
		},
		{"yaml", `- name: apple
  grams: 150
  colors:
    - red
    - green
  picked: "2023-11-14T22:13:20.000Z"
  ripe: true
  where:
    tree: 3
  pests:
    - kind: worm
      legs: 0
    - kind: moth
      legs: 6
`},
		{`{name}:\t{grams}g\\`, "apple:\t150g\\\n"},
		{
			`{"name": "{name}", "pests": {pests}}`,
			`{"name": "apple", "pests": [{"kind":"worm","legs":0},{"kind":"moth","legs":6}]}` + "\n",
		},
		{`{pests.kind} {where.tree} {where.bush}.\c`, "worm,moth 3 ."},
		{`\{name} {}{ {two words}{ripe}`, "{name} {}{ {two words}yes\n"},
	} {
		if got := printed(t, c.form, fruits()[:1]); got != c.want {
			t.Errorf("-o %s prints\n%s\nwant\n%s", c.form, got, c.want)
		}
	}
}

func printed(t *testing.T, kind string, items any) string {
	t.Helper()
	var f Format
	var out strings.Builder
	if err := f.Set(kind); err != nil {
		t.Fatal(err)
	}
	if err := f.Print(&out, items); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// Names are untrusted input, so they must not break a line or inject terminal escape sequences.
func TestControlCharactersAreEscapedInTables(t *testing.T) {
	if got, want := printed(t, "text", fruits()[1:]), `name	no\tname\x1b[2J	-	-	0`+"\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLayoutRejectsUnknownFields(t *testing.T) {
	for _, kind := range []string{"{nam}", "{pests.wings}"} {
		var f Format
		if err := f.Set(kind); err != nil {
			t.Fatal(err)
		}
		err := f.Print(new(strings.Builder), []fruit(nil))
		if !errors.As(err, new(*UnknownFieldError)) {
			t.Errorf("%s: %v", kind, err)
		}
	}
}

func TestYAMLQuotesWhatIsNotPlainText(t *testing.T) {
	type one struct {
		V any `json:"v"`
	}
	for _, c := range []struct {
		v    any
		want string
	}{
		{"orders-0", "orders-0"},
		{"", `""`},
		{"no", `"no"`},
		{"1.5", `"1.5"`},
		{"a: b #c", `'a: b #c'`},
		{"a\nb\n", "|\n    a\n    b"},
		{nil, "null"},
		{1.5, "1.5"},
		{[]string{}, "[]"},
		{map[string]any{}, "{}"},
		{[][]int{{1, 2}, {}}, "\n    - - 1\n      - 2\n    - []"},
	} {
		sep := " "
		if strings.HasPrefix(c.want, "\n") {
			sep = ""
		}
		if got, want := printed(t, "yaml", []one{{c.v}}), "- v:"+sep+c.want+"\n"; got != want {
			t.Errorf("%v:\ngot  %q\nwant %q", c.v, got, want)
		}
	}
}
