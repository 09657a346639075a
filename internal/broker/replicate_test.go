package broker

import (
	"errors"
	"sync"
	"testing"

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
	if err := log.Truncate(0, 4); err != nil {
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
