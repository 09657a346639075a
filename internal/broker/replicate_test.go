package broker

import (
	"errors"
	"slices"
	"sync"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// A refill truncates the log without a new leader epoch, possibly while a Fetch request is in flight.
func TestAResponseToAFetchFromBeforeATruncationIsNotAppended(t *testing.T) {
	w := newFixture(t, nil)
	log, err := w.b.cfg.LogDirs[0].Open(
		model.TopicPartition{Topic: "t"},
		model.UUID{1},
		storage.LogOptions{Config: storage.LogConfig{SegmentBytes: 1 << 20}},
	)
	if err != nil {
		t.Fatal(err)
	}
	if err := log.SetFollowerEpoch(0); err != nil {
		t.Fatal(err)
	}
	it := &followed{p: &Partition{Topic: &Topic{}}}
	it.p.log.Store(log)
	f := newFetcher(w.b, source{dir: log.LogDir()})
	request := func() {
		f.resetSession()
		f.request(map[model.TopicIDPartition]*followed{it.p.id(): it})
	}
	respond := func(from, to model.Offset) error {
		var written sync.WaitGroup
		it.err = nil
		it.append(storage.Placeholder(from, to, 0), make([]storage.Append, 1), &written, false)
		written.Wait()
		return it.err
	}
	request()
	if err := errors.Join(respond(0, 4), respond(4, 6)); err != nil {
		t.Fatal(err)
	}
	request()
	if err := log.Truncate(0, 4, destructive.Truncation.Because("a test")); err != nil {
		t.Fatal(err)
	}
	if err := respond(6, 8); !errors.Is(err, storage.ErrFenced) || log.EndOffset() != 4 {
		t.Fatalf("offsets 4 and 5 were skipped: error %v, log end offset %d", err, log.EndOffset())
	}
	request()
	if err := respond(6, 8); err != nil {
		t.Errorf("a gap in the leader's own log was rejected: %v", err)
	}
}

// Each response has the batches at the offsets 0 and 1, and the high watermark 5.
func TestAFollowerTakesOnlyIntactBatchesOfTheCurrentLeader(t *testing.T) {
	at := func(offset model.Offset) []byte { return batchOf(t, batch.Plain(offset, 0)) }
	for name, c := range map[string]struct {
		epoch     model.Epoch // of the Fetch request
		second    []byte
		err       error
		end, high model.Offset
	}{
		"intact":                {1, at(1), nil, 2, 2},
		"cut at the size limit": {1, at(1)[:20], nil, 1, 1},
		"wrong CRC":             {1, damaged(at(1)), errReplicated, 1, 1},
		"earlier leader":        {0, at(1), storage.ErrFenced, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withReplica(t, []int32{2, 1, 3}, func(t *testing.T, r *replicaRig) {
				r.lead(r.id, 3)
				it := &followed{p: r.p, epoch: c.epoch}
				var written sync.WaitGroup
				it.append(slices.Concat(at(0), c.second), make([]storage.Append, 2), &written, false)
				written.Wait()
				if end := r.p.Log().EndOffset(); !errors.Is(it.err, c.err) || end != c.end {
					t.Errorf("got the error %v and the log end offset %d, want %v and %d", it.err, end, c.err, c.end)
				}
				r.p.follow(c.epoch, 5, 0)
				r.wantHigh(c.high)
			})
		})
	}
}
