package broker

import (
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/coord/txn"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/storage/producer"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/wait"
)

// ending adds a transaction with unwritten markers to m.
func (m *markers) ending(id string, parts ...model.TopicPartition) *ending {
	e := &ending{
		key:     endingKey{model.TopicPartition{Topic: model.TxnTopic}, id},
		txn:     txn.Markers{TransactionalID: id, Partitions: parts},
		left:    make(map[model.TopicPartition]struct{}),
		backoff: retry.Backoff{First: markerPause, Max: markerPauseMax},
	}
	for _, tp := range parts {
		e.left[tp] = struct{}{}
	}
	m.txns[e.key] = e
	return e
}

// A partition that has a marker from a newer coordinator fences this one, which stops without
// completing the transaction. The newer coordinator has the same outcome and writes the markers.
func TestMarkersOfAFencedCoordinatorAreDropped(t *testing.T) {
	t0 := model.TopicPartition{Topic: "t", Partition: 0}
	t1 := model.TopicPartition{Topic: "t", Partition: 1}
	for _, err := range []error{
		fmt.Errorf("appending: %w", producer.ErrCoordinatorEpoch), kerr.TransactionCoordinatorFenced,
	} {
		m := &markers{log: slog.New(slog.NewTextHandler(t.Output(), nil)), txns: make(map[endingKey]*ending)}
		e := m.ending("a", t0, t1)
		other := m.ending("b", t0, t1)
		m.written(e, t0, err)
		m.written(e, t1, nil) // would panic if it completed the transaction, since there is no broker
		if m.txns[e.key] != nil || m.timer != nil {
			t.Errorf("%v: it is tried again", err)
		}
		if m.txns[other.key] != other {
			t.Errorf("%v: another transaction is given up too", err)
		}
	}
}

// A marker that has failed once is retried soon, even if another transaction has a longer backoff.
func TestEachFailedMarkerHasItsOwnBackoff(t *testing.T) {
	t0 := model.TopicPartition{Topic: "t"}
	m := &markers{log: slog.New(slog.NewTextHandler(t.Output(), nil)), txns: make(map[endingKey]*ending)}
	defer m.close()
	slow := m.ending("a", t0)
	fast := m.ending("b", t0)
	slow.backoff = retry.Backoff{First: time.Hour, Max: time.Hour}
	m.written(slow, t0, ErrNotLeader)
	fast.backoff = retry.Backoff{First: time.Minute, Max: time.Minute}
	m.written(fast, t0, ErrNotLeader)
	if !m.wakes.Equal(fast.due) || !fast.due.Before(slow.due) {
		t.Errorf("the next try is at %v; they are due at %v and %v", m.wakes, slow.due, fast.due)
	}
}

// While a metadata delta is being applied, a partition can be hosted and written before it appears
// in the published image. If the broker treated the partition as deleted, the marker would be
// skipped and the transaction would stay open forever.
func TestAPartitionThatIsNewerThanTheImageGetsItsMarker(t *testing.T) {
	w := newFixture(t, nil)
	id := model.UUID{9}
	w.apply(topicRecord("t", id), partitionRecord(id, 0, 1))
	before := w.b.Image()
	more := partitionRecord(id, 0, 1).(*record.PartitionRecord)
	more.PartitionID = 1
	w.apply(more)
	w.b.image.Store(before) // the state in the middle of Apply
	t1 := model.TopicPartition{Topic: "t", Partition: 1}
	w.b.markers.write(w.b.markers.ending("a", t1), []model.TopicPartition{t1})
	if end := w.b.partition(t1).Log().EndOffset(); end != 1 {
		t.Errorf("the log ends at %d, want a marker in it", end)
	}
}

// A marker request from a coordinator's previous state machine may be delivered after the new state
// machine has completed the transaction. Writing that marker would end the producer's next
// transaction.
func TestMarkersOfAReplacedMachineAreNotWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, nil)
		id := model.UUID{9}
		w.apply(topicRecord("t", id), partitionRecord(id, 0, 1))
		tp := model.TopicPartition{Topic: "t"}
		state := model.TopicPartition{Topic: model.TxnTopic}
		for _, generation := range []uint64{2, 1} {
			w.b.markers.take(state, 0, txn.Markers{
				Generation:      generation,
				TransactionalID: "a",
				Producer:        model.Producer{ID: 7},
				Commit:          true,
				Partitions:      []model.TopicPartition{tp},
			})
			synctest.Wait()
			if end := w.b.partition(tp).Log().EndOffset(); end != 1 {
				t.Fatalf("after the effect of generation %d the log ends at %d, want one marker", generation, end)
			}
		}
	})
}

// Broker.coordinate takes markers.mu while it holds coordinators.mu, so the opposite order would deadlock.
func TestMarkerRetryReleasesItsLockBeforeItChecksTheCoordinator(t *testing.T) {
	m := &markers{b: new(Broker), txns: make(map[endingKey]*ending)}
	e := m.ending("a", model.TopicPartition{Topic: "t"})
	e.again = e.txn.Partitions
	var retrying sync.WaitGroup
	m.b.coord.mu.Lock()
	retrying.Go(m.retry)
	wait.Until(t, "the retry to release markers.mu", func() bool {
		if !m.mu.TryLock() {
			return false
		}
		defer m.mu.Unlock()
		return len(e.again) == 0
	})
	m.b.coord.mu.Unlock()
	retrying.Wait()
	if len(m.txns) > 0 {
		t.Error("the transaction of a stopped coordinator was kept")
	}
}
