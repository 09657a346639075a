package storage

import (
	"errors"
	"slices"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/producer"
	"ottla.dev/ottla/internal/sys/vfs"
)

// verified appends a transactional batch that must be verified.
func verified(l *Log, epoch int16, seq int32, g producer.Guard, bumps bool) *Append {
	return put(l, &Append{Batch: transacted(1, epoch, seq, 1, 1), Verify: true, Guard: g, Bumps: bumps})
}

func end(l *Log, epoch int16, version int16) error {
	return put(l, &Append{
		Batch:      batch.EndTxnMarker(model.Producer{ID: 1, Epoch: epoch}, true, 0, 1),
		TxnVersion: version,
	}).Err
}

// A transactional batch opens a transaction only after verification (KIP-890).
func TestATransactionIsOpenedByVerifiedRecordsOnly(t *testing.T) {
	l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{})
	a := verified(l, 0, 0, 0, false)
	if !errors.Is(a.Err, producer.ErrUnverified) || a.Guard == 0 || l.EndOffset() != 0 {
		t.Fatalf("not verified: %v, guard %d", a.Err, a.Guard)
	}
	g := a.Guard
	if a = verified(l, 0, 1, 0, false); !errors.Is(a.Err, producer.ErrUnverified) || a.Guard != g {
		t.Fatalf("the next batch: %v, guard %d, want to join %d", a.Err, a.Guard, g)
	}
	if a = verified(l, 0, 1, g, false); !errors.Is(a.Err, producer.ErrSequence) {
		t.Fatalf("the second batch first: %v", a.Err)
	}
	for seq := range int32(3) {
		if a = verified(l, 0, seq, g*producer.Guard(1-min(seq, 1)), false); a.Err != nil { // an open transaction needs no guard
			t.Fatalf("batch %d: %v", seq, a.Err)
		}
	}
	if a = verified(l, 0, 1, 0, false); a.Err != nil || !a.Duplicate {
		t.Fatalf("again: %v", a.Err)
	}
	if err := end(l, 0, 0); err != nil {
		t.Fatal(err)
	}
	if a = verified(l, 0, 3, g, false); !errors.Is(a.Err, producer.ErrUnverified) || a.Guard == g {
		t.Fatalf("with the guard of a transaction that has ended: %v", a.Err)
	}
	if a = verified(l, 0, 3, 0, false); !errors.Is(a.Err, producer.ErrUnverified) || a.Guard == g {
		t.Fatalf("the next transaction: %v, guard %d", a.Err, a.Guard)
	}
}

func TestAMarkerEndsAVerification(t *testing.T) {
	l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{})
	g := verified(l, 0, 0, 0, false).Guard
	if err := end(l, 0, 0); err != nil {
		t.Fatal(err)
	}
	if a := verified(l, 0, 0, g, false); !errors.Is(a.Err, producer.ErrUnverified) || a.Guard == g {
		t.Fatalf("after the marker: %v", a.Err)
	}
}

// A producer whose epoch is bumped for each transaction starts each one at sequence 0.
func TestWithEpochsOfItsOwnATransactionBeginsWithSequenceZero(t *testing.T) {
	l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{})
	g := verified(l, 0, 5, 0, true).Guard
	if a := verified(l, 0, 5, g, true); !errors.Is(a.Err, producer.ErrSequence) {
		t.Fatalf("sequence 5: %v", a.Err)
	}
	g = verified(l, 0, 0, 0, true).Guard
	if a := verified(l, 0, 0, g, true); a.Err != nil {
		t.Fatalf("sequence 0: %v", a.Err)
	}
	if err := end(l, 0, 2); !errors.Is(err, producer.ErrProducerEpoch) {
		t.Fatalf("a marker of the records' epoch: %v", err)
	}
	for range 2 { // the coordinator resends the marker after a lost response
		if err := end(l, 1, 2); err != nil {
			t.Fatalf("a marker of the next epoch: %v", err)
		}
	}
	if err := end(l, 0, 2); !errors.Is(err, producer.ErrProducerEpoch) {
		t.Fatalf("a marker of an older epoch: %v", err)
	}
}

func TestRejectedOrExpiredVerificationIsInvalid(t *testing.T) {
	now := time.Now()
	c := testLogDirConfig(vfs.NewMem())
	c.Now = func() time.Time { return now }
	f, err := OpenLogDir(c)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close(-1)
	l := openPart(t, f, LogConfig{ProducerExpireMs: 1000})
	g := verified(l, 0, 0, 0, false).Guard
	l.Unverify(1, g+1)
	if again := verified(l, 0, 0, 0, false).Guard; again != g {
		t.Errorf("somebody else's refusal ended it: %d, then %d", g, again)
	}
	l.Unverify(1, g)
	if a := verified(l, 0, 0, g, false); !errors.Is(a.Err, producer.ErrUnverified) {
		t.Errorf("refused: %v", a.Err)
	}
	g = verified(l, 0, 0, 0, false).Guard
	l.ExpireProducers(now.Add(2*time.Second), noLimit)
	if a := verified(l, 0, 0, g, false); !errors.Is(a.Err, producer.ErrUnverified) {
		t.Errorf("forgotten: %v", a.Err)
	}
}

// A rejected batch is retried. Batches that the producer sent after it must not be appended first.
func TestOrderIsKeptAfterRejection(t *testing.T) {
	l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{})
	l.Unverify(1, verified(l, 0, 0, 0, false).Guard)
	g := verified(l, 0, 1, 0, false).Guard
	if a := verified(l, 0, 1, g, false); !errors.Is(a.Err, producer.ErrSequence) {
		t.Fatalf("the second batch first: %v", a.Err)
	}
	for seq := range int32(2) {
		if a := verified(l, 0, seq, g, false); a.Err != nil {
			t.Fatalf("batch %d: %v", seq, a.Err)
		}
	}
}

// A coordinator's batches are admitted before they are appended, and have no sequence numbers.
func TestCoordinatorAppendsAreAdmittedFirst(t *testing.T) {
	l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{})
	by := model.Producer{ID: 1, Epoch: 3}
	g, open, err := l.Verify(by, true)
	if err != nil || open || g == 0 {
		t.Fatalf("guard %d, open %v, %v", g, open, err)
	}
	if err := l.AdmitTxn(by, g+1); !errors.Is(err, producer.ErrUnverified) {
		t.Errorf("another guard: %v", err)
	}
	if err := l.AdmitTxn(by, g); err != nil {
		t.Error(err)
	}
	for range 2 {
		if a := put(l, &Append{Batch: transacted(1, 3, -1, 2, 1), Coordinated: true}); a.Err != nil || a.Duplicate {
			t.Fatalf("append: %v, duplicate %v", a.Err, a.Duplicate)
		}
	}
	if g, open, err = l.Verify(by, true); err != nil || !open || g != 0 {
		t.Errorf("once it is open: guard %d, open %v, %v", g, open, err)
	}
	if err := l.AdmitTxn(
		model.Producer{ID: 1, Epoch: 2}, producer.Unchecked,
	); !errors.Is(err, producer.ErrProducerEpoch) {
		t.Errorf("an older life of it: %v", err)
	}
	if err := l.AdmitMarker(by, 0, 2); !errors.Is(err, producer.ErrProducerEpoch) {
		t.Errorf("a marker of the same epoch: %v", err)
	}
	if err := l.AdmitMarker(by, 0, 1); err != nil {
		t.Error(err)
	}
	if _, ok := l.OldestTxn(); !ok {
		t.Error("no transaction is open")
	}
}

// DeleteRecords may delete the first records of an open transaction. The last stable offset must
// never be below the log start offset.
func TestStableIsNotBeforeTheStart(t *testing.T) {
	l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{})
	for seq := range int32(3) {
		lead(t, l, transacted(1, 0, seq, 1, 1))
	}
	if got := l.LastStable(3); got != 0 {
		t.Errorf("stable %d", got)
	}
	if err := l.RaiseStart(2, testCause); err != nil {
		t.Fatal(err)
	}
	if got := l.LastStable(3); got != 2 {
		t.Errorf("stable %d, the log begins at 2", got)
	}
}

// A read returns only the aborted transactions that overlap its chunk, not all later ones.
func TestAbortedTransactionsAreThoseOfTheChunk(t *testing.T) {
	l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{IndexInterval: 300})
	for n := range int64(30) { // one batch of 5 records and a marker each
		lead(t, l, transacted(n, 0, 0, 5, 1))
		if a := put(l, &Append{Batch: batch.EndTxnMarker(model.Producer{ID: n}, n%2 == 0, 0, 1)}); a.Err != nil {
			t.Fatal(a.Err)
		}
	}
	size := l.Size()
	for _, from := range []model.Offset{0, 1, 6, 60, 100} {
		for most := int64(1); most < size; most += 17 {
			c, txns, err := l.ReadCommitted(from, l.EndOffset(), most, true)
			if err != nil {
				t.Fatal(err)
			}
			b := make([]byte, c.Len())
			if _, err := c.ReadAt(b, 0); err != nil {
				t.Fatal(err)
			}
			var want []int64
			for len(b) > 0 {
				n, err := batch.Peek(b)
				if err != nil || n > len(b) {
					break
				}
				one := batch.Batch(b[:n])
				if id := one.Producer().ID; id%2 == 1 && (len(want) == 0 || want[len(want)-1] != id) {
					want = append(want, id)
				}
				b = b[n:]
			}
			var got []int64
			for _, x := range txns {
				got = append(got, x.Producer)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("from %d, %d bytes: aborted %v, want %v", from, most, got, want)
			}
			c.Close()
		}
	}
}

// A coordinator's records have no sequence numbers, in the log or in producer snapshots.
func TestASnapshotHasProducersWithoutSequence(t *testing.T) {
	l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{})
	if a := put(l, &Append{Batch: transacted(1, 3, -1, 2, 1), Coordinated: true}); a.Err != nil {
		t.Fatal(a.Err)
	}
	entries, err := format.ParseSnapshot(format.AppendSnapshot(nil, l.producers.Snapshot()))
	if err != nil {
		t.Fatal(err)
	}
	var ps producer.State
	ps.Restore(entries)
	got := ps.List()
	want := l.Producers()
	if !slices.Equal(got, want) || got[0].LastSequence != -1 || got[0].TxnStart != 0 {
		t.Errorf("the snapshot has %+v, the log %+v", got, want)
	}
}
