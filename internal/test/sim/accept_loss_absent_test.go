package sim

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
)

// loseAlone stops all replicas, and lets the leader accept the loss of its i-th batch while the others,
// which have that batch, are down.
func (s *scenario) loseAlone(i, kind int) {
	leader := s.replicas[0]
	s.stopAll()
	s.corruptBatch(leader, i, kind)
	leader.open(startLimit)
	s.watchFor(5 * time.Second)
	s.must("a loss", func() string {
		if report, _ := s.integrity(leader, s.p); len(report.Lost) == 0 {
			return fmt.Sprintf("%+v", report)
		}
		return ""
	})
	req := kmsg.NewPtrAlterReplicaLogDirsRequest()
	req.UnknownTags.Set(ottlatag.AcceptLoss, []byte(feature.AcceptLoss))
	topic := kmsg.AlterReplicaLogDirsRequestDirTopic{Topic: s.p.topic, Partitions: []int32{s.p.p}}
	req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{{Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{topic}}}
	if _, err := s.admin.request(leader.name+":9092", 2, req); err != nil {
		s.t.Fatal(err)
	}
	s.awaitISROf(1)
}

// awaitISROf waits for a leader whose ISR has the given size.
func (s *scenario) awaitISROf(size int) {
	s.t.Helper()
	s.must(fmt.Sprint("an ISR of ", size), func() string {
		if meta := s.partition(s.p); meta.Leader == model.NoNode || len(meta.ISR) != size {
			return fmt.Sprintf("%+v", meta)
		}
		return ""
	})
}

func scrubbed(props map[string]string) map[string]string {
	props["log.initial.task.delay.ms"] = "1000"
	return props
}

func TestReplicaDownDuringAcceptLoss(t *testing.T) {
	losses := map[string]struct{ batch, kind int }{
		"in the middle": {30, flipped},
		"at the end":    {59, truncated},
		"of everything": {0, deletedDirectory},
	}
	meanwhile := map[string]func(s *scenario){
		"nothing": func(*scenario) {},
		"a power failure": func(s *scenario) {
			s.produce(2)
			s.replicas[0].crash(nil)
		},
		"a new leader": func(s *scenario) {
			s.replicas[1].open(startLimit)
			s.awaitISROf(2)
			s.replicas[0].stop()
			s.produce(2)
			s.replicas[2].open(startLimit)
			s.awaitISROf(2)
		},
	}
	for where, loss := range losses {
		for what, happen := range meanwhile {
			t.Run(fmt.Sprintf("a loss %s, then %s", where, what), func(t *testing.T) {
				runScenario(t, scrubbed(singleCopy()), func(s *scenario) {
					s.loseAlone(loss.batch, loss.kind)
					happen(s)
					s.startAll()
					s.awaitISROf(3)
					if n := s.log.count("only one of them has accepted a loss"); n != 2 {
						s.t.Errorf("%d refills, want one for each replica that was down", n)
					}
					s.compareReplicas([]part{s.p})
				})
			})
		}
	}
}

func TestReplicaDownDuringAcceptLossIsElectedAndRestoresTheRecords(t *testing.T) {
	runScenario(t, scrubbed(singleCopy()), func(s *scenario) {
		s.loseAlone(30, flipped)
		s.replicas[0].stop()
		absent := s.replicas[1]
		absent.open(startLimit)
		s.watchFor(2 * time.Second)
		req := kmsg.NewPtrElectLeadersRequest()
		req.ElectionType = 1 // unclean
		req.Topics = []kmsg.ElectLeadersRequestTopic{{Topic: s.p.topic, Partitions: []int32{s.p.p}}}
		s.must("an election", func() string {
			if _, err := s.admin.request(absent.name+":9092", 2, req); err != nil {
				return err.Error()
			}
			return ""
		})
		s.awaitISROf(1)
		s.startAll()
		s.intact()
		s.compareReplicas([]part{s.p})
	})
}

func TestReplicaDownDuringAcceptLossOfACompactedTopic(t *testing.T) {
	runScenario(t, scrubbed(singleCompactedCopy()), func(s *scenario) {
		leader := s.replicas[0]
		s.appendKey(batch.Plain(0, model.NoEpoch), "twice", "old")
		s.distinctKeys(20)
		s.rollAndClean(leader)
		s.appendKey(batch.Plain(0, model.NoEpoch), "twice", "new")
		s.loseAlone(s.lastBatch(leader), truncated)
		want := s.latestValues()
		if want["twice"] != "old" {
			s.t.Fatalf("the newer value was not lost: %v", want)
		}
		s.startAll()
		s.awaitISROf(3)
		leader.stop()
		s.awaitISROf(2)
		if got := s.latestValues(); !maps.Equal(got, want) {
			s.t.Errorf("the next leader has %v, want %v", got, want)
		}
	})
}

// assign gives a partition other replicas, and waits until the reassignment has completed.
func (s *scenario) assign(p part, replicas ...*host) {
	s.t.Helper()
	moved := kmsg.AlterPartitionAssignmentsRequestTopicPartition{Partition: p.p}
	for _, h := range replicas {
		moved.Replicas = append(moved.Replicas, int32(h.id))
	}
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{
		{Topic: p.topic, Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{moved}},
	}
	s.must("the reassignment", func() string {
		_, err := s.admin.request(s.admin.anyBroker(), 0, req)
		meta := s.partition(p)
		if meta == nil || fmt.Sprint(meta.Replicas) != fmt.Sprint(moved.Replicas) || len(meta.Adding) > 0 {
			return fmt.Sprintf("%v %+v", err, meta)
		}
		return ""
	})
}

func TestAnAcceptedLossMovesWithItsPartition(t *testing.T) {
	runScenario(t, scrubbed(singleCopy()), func(s *scenario) {
		added := s.replicas[1]
		absent := s.replicas[2]
		s.assign(s.p, s.replicas[0], absent)
		s.loseAlone(30, flipped)
		want := s.readRecords()
		added.open(startLimit)
		s.assign(s.p, added, absent) // only a replica that never lost a record knows of the loss now
		absent.open(startLimit)
		s.awaitISROf(2)
		added.stop()
		s.expectRecords(want)
		s.startAll()
	})
}
