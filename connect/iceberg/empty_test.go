package iceberg

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/iceberg/internal/rows"
)

// wantMark checks what a new task reports about db.t. An empty text stands for no warning.
func (r *rig) wantMark(text string) {
	r.tb.Helper()
	warnings := r.open().progress().Warnings
	if (len(warnings) == 0) != (text == "") || !strings.Contains(fmt.Sprint(warnings), text) {
		r.tb.Errorf("got the warnings %q, want %q", warnings, text)
	}
}

func TestEmptyValuesAreWrittenOrMarked(t *testing.T) {
	for name, c := range map[string]struct {
		setting string
		records []string
		rows    []string
		mark    string
	}{
		"the columns follow": {
			records: []string{`{"n":1,"a":[],"o":{}}`, `{"n":2.5,"a":[1],"o":{"x":1}}`},
			rows:    []string{"[1 [] [<nil>]]", "[2.5 [1] [1]]"},
		},
		"one of two follows": {
			records: []string{`{"n":1,"a":[],"o":{}}`, `{"n":2,"a":[1]}`},
			rows:    []string{"[1 []]", "[2 [1]]"},
			mark:    `field "o"`,
		},
		"a column for numbers follows": {
			records: []string{`{"n":1,"a":[]}`, `{"n":2,"a":7}`},
			rows:    []string{"[1 <nil>]", "[2 7]"},
			mark:    `field "a"`,
		},
		"nested": {records: []string{`{"o":{"x":1,"a":[]}}`}, rows: []string{"[[1]]"}, mark: `field "o.a"`},
		"null":   {records: []string{`{"n":1,"a":null}`}, rows: []string{"[1]"}},
		"ignored": {
			setting: rows.UnknownFieldsProperty + "=ignore",
			records: []string{`{"n":1,"a":[]}`},
			rows:    []string{"[1]"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.open(strings.Fields(c.setting)...).write(jsonRecords(t, 0, c.records...)...)
			r.wantRows("db.t", c.rows...)
			r.wantMark(c.mark)
		})
	}
}

func TestAnEmptyValueThatCannotWaitMarksTheTable(t *testing.T) {
	r := newRig(t)
	large := `{"s":"` + strings.Repeat("x", maxUntypedBytes/valueBytesPerRowByte) + `","a":[]}`
	r.open().write(jsonRecords(t, 0, large, `{"a":[1]}`)...)
	r.wantMark(`field "a"`)

	r = newRig(t)
	r.openUpserts().write(newFeed(t).json(`1 => {"v":1,"a":[]}`)...)
	r.wantMark(`field "a"`)
}
