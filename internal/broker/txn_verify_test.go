package broker

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// fakeCoordinator is a transaction coordinator whose responses, and their timing, the test
// controls.
type fakeCoordinator struct {
	mu        sync.Mutex
	requested []string // requests received, such as "id add t-0 t-1" or "id only t-0"
	code      func(tp model.TopicPartition) int16
	waiting   []func() // responses that are held back
	hold      bool
	async     bool // respond from other goroutines
}

func (o *fakeCoordinator) AskTxn(id string, req kmsg.Request, done func(kmsg.Response, error)) {
	r := req.(*kmsg.AddPartitionsToTxnRequest)
	resp := kmsg.NewPtrAddPartitionsToTxnResponse()
	t := r.Transactions[0]
	text := id + " add"
	if t.VerifyOnly {
		text = id + " only"
	}
	out := kmsg.NewAddPartitionsToTxnResponseTransaction()
	out.TransactionalID = id
	o.mu.Lock()
	for _, rt := range t.Topics {
		ot := kmsg.NewAddPartitionsToTxnResponseTransactionTopic()
		ot.Topic = rt.Topic
		for _, p := range rt.Partitions {
			tp := model.TopicPartition{Topic: rt.Topic, Partition: p}
			text += " " + tp.String()
			op := kmsg.NewAddPartitionsToTxnResponseTransactionTopicPartition()
			op.Partition = p
			if o.code != nil {
				op.ErrorCode = o.code(tp)
			}
			ot.Partitions = append(ot.Partitions, op)
		}
		out.Topics = append(out.Topics, ot)
	}
	resp.Transactions = append(resp.Transactions, out)
	o.requested = append(o.requested, text)
	answer := func() { done(resp, nil) }
	switch {
	case o.hold:
		o.waiting = append(o.waiting, answer)
		answer = func() {}
	case o.async:
		async := answer
		spin := len(o.requested) * 7 % 200
		answer = func() {
			go func() {
				for range spin {
					runtime.Gosched()
				}
				async()
			}()
		}
	}
	o.mu.Unlock()
	answer()
}

// release delivers the responses that are held back.
func (o *fakeCoordinator) release() {
	o.mu.Lock()
	list := o.waiting
	o.waiting = nil
	o.hold = false
	o.mu.Unlock()
	for _, answer := range list {
		answer()
	}
}

func (o *fakeCoordinator) requests() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.requested)
}

// sends records one producer's writes to a partition and their results.
type sends struct {
	t    *testing.T
	p    *Partition
	by   model.Producer
	next int32
	add  bool

	mu   sync.Mutex
	ends []string // in completion order: "sequence offset" or "sequence error"
	all  sync.WaitGroup
}

func (s *sends) write() *Write {
	seq := s.next
	s.next++
	w := NewWrite(func(w *Write) {
		end := fmt.Sprintf("%d at %d", seq, w.Base)
		if w.Err != nil {
			end = fmt.Sprintf("%d %v", seq, errors.Unwrap(w.Err))
			if errors.Unwrap(w.Err) == nil {
				end = fmt.Sprintf("%d %v", seq, w.Err)
			}
		}
		s.mu.Lock()
		s.ends = append(s.ends, end)
		s.mu.Unlock()
		s.all.Done()
	})
	w.Acks = AcksAll
	w.Verify = true
	w.Bumps = s.add
	w.TxnID = "tx"
	s.all.Add(1)
	b := batch.NewCodecs().NewBuilder(batch.BuilderOptions{
		Epoch:         model.NoEpoch,
		Producer:      s.by,
		Sequence:      seq,
		Transactional: true,
	})
	b.Add(time.Now().UnixMilli(), nil, []byte("x"))
	records, err := b.Build()
	if err != nil {
		s.t.Fatal(err)
	}
	s.p.Write(w, records, time.Now().UnixMilli())
	return w
}

func (s *sends) want(ends ...string) {
	s.t.Helper()
	s.all.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.ends, ends) {
		s.t.Errorf("the writes ended\n%q, want\n%q", s.ends, ends)
	}
	s.ends = nil
}

// wantAll is like want but accepts any completion order.
func (s *sends) wantAll(ends ...string) {
	s.t.Helper()
	s.all.Wait()
	slices.Sort(s.ends)
	slices.Sort(ends)
	s.want(ends...)
}

func (s *sends) mark(commit bool) {
	s.t.Helper()
	done := make(chan error, 1)
	s.p.writeMarker(coord.Marker{Producer: s.by, Commit: commit}, func(err error) { done <- err })
	if err := <-done; err != nil {
		s.t.Fatal(err)
	}
}

func verifying(t *testing.T, o *fakeCoordinator, props map[string]string) (*fixture, *sends) {
	w := newFixtureWith(t, props, o)
	id := model.UUID{9}
	w.apply(topicRecord("t", id), partitionRecord(id, 0, 1))
	return w, &sends{t: t, p: w.b.Topic("t").Partition(0), by: model.Producer{ID: 7}}
}

func TestWritesWaitForTheirCoordinatorInOrder(t *testing.T) {
	o := &fakeCoordinator{hold: true}
	_, s := verifying(t, o, nil)
	for range 5 {
		s.write()
	}
	if len(s.ends) != 0 {
		t.Fatalf("ended before the coordinator has answered: %q", s.ends)
	}
	o.release()
	s.wantAll("0 at 0", "1 at 1", "2 at 2", "3 at 3", "4 at 4")
	s.write() // the transaction is open, so no verification is needed
	s.want("5 at 5")
	s.mark(true)
	s.add = true
	s.write()
	s.want("6 at 7")
	if got := o.requests(); !slices.Equal(got, []string{"tx only t-0", "tx add t-0"}) {
		t.Errorf("asked: %q", got)
	}
	if n := s.p.verifies.Load(); n != 0 || len(s.p.verifying) != 0 {
		t.Errorf("%d verifications are left", n)
	}
}

// Writes in flight keep their order regardless of when the coordinator responds.
func TestWritesKeepTheirOrderWhenTheResponseRaces(t *testing.T) {
	o := &fakeCoordinator{async: true}
	_, s := verifying(t, o, nil)
	offset := 0
	for round := range 300 {
		var want []string
		for range 1 + round%40 {
			want = append(want, fmt.Sprintf("%d at %d", s.next, offset))
			offset++
			s.write()
		}
		s.wantAll(want...)
		s.mark(round%2 == 0)
		offset++
	}
	if got := len(o.requests()); got != 300 {
		t.Errorf("asked %d times", got)
	}
}

func TestAFailedVerificationFailsItsWrites(t *testing.T) {
	o := &fakeCoordinator{hold: true, code: func(model.TopicPartition) int16 { return kerr.TransactionAbortable.Code }}
	_, s := verifying(t, o, nil)
	s.write()
	s.write()
	o.release()
	s.want("0 "+kerr.TransactionAbortable.Error(), "1 "+kerr.TransactionAbortable.Error())
	o.code = nil
	s.next = 0
	s.write()
	s.want("0 at 0")
}

// An abort marker invalidates a confirmation that is still in flight. The verification is repeated,
// and now fails.
func TestAMarkerInvalidatesAVerification(t *testing.T) {
	o := &fakeCoordinator{hold: true}
	_, s := verifying(t, o, nil)
	s.write()
	s.write()
	s.mark(false)
	o.code = func(model.TopicPartition) int16 { return kerr.TransactionAbortable.Code }
	o.release()
	s.want("0 "+kerr.TransactionAbortable.Error(), "1 "+kerr.TransactionAbortable.Error())
	if end := s.p.Log().EndOffset(); end != 1 {
		t.Errorf("the log ends at %d: a record is behind the marker", end)
	}
}

// A marker that arrives during transaction verification may belong to the previous transaction,
// because a producer starts the next transaction without waiting for markers. The producer's writes
// must stay in order.
func TestTheMarkerOfTheTransactionBeforeDelaysTheNext(t *testing.T) {
	o := &fakeCoordinator{}
	_, s := verifying(t, o, nil)
	s.write()
	s.want("0 at 0")
	s.mark(true)
	o.hold = true
	for range 3 {
		s.write()
	}
	s.mark(true)
	o.release()
	s.wantAll("1 at 3", "2 at 4", "3 at 5")
	if n := len(o.requests()); n != 3 {
		t.Errorf("asked %d times", n)
	}
	if n := s.p.verifies.Load(); n != 0 || len(s.p.verifying) != 0 {
		t.Errorf("%d verifications are left", n)
	}
}

func TestWritesThatWaitForTheirCoordinatorEndWithTheRole(t *testing.T) {
	o := &fakeCoordinator{hold: true}
	w, s := verifying(t, o, nil)
	s.write()
	s.write()
	change := record.NewPartitionChangeRecord()
	change.TopicID = model.UUID{9}
	change.PartitionID = 0
	change.Leader = 2
	w.apply(change)
	s.want("0 "+ErrNotLeader.Error(), "1 "+ErrNotLeader.Error())
	back := record.NewPartitionChangeRecord()
	back.TopicID = model.UUID{9}
	back.PartitionID = 0
	back.Leader = 1
	w.apply(back)
	s.next = 0
	s.write()
	o.release() // responds to both requests; no write waits for the first
	s.want("0 at 0")
}

func TestAWriteCanBeAbandonedDuringVerification(t *testing.T) {
	o := &fakeCoordinator{hold: true}
	_, s := verifying(t, o, nil)
	s.write()
	second := s.write()
	s.write().Abandon(ErrTimeout)
	second.Abandon(ErrTimeout)
	o.release()
	s.want("2 "+ErrTimeout.Error(), "1 "+ErrTimeout.Error(), "0 at 0")
}

// Like Kafka, the broker retries CONCURRENT_TRANSACTIONS itself for a limited time.
func TestConcurrentTransactionsIsRetried(t *testing.T) {
	left := 3
	o := &fakeCoordinator{}
	o.code = func(model.TopicPartition) int16 {
		if left--; left >= 0 {
			return kerr.ConcurrentTransactions.Code
		}
		return 0
	}
	_, s := verifying(t, o, map[string]string{
		"add.partitions.to.txn.retry.backoff.ms": "1", "add.partitions.to.txn.retry.backoff.max.ms": "60000",
	})
	s.write()
	s.write()
	s.wantAll("0 at 0", "1 at 1")
	if got := len(o.requests()); got != 4 {
		t.Errorf("asked %d times", got)
	}

	o = &fakeCoordinator{code: func(model.TopicPartition) int16 { return kerr.ConcurrentTransactions.Code }}
	_, s = verifying(t, o, map[string]string{
		"add.partitions.to.txn.retry.backoff.ms": "1", "add.partitions.to.txn.retry.backoff.max.ms": "5",
	})
	s.write()
	s.want("0 " + kerr.ConcurrentTransactions.Error())
}

func TestRetriesOfConcurrentTransactionsBackOffGradually(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var attempts []int64
		o := &fakeCoordinator{code: func(model.TopicPartition) int16 {
			attempts = append(attempts, time.Since(began).Milliseconds())
			return kerr.ConcurrentTransactions.Code
		}}
		v := verifier{
			coordinator: o,
			backoff:     20 * time.Millisecond,
			timeout:     100 * time.Millisecond,
			pending:     make(map[verifyKey]*inFlight),
		}
		failed := make(chan error)
		v.verify(verifyKey{id: "orders"}, model.TopicPartition{Topic: "orders"}, func(err error) { failed <- err })
		err := <-failed
		want := []int64{0, 1, 2, 4, 8, 16, 32, 52, 72, 92, 112}
		if !errors.Is(err, kerr.ConcurrentTransactions) || !slices.Equal(attempts, want) {
			t.Errorf("got %v after attempts at %v ms, want attempts at %v ms", err, attempts, want)
		}
	})
}

// Transaction verifications that arrive while a request is in flight are batched into the next
// request.
func TestVerificationsOfOneTransactionAreBatched(t *testing.T) {
	o := &fakeCoordinator{hold: true}
	v := &verifier{coordinator: o, pending: map[verifyKey]*inFlight{}}
	var got []string
	for p := range int32(4) {
		tp := model.TopicPartition{Topic: "t", Partition: p}
		v.verify(verifyKey{id: "tx", add: true}, tp, func(err error) { got = append(got, fmt.Sprint(tp, err)) })
	}
	v.verify(verifyKey{id: "other"}, model.TopicPartition{Topic: "t"}, func(error) {})
	o.release()
	if want := []string{"tx add t-0", "other only t-0", "tx add t-1 t-2 t-3"}; !slices.Equal(o.requested, want) {
		t.Errorf("asked: %q, want %q", o.requested, want)
	}
	if len(got) != 4 || len(v.pending) != 0 {
		t.Errorf("answers %q, %d left", got, len(v.pending))
	}
}
