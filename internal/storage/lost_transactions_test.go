package storage

import (
	"context"
	"errors"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// logWithLostMarker returns a log with a plain record at offset 0, a transaction at offset 1 whose
// marker at offset 2 is lost, and a second transaction with the opposite outcome.
func logWithLostMarker(t *testing.T, commit bool) *victim {
	v := &victim{t: t, mem: vfs.NewMem()}
	v.open()
	if err := v.l.SetLeaderEpoch(0); err != nil {
		t.Fatal(err)
	}
	marker := func(commit bool) {
		if a := put(v.l, &Append{Batch: batch.EndTxnMarker(model.Producer{ID: 7}, commit, 0, 1)}); a.Err != nil {
			t.Fatal(a.Err)
		}
	}
	roll := func(base model.Offset) {
		if err := v.l.Roll(base); err != nil {
			t.Fatal(err)
		}
	}
	lead(t, v.l, plain(1, 1, "a"))
	lead(t, v.l, transacted(7, 0, 0, 1, 1))
	roll(0)
	marker(commit)
	roll(2)
	lead(t, v.l, transacted(7, 0, 1, 1, 1))
	marker(!commit)
	v.batches = contents(t, v.l, 0, 1000)
	v.suffer("clean stop", func() {
		if err := v.mem.RemoveAll(v.l.name(2, format.LogSuffix)); err != nil {
			t.Fatal(err)
		}
	})
	return v
}

func TestATransactionWhoseMarkerIsLostIsNotReadAsCommitted(t *testing.T) {
	for _, commit := range []bool{true, false} {
		v := logWithLostMarker(t, commit)
		c, _, err := v.l.ReadCommitted(0, 5, 1000, true)
		if err != nil || c.next != 1 {
			t.Errorf("commit %v: a read from the start ends at %d, want 1: %v", commit, c.next, err)
		}
		c.Close()
		if c, aborted, err := v.l.ReadCommitted(1, 5, 1000, true); !errors.Is(err, ErrCorrupt) {
			t.Errorf("commit %v: the transaction was read, with the aborted ones %v: %v", commit, aborted, err)
			c.Close()
		}
		if _, err := v.l.OpenClosed(context.Background(), 0, 0, func(batch.Batch) {}); !errors.Is(err, ErrCorrupt) {
			t.Errorf("commit %v: its segment was opened for a copy: %v", commit, err)
		}

		v.patch(1)
		c, aborted, err := v.l.ReadCommitted(1, 2, 1000, true)
		if err != nil || c.next != 2 || (len(aborted) == 0) != commit {
			t.Errorf("commit %v, after the repair: up to %d, aborted %v, %v", commit, c.next, aborted, err)
		}
		c.Close()
	}
}
