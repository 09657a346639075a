package coord

import (
	"errors"
	"maps"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
)

func TestRecordsOfTransactionsAreBatchesOfTheirOwn(t *testing.T) {
	l := &memLog{auto: true}
	play(t, l, func(b *fixture, wait func()) {
		b.do("1", "g", "add a")
		b.do("2", "g", "txn b")
		b.do("3", "g", "add c")
		wait()
		kinds := map[bool]int{}
		for _, one := range l.data {
			kinds[one.Transactional()] += int(one.Count())
		}
		if !maps.Equal(kinds, map[bool]int{false: 2, true: 1}) {
			t.Errorf("records in and out of transactions: %v", kinds)
		}
		b.end("5", Marker{Producer: model.Producer{}, Commit: true})
		wait()
		b.want("5", "")
		if got := b.replayed()["txn"]; !slices.Equal(got, []string{"b"}) {
			t.Errorf("committed: %v", got)
		}
		if got := b.made.current.lists["txn"]; !slices.Equal(got, []string{"b"}) {
			t.Errorf("the live machine has committed: %v", got)
		}
	})
}

// If the log rejects a producer's transactional records, only that request fails. The state machine
// and the rest of the drain are unaffected.
func TestRejectedTransactionalRecordsAreNotApplied(t *testing.T) {
	l := &memLog{auto: true}
	play(t, l, func(b *fixture, wait func()) {
		b.do("1", "g", "txn a")
		wait()
		l.set(func() { l.admit = func(int) error { return errors.New("producer epoch is old") } })
		b.do("2", "g", "add x")
		b.do("3", "g", "txn b")
		b.end("4", Marker{})
		b.do("5", "g", "add y")
		wait()
		b.want("2", "x")
		b.want("3", "producer epoch is old")
		b.want("4", "producer epoch is old")
		b.want("5", "x y")
		if b.made.machines != 1 {
			t.Errorf("%d machines were made", b.made.machines)
		}
		if open := b.made.current.open[0]; !slices.Equal(open, []string{"a"}) {
			t.Errorf("the transaction has %v", open)
		}
	})
}

// The log checks a producer's marker only after that producer's earlier records have been appended.
func TestAMarkerIsAdmittedAfterTheRecordsBeforeIt(t *testing.T) {
	l := &memLog{auto: true}
	play(t, l, func(b *fixture, wait func()) {
		var ends []int
		l.admit = func(batches int) error {
			ends = append(ends, batches)
			return nil
		}
		b.shard.mu.Lock() // hold the lock so that the following requests are processed in one drain of the queue
		asked := make(chan struct{})
		go func() {
			b.do("1", "g", "add x")
			b.do("2", "g", "txn a")
			b.end("3", Marker{Commit: true})
			b.do("4", "g", "txn c")
			close(asked)
		}()
		b.shard.mu.Unlock()
		<-asked
		wait()
		if want := []int{0, 2, 3}; !slices.Equal(ends[1:], want[1:]) {
			t.Errorf("asked with %v batches in the log, want %v", ends, want)
		}
		if got := b.replayed(); !slices.Equal(got["txn"], []string{"a"}) || !slices.Equal(got["g"], []string{"x"}) {
			t.Errorf("the log says %v", got)
		}
	})
}

func TestAMarkerThatCannotBeWrittenIsNotConfirmed(t *testing.T) {
	l := &memLog{auto: true}
	play(t, l, func(b *fixture, wait func()) {
		b.do("1", "g", "txn a")
		wait()
		l.set(func() { l.appendErr = errors.New("disk full") })
		b.end("2", Marker{Commit: true})
		wait()
		b.want("2", ErrFailed.Error())
		b.end("3", Marker{Commit: true})
		b.want("3", ErrLoading.Error())
		l.set(func() { l.appendErr = nil })
		advance(2 * reloadPause)
		wait()
		b.end("4", Marker{Commit: true})
		wait()
		b.want("4", "")
		b.shard.Close()
		b.end("5", Marker{Commit: true})
		b.want("5", ErrNotCoordinator.Error())
	})
}
