package cdc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
)

// newTestEmitter returns an emitter with one property besides the prefix, and the warnings of an offset.
func newTestEmitter(t *testing.T, task connect.SourceTask, property, value, stored string) *Emitter {
	t.Helper()
	cfg, problems := Properties().Parse(map[string]string{"topic.prefix": "p", property: value})
	s, more := NewSettings(cfg)
	if err := connect.Errors(append(problems, more...)); err != nil {
		t.Fatal(err)
	}
	e := NewEmitter(s, "test", connect.Env{Log: slog.New(slog.DiscardHandler)}, task)
	if _, err := e.Warnings.Restore(stored); err != nil {
		t.Fatal(err)
	}
	return e
}

// causes returns the warnings without the ways in which they end.
func causes(w *Warnings) string {
	var list []string
	for _, message := range w.Messages() {
		cause, _, _ := strings.Cut(message, ". This warning ends")
		list = append(list, cause)
	}
	return strings.Join(list, "|")
}

func TestWarningsLastUntilTheirTopicIsRepaired(t *testing.T) {
	a := TableID{Namespace: "s", Name: "a"}
	b := TableID{Namespace: "s", Name: "b"}
	w := newTestEmitter(t, nil, DivergenceProperty, "warn", "").Warnings
	restart := func(property, value, want string) {
		t.Helper()
		w = newTestEmitter(t, nil, property, value, w.Stored()).Warnings
		if got := causes(w); got != want {
			t.Fatalf("got the warnings %q, want %q", got, want)
		}
	}
	recurring := Warning{Fault: ChangedValues, Table: a, Column: "x", Message: "a.x"}
	w.Add(recurring)
	w.Add(Warning{Fault: ChangedValues, Table: a, Column: "x", Message: "a.x for another cause"})
	w.Add(Warning{Fault: ChangedValues, Table: a, Column: "y", Message: "a.y"})
	w.Add(Warning{Fault: MissingRows, Table: a, Message: "a missing"})
	w.Add(Warning{Fault: StaleRows, Table: a, Message: "a stale"})
	w.Add(Warning{Fault: MissingRows, Table: b, Message: "b missing"})
	w.EndRead(b) // of a reading that is older than the warning
	w.BeginRead(a)
	restart(DivergenceProperty, "warn", "a.x|a.y|a missing|a stale|b missing")

	w.Add(recurring)
	w.EndRead(a)
	restart(DivergenceProperty, "fail", "a.x|a stale|b missing")
	if w.Tolerate(Warning{Fault: MissingRows, Table: a}) || !w.Tolerate(recurring) {
		t.Error("the mode fail must apply to its own faults only")
	}
	restart(DivergenceProperty, "ignore", "a.x")
	restart(convertingProperty, "skip", "")
	if !w.Tolerate(recurring) || w.Stored() != "" {
		t.Errorf("the mode skip stores %q", w.Stored())
	}
}

func TestWarningsAreBounded(t *testing.T) {
	w := newTestEmitter(t, nil, DivergenceProperty, "warn", "").Warnings
	var tables []TableID
	for i := range 3 * maxWarnings {
		tables = append(tables, TableID{Namespace: "s", Name: fmt.Sprint("t", i)})
		w.Add(Warning{Fault: MissingRows, Table: tables[i], Message: "missing"})
	}
	if got := len(w.Messages()); got != maxWarnings+1 {
		t.Errorf("got %d warnings", got)
	}
	for _, id := range tables[:maxWarnings] {
		w.truncated(id)
	}
	if got := causes(w); !strings.HasPrefix(got, "more topics differ") {
		t.Errorf("the unlisted tables are forgotten: %q", got)
	}
}

// outcomeTask gives each record an outcome, and keeps the last offset.
type outcomeTask struct {
	connect.SourceTask
	outcome string
	offset  any
}

func (o *outcomeTask) Advance(p connect.Position) { o.offset = p.Offset }

func (o *outcomeTask) Emit(_ context.Context, r *connect.SourceRecord) error {
	switch {
	case o.outcome == "written":
		r.Done(connect.Origin{}, nil)
	case o.outcome == "dropped":
		r.Done(connect.Origin{Offset: -1}, nil)
	case r.Rejected == nil:
		return errors.New("rejected")
	default:
		r.Rejected(errors.New("rejected"))
	}
	o.Advance(r.Position)
	return nil
}

func TestOnlyAWrittenTruncateEventEndsWarnings(t *testing.T) {
	for _, c := range []struct {
		mode, outcome  string
		earlier, added bool // which warnings the offset has afterwards
		fails          bool
	}{
		{mode: "warn", outcome: "written"},
		{mode: "warn", outcome: "dropped", earlier: true},
		{mode: "warn", outcome: "rejected", earlier: true, added: true},
		{mode: "ignore", outcome: "rejected", earlier: true},
		{mode: "fail", outcome: "rejected", fails: true},
	} {
		task := &outcomeTask{outcome: c.outcome}
		e := newTestEmitter(t, task, DivergenceProperty, c.mode, "")
		table, err := e.settings.NewTable(TableID{Namespace: "s", Name: "t"}, nil, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		e.Warnings.Add(Warning{Fault: ChangedValues, Table: table.ID, Column: "x", Message: "earlier"})
		err = e.Change(t.Context(), &Change{
			Table:    table,
			Op:       Truncate,
			Position: func(Step) connect.Position { return connect.Position{Offset: e.Warnings.Stored()} },
		})
		stored := fmt.Sprint(task.offset)
		earlier := strings.Contains(stored, "earlier")
		added := strings.Contains(stored, "the topic of s.t keeps rows")
		if earlier != c.earlier || added != c.added || (err != nil) != c.fails {
			t.Errorf("%+v: got the offset %s and the error %v", c, stored, err)
		}
	}
}
