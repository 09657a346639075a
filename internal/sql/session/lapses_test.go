package session_test

import (
	"testing"

	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/session"
)

func TestALapsePassesThroughViews(t *testing.T) {
	t.Parallel()
	view := func(name, input string) session.Query {
		return session.Query{
			Entry:    catalog.Entry{Name: name, Kind: catalog.View, Inputs: []string{input}},
			Progress: catalog.Progress{State: catalog.Running},
		}
	}
	all := []session.Query{view("a", "b"), view("b", "c"), view("c", "orders"), view("d", "other")}
	session.NoteLapses(all, session.Lapses{"orders": {Cause: "it ended", Remedy: "act"}})
	for _, q := range all {
		want := "stale: topic orders is not updated, because it ended; act"
		if q.Name == "d" {
			want = "running: "
		}
		if got := q.Shown().State + ": " + q.Shown().LastError; got != want {
			t.Errorf("view %s: got %q, want %q", q.Name, got, want)
		}
	}
}
