package cdc

import (
	"context"
	"errors"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
)

// topicTask rejects one topic as the worker does, and keeps all offsets.
type topicTask struct {
	connect.SourceTask
	colliding string
	offsets   []string
}

func (k *topicTask) Advance(p connect.Position) {
	if p.Partition != "" {
		k.offsets = append(k.offsets, p.Offset.(string))
	}
}

func (k *topicTask) Emit(_ context.Context, r *connect.SourceRecord) error {
	if r.Topic == k.colliding {
		if r.NeedsTopic == nil {
			return errors.New("collides")
		}
		r.NeedsTopic(errors.New("collides"))
	}
	k.Advance(r.Position)
	return nil
}

// insertInto emits a row of each table.
func insertInto(t *testing.T, e *Emitter, tables ...string) error {
	t.Helper()
	for _, name := range tables {
		table, err := e.settings.NewTable(TableID{Namespace: "s", Name: name}, nil, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		position := func(Step) connect.Position { return connect.Position{Partition: "p", Offset: e.Warnings.Stored()} }
		if err := e.Change(t.Context(), &Change{Table: table, Op: Create, Position: position}); err != nil {
			return err
		}
	}
	return nil
}

func TestTablesWithOneTopicHaveOneWarning(t *testing.T) {
	const want = "s.客户 and s.订单 both have the topic p.s.__,"
	stored := ""
	for _, order := range [][]string{{"订单", "other", "客户", "订单"}, {"客户", "订单"}} {
		task := &topicTask{}
		e := newTestEmitter(t, task, DivergenceProperty, "warn", stored)
		if err := insertInto(t, e, order...); err != nil || len(task.offsets) != len(order) {
			t.Fatalf("got %d records and the error %v", len(task.offsets), err)
		}
		if got := e.Warnings.Messages(); len(got) != 1 || !strings.HasPrefix(got[0], want) {
			t.Errorf("got the warnings %q", got)
		}
		stored = task.offsets[len(order)-1]
	}
	err := insertInto(t, newTestEmitter(t, &topicTask{}, DivergenceProperty, "fail", ""), "订单", "客户")
	if err == nil || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("got the error %v", err)
	}
}

func TestTableWithoutATopicIsSkipped(t *testing.T) {
	task := &topicTask{colliding: "p.s.a_b"}
	if err := insertInto(t, newTestEmitter(t, task, DivergenceProperty, "warn", ""), "a_b", "a.b"); err != nil {
		t.Fatal(err)
	}
	if len(task.offsets) != 2 || !strings.Contains(task.offsets[0], "the records of s.a_b are skipped: collides") {
		t.Errorf("got the offsets %q, want the warning in the first of two", task.offsets)
	}
	if insertInto(t, newTestEmitter(t, task, DivergenceProperty, "fail", ""), "a_b") == nil {
		t.Error("the mode fail skips the table")
	}
}

func TestEachTableKeepsATopicOfItsOwn(t *testing.T) {
	first := TableID{Namespace: "s", Name: "订单"}
	second := TableID{Namespace: "s", Name: "客户"}
	spaced := TableID{Namespace: "s", Name: "a b"}
	plain := TableID{Namespace: "s", Name: "a_b"}
	w := &fakeWorker{}
	e := w.start(t)
	w.insert(t, e, first)
	w.insert(t, e, plain)

	// The owners are idle and come last, and in the end they are not even captured.
	for _, captured := range [][]TableID{{second, first, spaced, plain}, {second, spaced}} {
		e = w.start(t)
		if err := e.ClaimTopics(captured); err != nil {
			t.Fatal(err)
		}
		w.insert(t, e, second)
		w.insert(t, e, spaced)
	}
	const want = "p.s.__ p.s.a_b p.s.__-2231ab2c p.s.a_b-077de8c3 p.s.__-2231ab2c p.s.a_b-077de8c3"
	if got := strings.Join(w.topics, " "); got != want || e.Warnings.Stored() != "" {
		t.Errorf("got the topics %s and the warnings %s, want %s", got, e.Warnings.Stored(), want)
	}
}

func TestTablesThatStartTogetherGetTopicsInAnyOrder(t *testing.T) {
	a := TableID{Namespace: "s", Name: "订单"}
	b := TableID{Namespace: "s", Name: "客户"}
	for _, captured := range [][]TableID{{a, b}, {b, a}} {
		w := &fakeWorker{}
		for range 2 { // also after a restart
			e := w.start(t)
			if err := e.ClaimTopics(captured); err != nil {
				t.Fatal(err)
			}
			w.insert(t, e, a)
			w.insert(t, e, b)
		}
		const want = "p.s.__-34feb30a p.s.__-2231ab2c "
		if got := strings.Join(w.topics, " ") + " "; got != want+want {
			t.Errorf("got the topics %s for %v", got, captured)
		}
	}
}

func TestTableThatSpellsOutItsTopicKeepsItAmongRivals(t *testing.T) {
	plain := TableID{Namespace: "s", Name: "a_b"}
	w := &fakeWorker{}
	e := w.start(t)
	captured := []TableID{{Namespace: "s", Name: "a b"}, {Namespace: "s", Name: "a$b"}, plain}
	if err := e.ClaimTopics(captured); err != nil {
		t.Fatal(err)
	}
	w.insert(t, e, plain)
	if got := strings.Join(w.topics, " "); got != "p.s.a_b" {
		t.Errorf("got the topic %s", got)
	}
}

func TestTableWithoutATopicLeavesNoWarningOnceItIsExcluded(t *testing.T) {
	w := &fakeWorker{colliding: "p.s.a_b"}
	w.insert(t, w.start(t), TableID{Namespace: "s", Name: "a_b"})
	w.expectSuspended(t, "it collides")
	e := w.start(t)
	if err := e.ClaimTopics(nil); err != nil || len(e.Warnings.Messages()) > 0 {
		t.Errorf("got the error %v and the warnings %q", err, e.Warnings.Messages())
	}
	w.expectSuspended(t)
}
