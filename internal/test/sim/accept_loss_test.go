package sim

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// In these tests the leader alone has the newest records, and is corrupt. Only an operator can end
// the wait for a complete replica.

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
	runScenario(t, singleCompactedCopy(), func(s *scenario) {
		leader := s.replicas[0]
		s.rollAndClean(leader)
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
	runScenario(t, singleCopy(), func(s *scenario) {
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

// KIP-279: the former leader has an uncommitted tail. The third replica is far behind.
func TestAcceptingALossRestoresNothingFromADivergentTail(t *testing.T) {
	runScenario(t, singleCopy(), func(s *scenario) {
		first := s.replicas[0]
		second := s.replicas[1]
		s.replicas[2].stop()
		s.rollAndClean(first)
		shared := s.lastBatch(first)
		s.isolate(first, true, false)
		data := build(batch.Plain(0, model.NoEpoch), []rec{plainRecord("uncommitted")})
		if _, err := s.admin.request(first.name+":9092", 11, s.produceRequest(s.p, 1, data)); err != nil {
			s.t.Fatal(err)
		}
		s.watchFor(15 * time.Second)
		first.crash(nil)
		s.heal()
		if s.lastBatch(first) == s.lastBatch(second) {
			s.t.Fatal("the logs have not diverged")
		}
		s.produce(3)
		all := s.batches(second.disk, s.p)
		unique := all[shared+1]
		want := slices.Delete(s.readRecords(), int(unique.BaseOffset()), int(unique.NextOffset()))
		second.stop()
		second.edit(unique.file, func(content []byte) []byte {
			clear(content[all[shared].pos : unique.pos+len(unique.Batch)])
			return content
		})
		s.awaitOperator()
		s.expectRecords(want)
		s.compareReplicas([]part{s.p})
	})
}

func TestAcceptingALossKeepsWhatWasCompactedWithoutTheFollowers(t *testing.T) {
	runScenario(t, singleCompactedCopy(), func(s *scenario) {
		s.distinctKeys(20)
		leader := s.isolateSecond()
		s.appendKey(batch.Plain(0, model.NoEpoch), "k", "old")
		s.appendKey(batch.Plain(0, model.NoEpoch), "unique", "new")
		s.rollAndClean(leader)
		want := s.latestValues()
		leader.stop()
		s.corruptBatch(leader, 0, truncated)
		s.awaitOperator()
		if got := s.latestValues(); !maps.Equal(got, want) {
			s.t.Errorf("the values are %v, want %v", got, want)
		}
	})
}

func TestAcceptingALossDoesNotSeparateRecordsFromTheirAbortMarker(t *testing.T) {
	props := singleCompactedCopy()
	props["transaction.partition.verification.enable"] = "false"
	runScenario(t, props, func(s *scenario) {
		s.rollAndClean(s.replicas[0])
		leader := s.isolateSecond()
		o := batch.Plain(0, model.NoEpoch)
		o.Producer = model.Producer{ID: 77}
		o.Sequence = 0
		o.Transactional = true
		s.appendKey(o, "a", "aborted")
		s.endTxn(o.Producer, false)
		leader.stop()
		s.corruptBatch(leader, s.lastBatch(leader), truncated)
		s.corruptBatch(leader, 0, truncated)
		s.awaitOperator()
		o.Sequence = 1
		s.appendKey(o, "b", "committed")
		s.endTxn(o.Producer, true)
		_, visible := s.readFinal([]part{s.p})
		for _, r := range visible[s.p] {
			if r.value == "aborted" {
				s.t.Errorf("read_committed returns %+v", r)
			}
		}
	})
}

func TestAcceptingALossSkipsOffsetsRatherThanReusingThem(t *testing.T) {
	runScenario(t, singleCopy(), func(s *scenario) {
		leader := s.isolateSecond()
		s.produce(1)
		end := s.records
		leader.stop()
		s.corruptBatch(leader, s.lastBatch(leader), truncated)
		s.awaitOperator()
		report, _ := s.integrity(leader, s.p)
		if int(report.End) != end {
			s.t.Errorf("the end offset went from %d to %d", end, report.End)
		}
	})
}

func TestAcceptingALossDoesNotBringDeletedRecordsBack(t *testing.T) {
	runScenario(t, singleCompactedCopy(), func(s *scenario) {
		s.rollAndClean(s.replicas[0])
		leader := s.isolateSecond()
		s.produce(2)
		req := kmsg.NewPtrDeleteRecordsRequest()
		req.TimeoutMillis = 1000
		req.Topics = []kmsg.DeleteRecordsRequestTopic{{
			Topic:      "p",
			Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 100}},
		}}
		resp, err := one[*kmsg.DeleteRecordsResponse](s.admin, leader.name+":9092", 2, req)
		if err != nil || resp.Topics[0].Partitions[0].ErrorCode != 0 {
			s.t.Fatal(resp, err)
		}
		leader.stop()
		s.corruptBatch(leader, 0, truncated)
		s.awaitOperator()
		report, _ := s.integrity(s.host(s.partition(s.p).Leader), s.p)
		if report.Start != 100 {
			s.t.Errorf("the log starts at %d, and %d records can be read", report.Start, len(s.readRecords()))
		}
	})
}
