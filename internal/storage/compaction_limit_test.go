package storage

import (
	"context"
	"slices"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// fakeReplicas have compacted their logs up to a fixed offset.
type fakeReplicas struct {
	cleaned model.Offset
	held    int64
}

func (r *fakeReplicas) CleanedOffset(context.Context) model.Offset { return r.cleaned }
func (r *fakeReplicas) Held(records int64)                         { r.held = records }

// appendAndCompact appends a record and compacts the whole log at the given time.
func appendAndCompact(t *testing.T, l *Log, others Replicas, now int64) {
	t.Helper()
	put(l, &Append{Batch: keyed(batch.Plain(0, 0), 1, kv{"filler", "x"})})
	if err := l.do(func(l *Log) error { return l.roll(l.EndOffset(), l.EndOffset()) }); err != nil {
		t.Fatal(err)
	}
	c := l.logDir.NewCleaner(CleanerConfig{})
	d, err := c.Inspect(l, compacting(), l.EndOffset(), time.UnixMilli(now))
	if err != nil {
		t.Fatal(err)
	}
	d.replicas = others
	if done, err := c.Clean(t.Context(), l, compacting(), d, time.UnixMilli(now)); !done {
		t.Fatalf("not compacted: %v", err)
	}
}

func TestTombstonesAndMarkersWaitForTheOtherReplicas(t *testing.T) {
	l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{Compact: true, DeleteDelayMs: -1})
	put(l, &Append{Batch: keyed(batch.Plain(0, 0), 1, kv{"a", "1"})})
	put(l, &Append{Batch: keyed(batch.Plain(0, 0), 1, kv{"a", ""})})
	put(l, &Append{Batch: batch.EndTxnMarker(model.Producer{ID: 3}, false, 0, 1)})
	l.ExpireProducers(time.UnixMilli(1<<40), noLimit) // or its marker would remain as an empty batch
	for i, step := range []struct {
		others model.Offset
		want   []string
		held   int64
	}{
		{model.NoOffset, []string{"1 a deleted", "2 marker", "3 filler=x"}, 0},
		{model.NoOffset, []string{"1 a deleted", "2 marker", "4 filler=x"}, 2},
		{1, []string{"1 a deleted", "2 marker", "5 filler=x"}, 2},
		{5, []string{"2 marker", "6 filler=x"}, 1}, // they have not compacted as far as this log
		{7, []string{"7 filler=x"}, 0},
	} {
		others := &fakeReplicas{cleaned: step.others}
		appendAndCompact(t, l, others, int64(i+1)*10_000)
		if got := records(t, l); !slices.Equal(got, step.want) || others.held != step.held {
			t.Fatalf("compaction %d: %q with %d held, want %q with %d", i, got, others.held, step.want, step.held)
		}
	}
}

func TestADeleteHorizonFromAWrongClockIsReplaced(t *testing.T) {
	l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{Compact: true, DeleteDelayMs: -1})
	put(l, &Append{Batch: keyed(batch.Plain(0, 0), 1, kv{"a", ""})})
	appendAndCompact(t, l, nil, (400 * 24 * time.Hour).Milliseconds())
	appendAndCompact(t, l, nil, 10_000)
	if got, want := records(t, l), []string{"0 a deleted", "2 filler=x"}; !slices.Equal(got, want) {
		t.Fatalf("after the clock was corrected: %q, want %q", got, want)
	}
	appendAndCompact(t, l, nil, 20_000)
	if got, want := records(t, l), []string{"3 filler=x"}; !slices.Equal(got, want) {
		t.Fatalf("after delete.retention.ms: %q, want %q", got, want)
	}
}
