package storage

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/sys/vfs"
)

func TestTrimmingALogWithoutItsDirectoryAffectsOnlyThatLog(t *testing.T) {
	const start = 20 // in the third segment
	v := newVictim(t)
	v.remove("")()
	if err := v.l.AdvanceStart(start); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
	if err := v.f.Failed(); err != nil {
		t.Fatalf("the log directory has failed: %v", err)
	}
	if err := v.l.Repair().Recover(v.options(), func(l *Log) { v.l = l }); err != nil {
		t.Fatal(err)
	}
	if v.l.StartOffset() != start || v.l.Loss() == nil {
		t.Errorf("the log starts at %d with the loss %+v, want a loss from %d on", v.l.StartOffset(), v.l.Loss(), start)
	}
}

func TestCompactingALogWithoutItsDirectoryAffectsOnlyThatLog(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l, err := f.Open(testPart, testTopic, LogOptions{Config: LogConfig{Compact: true}, Notify: new(watcher)})
	if err != nil {
		t.Fatal(err)
	}
	if err := l.SetLeaderEpoch(0); err != nil {
		t.Fatal(err)
	}
	for i := range 5 {
		lead(t, l, keyed(batch.Plain(0, 0), 10, kv{"key", fmt.Sprint(i)}))
	}
	if err := l.Roll(0); err != nil {
		t.Fatal(err)
	}
	now := time.UnixMilli(100)
	cleaner := f.NewCleaner(CleanerConfig{})
	dirty, err := cleaner.Inspect(l, compacting(), l.EndOffset(), now)
	if err != nil || !dirty.Due {
		t.Fatal(dirty, err)
	}
	if err := mem.RemoveAll(l.dir); err != nil {
		t.Fatal(err)
	}
	if _, err := cleaner.Clean(t.Context(), l, compacting(), dirty, now); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
	if err := f.Failed(); err != nil {
		t.Errorf("the log directory has failed: %v", err)
	}
}
