package cdc

import (
	"context"
	"errors"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/repair"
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

func TestSecondTableOfATopicIsSuspendedInEveryRun(t *testing.T) {
	first := TableID{Namespace: "s", Name: "订单"}
	second := TableID{Namespace: "s", Name: "客户"}
	w := &fakeWorker{}
	start := func(tables ...TableID) *Emitter {
		t.Helper()
		e := w.start(t)
		if err := e.ClaimTopics(t.Context(), tables); err != nil {
			t.Fatal(err)
		}
		return e
	}
	w.insert(t, start(first), first)

	// The owner is idle, comes last, and in the end is not even captured.
	for _, captured := range [][]TableID{{second, first}, {second}} {
		e := start(captured...)
		w.expectSuspended(t, "s.客户 would share the topic p.s.__ with s.订单")
		e.Repairs.Resume(second)
		w.insert(t, e, second)
		w.expectRecords(t, 1)
	}

	e := start(first)
	w.expectSuspended(t)
	if warnings := e.Warnings.Messages(); len(warnings) > 0 {
		t.Errorf("a table that never had a topic leaves the warnings %q", warnings)
	}

	w.mark = repair.Mark{} // the topic is deleted
	w.insert(t, start(second), second)
	w.expectRecords(t, 2)
}

// No offset names such a table, so it must come first.
func TestTableWhoseNameIsTheTopicsKeepsIt(t *testing.T) {
	w := &fakeWorker{}
	tables := []TableID{{Namespace: "s", Name: "a b"}, {Namespace: "s", Name: "a_b"}}
	if err := w.start(t).ClaimTopics(t.Context(), tables); err != nil {
		t.Fatal(err)
	}
	w.expectSuspended(t, "s.a b would share the topic p.s.a_b with s.a_b")
}
