package sim

import (
	"slices"
	"testing"
	"time"

	"ottla.dev/ottla/internal/model"
)

// In these tests the leader alone has the newest records, and loses older ones that a follower has.
// Only an operator can end the wait, which must not cost a record that any replica has.

// awaitOperator starts all nodes, checks that the partition waits, and accepts the loss.
func (s *scenario) awaitOperator() {
	s.t.Helper()
	s.startAll()
	s.watchFor(8 * time.Second)
	if meta := s.partition(s.p); meta.Leader != model.NoNode {
		s.t.Fatalf("the partition does not wait: %+v", meta)
	}
	s.must("all in sync", s.inSync)
}

// activeBatches returns the number of batches in the last segment of a replica.
func (s *scenario) activeBatches(h *host) int {
	all := s.batches(h.disk, s.p)
	active := all[len(all)-1].file
	return len(all) - slices.IndexFunc(all, func(b stored) bool { return b.file == active })
}

// lastBatch returns the index of a replica's last batch.
func (s *scenario) lastBatch(h *host) int { return len(s.batches(h.disk, s.p)) - 1 }

// stopAll stops the followers and then the leader, which remains the only eligible replica.
func (s *scenario) stopAll() {
	for _, h := range slices.Backward(s.replicas) {
		h.stop()
	}
}

// expectRecords checks that a consumer reads exactly the given records.
func (s *scenario) expectRecords(want []rec) {
	s.t.Helper()
	if got := s.readRecords(); !slices.Equal(got, want) {
		s.t.Errorf("%d records can be read, up to offset %d; want %d, up to offset %d",
			len(got), got[len(got)-1].offset, len(want), want[len(want)-1].offset)
	}
}

func (s *scenario) readRecords() []rec {
	all, _ := s.readFinal([]part{s.p})
	return all[s.p]
}

func TestAcceptingALossKeepsWhatTheJournalRestored(t *testing.T) {
	props := map[string]string{
		"min.insync.replicas":              "1",
		"ottla.log.journal.mode":           "on",
		"ottla.log.journal.min.partitions": "1",
	}
	runScenario(t, props, func(s *scenario) {
		leader := s.replicas[0]
		for s.activeBatches(leader) != 1 {
			s.produce(1)
		}
		lost := s.lastBatch(leader)
		s.stopAll()
		s.startAll()
		s.must("all in sync", s.inSync)
		s.produce(2) // the journal is used only after the first writes
		s.replicas[1].stop()
		s.replicas[2].stop()
		s.produce(1)
		leader.crash(nil)
		s.corruptBatch(leader, lost, truncated)
		s.awaitOperator()
		s.intact()
	})
}

func TestAcceptingALossInTheCompactedPartKeepsTheNewestRecords(t *testing.T) {
	props := map[string]string{
		"min.insync.replicas":             "1",
		"log.cleanup.policy":              "compact",
		"log.cleaner.backoff.ms":          "500",
		"log.cleaner.min.cleanable.ratio": "0",
		"log.cleaner.dedupe.buffer.size":  "1048576",
	}
	runScenario(t, props, func(s *scenario) {
		leader := s.replicas[0]
		for s.activeBatches(leader) != 1 {
			s.produce(1)
		}
		s.watchFor(2 * time.Second) // for the cleaner
		s.replicas[1].stop()
		s.replicas[2].stop()
		s.produce(2)
		want := s.readRecords()
		leader.stop()
		s.corruptBatch(leader, 0, truncated)
		s.awaitOperator()
		s.expectRecords(want)
	})
}

// The lost range ends with a batch from a leader epoch that the followers have never seen.
func TestAcceptingALossGivesUpOnlyTheBatchThatNoReplicaHas(t *testing.T) {
	runScenario(t, map[string]string{"min.insync.replicas": "1"}, func(s *scenario) {
		leader := s.replicas[0]
		for s.activeBatches(leader) != 2 {
			s.produce(1)
		}
		replicated := s.lastBatch(leader)
		s.stopAll()
		leader.open(startLimit)
		s.produce(3)
		unique := s.batches(leader.disk, s.p)[replicated+1]
		want := slices.Delete(s.readRecords(), int(unique.BaseOffset()), int(unique.NextOffset()))
		from := s.batches(leader.disk, s.p)[replicated].pos
		leader.stop()
		leader.edit(unique.file, func(content []byte) []byte {
			clear(content[from : unique.pos+len(unique.Batch)])
			return content
		})
		s.awaitOperator()
		s.expectRecords(want)
	})
}
