package cdc

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/repair"
)

// fakeWorker runs one connector repeatedly. It keeps the repairs of the last offset.
type fakeWorker struct {
	connect.SourceTask
	repair.Worker[*connect.SourceRecord]

	colliding string // the topic that cannot be created
	keepsAll  bool   // the topics are not compacted
	offset    string
	topics    []string // of the records
	tables    []connectstatus.Table
}

func (*fakeWorker) HasOutbox() bool { return false }

func (*fakeWorker) Route(r *connect.SourceRecord, _ bool) repair.Route {
	return repair.Route{Topic: r.Topic, Event: true}
}

func (w *fakeWorker) Report(tables []connectstatus.Table, _ []connectstatus.Request) {
	w.tables = tables
}

func (w *fakeWorker) Advance(p connect.Position) {
	if offset, moves := p.Offset.(string); moves {
		w.offset = offset
	}
}

func (w *fakeWorker) Emit(_ context.Context, r *connect.SourceRecord) error {
	switch {
	case r.Topic == w.colliding:
		r.NeedsTopic(errors.New("it collides"))
	case r.Key == nil && !w.keepsAll:
		r.NeedsKey(errors.New("it has no key"))
	default:
		w.topics = append(w.topics, r.Topic)
	}
	w.Advance(r.Position)
	return nil
}

// start starts a task. properties are names and values in turn.
func (w *fakeWorker) start(t *testing.T, properties ...string) *Emitter {
	t.Helper()
	config := map[string]string{}
	for i := 0; i < len(properties); i += 2 {
		config[properties[i]] = properties[i+1]
	}
	s, problems := settingsWith(t, config)
	e := NewEmitter(s, "test", connect.Env{Log: slog.New(slog.DiscardHandler)}, w)
	if err := errors.Join(connect.Errors(problems), e.Repairs.Restore(w.offset, w.offset != "")); err != nil {
		t.Fatal(err)
	}
	return e
}

// insert emits a row of a table with a key, after edits to that table.
func (w *fakeWorker) insert(t *testing.T, e *Emitter, id TableID, edits ...func(*Table)) {
	t.Helper()
	table, err := e.settings.NewTable(id, []Column{text("id", 1)}, []string{"id"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, edit := range edits {
		edit(table)
	}
	position := func(Step) connect.Position { return connect.Position{Offset: e.Repairs.Stored()} }
	row := &Change{Table: table, Op: Create, After: []any{"1"}, Position: position}
	if err := e.Change(t.Context(), row); err != nil {
		t.Fatal(err)
	}
}

func (w *fakeWorker) expectRecords(t *testing.T, want int) {
	t.Helper()
	if len(w.topics) != want {
		t.Errorf("got %d records, want %d", len(w.topics), want)
	}
}

// expectSuspended checks the tables in the status. Each of causes is a part of one's detail.
func (w *fakeWorker) expectSuspended(t *testing.T, causes ...string) {
	t.Helper()
	if len(w.tables) != len(causes) {
		t.Fatalf("got the tables %v, want %q", w.tables, causes)
	}
	for i, table := range w.tables {
		if table.State != connectstatus.TableSuspended || !strings.Contains(table.Detail, causes[i]) {
			t.Errorf("got %v, want a suspension with %q", table, causes[i])
		}
	}
}

// earlierRelease is the state of a connector that had its first start in a release with automatic repairs.
const earlierRelease = `{"new":true}`

func TestOnlyAConnectorWithExactValuesStopsAtAValue(t *testing.T) {
	for _, c := range []struct {
		offset     string
		properties []string
		want       string
	}{
		{want: "warns"},
		{properties: []string{"snapshot.mode", "initial_only"}, want: "warns"},
		{properties: []string{exactProperty, "true"}, want: "suspends"},
		{properties: []string{exactProperty, "true", repair.ModeProperty, "manual"}, want: "suspends"},
		{properties: []string{exactProperty, "true", DivergenceProperty, "warn"}, want: "suspends"},
		{properties: []string{exactProperty, "true", "snapshot.mode", "initial_only"}, want: "fails"},
		{properties: []string{exactProperty, "true", convertingProperty, "warn"}, want: "warns"},
		{offset: `{"new":true,"strict":true}`, want: "suspends"},
		{offset: `{"new":true,"strict":true}`, properties: []string{exactProperty, "false"}, want: "warns"},
		{want: "suspends", properties: []string{ // as the capture command of the last release wrote them
			"snapshot.mode", "when_needed", "producer.override.compression.type", "zstd",
			"topic.creation.default.retention.bytes", "-1", "decimal.handling.mode", "precise",
		}},
		{properties: []string{convertingProperty, "fail"}, want: "fails"},
		{properties: []string{convertingProperty, "warn"}, want: "warns"},
		{properties: []string{convertingProperty, "skip"}, want: "is silent"},
		{offset: earlierRelease, want: "warns"},
		{offset: "{}", properties: []string{repair.ModeProperty, "auto"}, want: "warns"},
	} {
		w := &fakeWorker{offset: c.offset}
		w.offset = cmp.Or(w.start(t, c.properties...).Repairs.Stored(), "{}") // an empty state is an offset too
		e := w.start(t, c.properties...)
		id := TableID{Namespace: "s", Name: "t"}
		err := e.Warnings.Accept(Warning{Fault: ChangedValues, Table: id, Column: "n"}, errors.New("NaN"))
		if IsTableError(err) {
			err = e.Repairs.RejectRow(id, err)
		}
		got := "is silent"
		switch {
		case err != nil:
			got = "fails"
		case e.Repairs.Suspended(id):
			got = "suspends"
		case e.Warnings.Stored() != "":
			got = "warns"
		}
		if got != c.want {
			t.Errorf("%+v: the task %s", c, got)
		}
	}
}

func TestNewConnectorSuspendsATableInsteadOfSkippingOrMiskeyingRows(t *testing.T) {
	for cause, edit := range map[string]func(*Table){
		"the records of s.t are skipped: it collides": func(table *Table) { table.Topic = "taken" },
		"the key is incomplete":                       func(table *Table) { table.WrongKey = "the key is incomplete" },
		"cleanup.policy=compact": func(table *Table) {
			table.Key = nil
			table.HasUniqueIndex = true
		},
	} {
		id := TableID{Namespace: "s", Name: "t"}
		w := &fakeWorker{colliding: "taken"}
		e := w.start(t)
		w.insert(t, e, id, edit)
		w.expectSuspended(t, cause)
		if !strings.Contains(w.offset, connectstatus.TableSuspended) {
			t.Errorf("%s: the offset after the row is %s", cause, w.offset)
		}
		w.insert(t, e, TableID{Namespace: "s", Name: "other"})
		w.expectRecords(t, 1)

		w = &fakeWorker{colliding: "taken", offset: earlierRelease}
		e = w.start(t)
		w.insert(t, e, id, edit)
		w.expectSuspended(t)
		if got := causes(e.Warnings); !strings.Contains(got, cause) {
			t.Errorf("an existing connector has the warnings %q, want %q", got, cause)
		}
	}
}

func TestTableThatHasLostItsWholeKeyGoesOnWithAWarning(t *testing.T) {
	w := &fakeWorker{keepsAll: true}
	e := w.start(t)
	w.insert(t, e, TableID{Namespace: "s", Name: "t"}, func(table *Table) {
		table.Key = nil
		table.WrongKey = "the key is not sent"
	})
	w.expectRecords(t, 1)
	if got := causes(e.Warnings); got != "the key is not sent" {
		t.Errorf("got the warnings %q", got)
	}
}
