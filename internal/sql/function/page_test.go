package function

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/data/value"
)

var write = flag.Bool("write", false, "write the reference page")

const pagePath = "../../../docs/users/sql-functions.md"

// The page's introduction is written by hand, and everything after this line is generated.
const marker = "<!-- The rest of this page is generated: go generate ./internal/sql/function -->\n"

func code(s string) string { return "`" + s + "`" }

func (s *Signature) form() string {
	if s.Syntax != "" {
		return code(s.Syntax)
	}
	var names []string
	for i, p := range s.Params {
		name := p.String()
		if i >= len(s.Params)-s.Optional {
			name = "[" + name + "]"
		}
		names = append(names, name)
	}
	if s.Variadic {
		names = append(names, "…")
	}
	form := code(s.Name + "(" + strings.Join(names, ", ") + ")")
	last := len(names) - 1
	switch {
	case !Index{s.Name: {*s}}.IsCallable(s.Name):
		form = code(names[0] + " " + s.Name + " " + names[1])
	case s.WithinGroup:
		form = code(s.Name + "(" + strings.Join(names[:last], ", ") + ") WITHIN GROUP (ORDER BY " + names[last] + ")")
	}
	for _, alias := range s.Aliases {
		form += ", " + code(alias)
	}
	return form
}

func TestReferencePageIsCurrent(t *testing.T) {
	page, err := os.ReadFile(pagePath)
	if err != nil {
		t.Fatal(err)
	}
	want, _, _ := strings.Cut(string(page), marker)
	want += marker
	for _, section := range Table() {
		want += fmt.Sprintf("\n## %s\n\n| Function | Returns | Meaning | Example | Result |\n|---|---|---|---|---|\n",
			section.Title)
		for _, s := range section.Signatures {
			if s.Doc == "" {
				continue
			}
			if s.Set {
				s.Returns = "rows of " + s.Returns
			}
			for _, cell := range []string{s.form(), s.Returns, s.Doc, code(s.Example), code(s.Result)} {
				want += "| " + strings.ReplaceAll(cell, "|", `\|`) + " "
			}
			want += "|\n"
		}
	}
	if *write {
		if err := os.WriteFile(pagePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(page) != want {
		t.Errorf("%s is outdated; run go generate ./internal/sql/function", pagePath)
	}
}

func TestTableIsConsistent(t *testing.T) {
	rules := []string{
		"", likeFirst, likeLast, likeAll, likeMoment, likeJoined, likeSum, otherZoning, arrayOfFirst, elementOfList,
		likeDocument, arrayOfValue,
	}
	for name, f := range NewIndex() {
		for _, s := range f {
			if _, err := value.ParseType(s.Returns); err != nil && !slices.Contains(rules, s.Returns) {
				t.Errorf("%s: %v", name, err)
			}
			if s.TakesNull != f[0].TakesNull || (s.fold != nil) != f.IsAggregate() {
				t.Errorf("the signatures of %s disagree", name)
			}
		}
	}
}
