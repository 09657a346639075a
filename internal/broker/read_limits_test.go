package broker

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// beginTxn writes the first record of a producer's transaction.
func (r *replicaRig) beginTxn(by model.Producer) {
	r.t.Helper()
	options := batch.BuilderOptions{Epoch: model.NoEpoch, Producer: by, Transactional: true}
	r.wantResult(r.produce(1, batchOf(r.t, options)), nil)
}

func committedRead(offset model.Offset) Read {
	read := consumerRead(offset)
	read.Committed = true
	return read
}

func TestEachReaderSeesRecordsUpToItsLimit(t *testing.T) {
	for name, c := range map[string]struct {
		read Read
		want []model.Offset
		err  error
	}{
		"follower":                          {read: followerRead(2, 2), want: []model.Offset{2}},
		"consumer":                          {read: consumerRead(0), want: []model.Offset{0, 1}},
		"read_committed consumer":           {read: committedRead(0), want: []model.Offset{0}},
		"consumer above the high watermark": {read: consumerRead(3)},
		"consumer beyond the log":           {read: consumerRead(4), err: storage.ErrOutOfRange},
		"broker without a replica":          {read: followerRead(3, 0), err: ErrNotLeader},
	} {
		t.Run(name, func(t *testing.T) {
			withReplica(t, []int32{1, 2}, func(t *testing.T, r *replicaRig) {
				// The last stable offset is 1, the high watermark is 2, and the log ends at 3.
				r.write(r.p)
				r.beginTxn(model.Producer{ID: 7})
				r.write(r.p)
				r.fetch(followerRead(2, 2))

				s, got := r.fetch(c.read)
				if !errors.Is(s.Err, c.err) || !slices.Equal(got, c.want) {
					t.Errorf("got the offsets %v and the error %v, want %v and %v", got, s.Err, c.want, c.err)
				}
				if s.Err == nil && (s.Stable != 1 || s.High != 2) {
					t.Errorf("got the last stable offset %d and the high watermark %d, want 1 and 2", s.Stable, s.High)
				}
			})
		})
	}
}

func TestATransactionIsStableOnceItsMarkerIsReplicated(t *testing.T) {
	for name, c := range map[string]struct {
		commit  bool
		aborted int
	}{"commit": {true, 0}, "abort": {false, 1}} {
		t.Run(name, func(t *testing.T) {
			withReplica(t, []int32{1, 2}, func(t *testing.T, r *replicaRig) {
				marker := coord.Marker{Producer: model.Producer{ID: 7}, Commit: c.commit}
				r.beginTxn(marker.Producer)
				r.fetch(followerRead(2, 1))
				done := make(chan error, 1)
				r.b.WriteMarker(r.p.Name(), marker, func(err error) { done <- err })
				settle()
				if _, got := r.fetch(committedRead(0)); len(got) > 0 || len(done) > 0 {
					t.Errorf("before the marker is replicated: offsets %v, %d results of the marker", got, len(done))
				}

				r.fetch(followerRead(2, 2))
				if err := <-done; err != nil {
					t.Fatal(err)
				}
				s, got := r.fetch(committedRead(0))
				if !slices.Equal(got, []model.Offset{0, 1}) || len(s.Aborted) != c.aborted {
					t.Errorf("got the offsets %v and the aborted transactions %v", got, s.Aborted)
				}
			})
		})
	}
}

func TestAnAppendWakesFollowersAndACommitWakesConsumers(t *testing.T) {
	withReplica(t, []int32{1, 2}, func(t *testing.T, r *replicaRig) {
		park := func(read Read) *atomic.Bool {
			woken := new(atomic.Bool)
			saw, _ := r.fetch(read)
			r.p.Park(&Poll{Fire: func() { woken.Store(true) }}, &saw, read.Replica >= 0)
			return woken
		}
		consumer := park(consumerRead(0))
		follower := park(followerRead(2, 0))
		r.produce(AcksAll, plainBatch())
		if consumer.Load() || !follower.Load() {
			t.Errorf("after the append: consumer woken %v, follower woken %v", consumer.Load(), follower.Load())
		}
		r.fetch(followerRead(2, 1))
		if !consumer.Load() {
			t.Error("the high watermark has advanced, and the consumer still waits")
		}
	})
}

func TestAReadIsCheckedAgainstTheLeaderEpochs(t *testing.T) {
	const none = model.NoEpoch
	for name, c := range map[string]struct {
		offset           model.Offset
		epoch, lastEpoch model.Epoch
		err              error
		truncateTo       model.Offset // 0 if the reader's log does not diverge
		high             model.Offset
	}{
		"current epoch":             {offset: 3, epoch: 1, lastEpoch: 1, high: 3},
		"older epoch":               {offset: 3, epoch: 0, lastEpoch: none, err: ErrFencedEpoch},
		"newer epoch":               {offset: 3, epoch: 2, lastEpoch: none, err: ErrUnknownEpoch},
		"at the end of an epoch":    {offset: 2, epoch: 1, lastEpoch: 0, high: 2},
		"past the end of an epoch":  {offset: 3, epoch: 1, lastEpoch: 0, truncateTo: 2},
		"past the end of the log":   {offset: 9, epoch: 1, lastEpoch: 1, truncateTo: 3},
		"records of a future epoch": {offset: 3, epoch: 1, lastEpoch: 2, err: storage.ErrOutOfRange},
	} {
		t.Run(name, func(t *testing.T) {
			withReplica(t, []int32{1, 2}, func(t *testing.T, r *replicaRig) {
				// The offsets 0 and 1 are in epoch 0, and offset 2 is in epoch 1.
				r.write(r.p)
				r.write(r.p)
				r.lead(r.id, 1)
				r.write(r.p)

				read := followerRead(2, c.offset)
				read.Epoch = c.epoch
				read.LastEpoch = c.lastEpoch
				s, _ := r.fetch(read)
				if !errors.Is(s.Err, c.err) || s.Diverges != (c.truncateTo > 0) || s.DivergeEnd != c.truncateTo {
					t.Errorf("got the error %v and a truncation to %d, want %v and %d",
						s.Err, s.DivergeEnd, c.err, c.truncateTo)
				}
				r.wantHigh(c.high) // only a valid fetch acknowledges records
			})
		})
	}
}
