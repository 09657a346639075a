package sink

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// parseChanges reads changes such as "u1 d1 u2!": an upsert or delete, a key, and ! if it cannot move.
func parseChanges(text string) (changes []change) {
	statements := map[byte]*statement{
		'u': {Statement: database.Statement{Op: database.Upsert}},
		'd': {Statement: database.Statement{Op: database.Delete}},
	}
	for word := range strings.FieldsSeq(text) {
		name, fixed := strings.CutSuffix(word, "!")
		changes = append(changes, change{
			statement: statements[name[0]],
			key:       name[1:],
			values:    []any{name},
			movable:   !fixed,
		})
	}
	return changes
}

func TestPlan(t *testing.T) {
	for input, want := range map[string]string{
		"u1 u1 d1 d1 u2 u2 d2 u3": "[[u1] [u2] [u3]] [[u1] [u2]] [[d1] [d1] [d2]]",
		"u1 u2 u3 u4 u1":          "[[u1] [u2] [u3]] [[u4] [u1]]",
		"u1 da uA":                "[[u1]] [[da]] [[uA]]",
		"u1 d2! u3":               "[[u1]] [[d2]] [[u3]]",
		"u1 d2 u3!":               "[[u1]] [[d2]] [[u3]]",
		"u1! u2! u1!":             "[[u1] [u2]] [[u1]]",
	} {
		batches, _ := plan(parseChanges(input), 3, true)
		var got []string
		for _, b := range batches {
			got = append(got, fmt.Sprint(b.Rows))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, want %s", input, got, want)
		}
	}
}

func TestReduce(t *testing.T) {
	var got []any
	for _, c := range reduce(parseChanges("u1 u2 u1 d2 d3 u3")) {
		got = append(got, c.values[0])
	}
	if want := "[u1 d2 d3 u3]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}
