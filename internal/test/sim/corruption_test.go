package sim

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/seed"
)

// scenario is a cluster of one controller and three brokers with one partition, whose replicas all
// hold the same acknowledged records.
type scenario struct {
	*world
	p        part
	replicas []*host // the leader first
	records  int
}

func runScenario(t *testing.T, props map[string]string, run func(s *scenario)) {
	bubble.Run(t, seed.One(), func(t *testing.T) {
		s := &scenario{p: part{"p", 0}}
		for n := uint64(1); s.world == nil || len(s.hosts) != 4 || s.hosts[0].broker(); n++ {
			s.world = newWorld(t, n)
		}
		s.props["log.initial.task.delay.ms"] = "3600000" // disables the scrub
		s.props["ottla.log.journal.mode"] = "off"        // its replay would repair the latest batches
		for k, v := range props {
			s.props[k] = v
		}
		s.admin = s.client(context.Background(), "admin")
		defer func() {
			s.admin.close()
			for _, h := range slices.Backward(s.hosts) {
				h.stop()
			}
			if t.Failed() {
				t.Log(s.log.buf.String())
			}
		}()
		s.startAll()
		s.must("the topic", func() string {
			if err := s.create("p", 1); err != nil && err != kerr.TopicAlreadyExists {
				return err.Error()
			}
			return ""
		})
		s.must("all in sync", s.inSync)
		for _, id := range s.partition(s.p).Replicas {
			s.replicas = append(s.replicas, s.host(id))
		}
		s.produce(60)
		s.watchFor(2 * time.Second)
		run(s)
	})
}

func (s *scenario) must(what string, ok func() string) {
	s.t.Helper()
	if !s.within(3*time.Minute, what, ok) {
		s.t.FailNow()
	}
}

func (s *scenario) produce(batches int) {
	x := &writer{
		w:        s.world,
		name:     "w",
		part:     s.p,
		acks:     -1,
		c:        s.admin,
		producer: model.NoProducer,
		records:  int64(s.records),
	}
	for range batches {
		x.window = append(x.window, x.batch())
		s.must("an ack", func() string {
			x.send()
			if len(x.window) > 0 {
				return "no ack: " + x.c.lastErr
			}
			return ""
		})
	}
	s.records = int(x.records)
}

// corruptBatch corrupts the i-th batch of a replica; see world.destroy for the kinds.
func (s *scenario) corruptBatch(h *host, i, kind int) {
	s.corruptions.ranges[s.p] = append(s.corruptions.ranges[s.p], corruptRange{host: h})
	s.note("CORRUPTION on node %d: %s", h.id, s.destroy(h, s.batches(h.disk, s.p)[i], kind))
}

// intact waits until all replicas are in sync and hold every record, without operator intervention.
func (s *scenario) intact() {
	s.t.Helper()
	s.must("all records on all replicas", func() string {
		if meta := s.partition(s.p); len(meta.ISR) < 3 {
			return fmt.Sprintf("%+v", meta)
		}
		for _, h := range s.replicas {
			n := 0
			for _, b := range s.batches(h.disk, s.p) {
				n += int(b.Count())
			}
			if n != s.records {
				return fmt.Sprintf("node %d has %d of %d records", h.id, n, s.records)
			}
		}
		all, ok := s.admin.readAll(s.p, false)
		if !ok {
			return s.admin.lastErr
		}
		s.history.verify(s.p, all, nil)
		return ""
	})
}

const (
	flipped          = 0
	truncated        = 4
	deletedDirectory = 8
)

func TestAnIncompleteReplicaWaitsForAnEligibleOne(t *testing.T) {
	for name, kind := range map[string]int{
		"flipped": flipped, "truncated": truncated, "deleted directory": deletedDirectory,
	} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, nil, func(s *scenario) {
				a := s.replicas[0]
				b := s.replicas[1]
				c := s.replicas[2]
				c.stop()
				a.crash(nil)
				s.watchFor(5 * time.Second)
				b.stop() // a and b are now the eligible leader replicas
				s.corruptBatch(a, 58, kind)
				a.open(startLimit)
				s.watchFor(10 * time.Second)
				meta := s.partition(s.p)
				if meta.Leader != model.NoNode || s.log.count("partition has no complete replica") == 0 {
					s.t.Fatalf("the incomplete replica does not wait: %+v", meta)
				}
				s.startAll()
				s.intact()
			})
		})
	}
}

func TestTheLastISRMemberIsRestoredFromAReplicaThatIsNotEligible(t *testing.T) {
	runScenario(t, map[string]string{"min.insync.replicas": "1"}, func(s *scenario) {
		for _, h := range slices.Backward(s.replicas) {
			h.stop()
		}
		s.corruptBatch(s.replicas[0], 0, deletedDirectory)
		s.startAll()
		s.intact()
	})
}

func TestReplicasThatAreCorruptInDifferentPlacesRepairEachOther(t *testing.T) {
	runScenario(t, nil, func(s *scenario) {
		for _, h := range s.replicas {
			h.stop()
		}
		for i, h := range s.replicas {
			s.corruptBatch(h, 20*i+5, truncated)
		}
		s.startAll()
		s.intact()
	})
}

func TestAFetchFindsCorruptionAndTheLeaderHandsOver(t *testing.T) {
	runScenario(t, nil, func(s *scenario) {
		old := s.replicas[0]
		s.corruptBatch(old, 10, flipped)
		s.must("all records", func() string {
			if _, ok := s.admin.readAll(s.p, false); !ok {
				return s.admin.lastErr
			}
			return ""
		})
		if s.partition(s.p).Leader == model.NodeID(old.id) {
			s.t.Error("the corrupt replica still leads")
		}
		s.intact()
	})
}

func TestTheScrubFindsCorruptionOnAFollower(t *testing.T) {
	runScenario(t, map[string]string{"log.initial.task.delay.ms": "10000"}, func(s *scenario) {
		s.corruptBatch(s.replicas[1], 10, flipped)
		s.intact()
	})
}

func TestALossOnAllReplicasWaitsUntilItIsAccepted(t *testing.T) {
	for _, unclean := range []string{"false", "true"} {
		t.Run("unclean.leader.election.enable="+unclean, func(t *testing.T) {
			runScenario(t, map[string]string{"unclean.leader.election.enable": unclean}, func(s *scenario) {
				lost := s.batches(s.replicas[0].disk, s.p)[59]
				for _, h := range s.replicas {
					h.stop()
					s.corruptBatch(h, 59, truncated)
				}
				s.startAll()
				s.watchFor(8 * time.Second)
				if led := s.partition(s.p).Leader != model.NoNode; fmt.Sprint(led) != unclean {
					s.t.Fatalf("%+v", s.partition(s.p))
				}
				s.must("all in sync", s.inSync) // inSync also accepts the data loss, as an operator would
				s.produce(1)
				all, _ := s.admin.readAll(s.p, false)
				if len(all) != s.records-int(lost.Count()) || all[len(all)-1].offset != int64(s.records-1) {
					s.t.Errorf("%d of %d records are left, %d were lost: %s",
						len(all), s.records, lost.Count(), s.admin.lastErr)
				}
			})
		})
	}
}

// A coordinator must not serve committed offsets from a partition that has lost some of them.
func TestACorruptCoordinatorPartitionIsRestored(t *testing.T) {
	runScenario(t, map[string]string{"offsets.topic.num.partitions": "1"}, func(s *scenario) {
		x := &committer{w: s.world, group: "g", of: s.p, c: s.admin}
		for offset := range int64(5) {
			s.must("a commit", func() string {
				if code, ok := x.commit(offset + 1); !ok || code != 0 {
					x.c.forgetCoordinator(0, "g")
					return fmt.Sprint(kerr.ErrorForCode(code), x.c.lastErr)
				}
				return ""
			})
		}
		offsets := part{model.OffsetsTopic, 0}
		h := s.host(s.partition(offsets).Leader)
		all := s.batches(h.disk, offsets)
		h.stop()
		s.destroy(h, all[len(all)-1], flipped)
		h.open(startLimit)
		s.must("all in sync", s.inSync)
		s.must("the repair", func() string {
			s.elect() // the corrupt replica is the preferred leader, so it loads the partition
			if n := len(s.batches(h.disk, offsets)); n != len(all) {
				return fmt.Sprintf("%d of %d batches", n, len(all))
			}
			return ""
		})
		s.checkOffset("g", s.p, 5)
	})
}

// After a crash the last leader cannot know how long its log was, so only an operator can decide
// that another replica is complete enough. The replica with the most records is then elected.
func TestALostTailAfterACrashIsResolvedWithTheMostCompleteReplica(t *testing.T) {
	runScenario(t, map[string]string{"min.insync.replicas": "1"}, func(s *scenario) {
		s.replicas[1].stop()
		s.produce(5)
		s.watchFor(2 * time.Second)
		s.replicas[2].stop()
		s.replicas[0].crash(nil)
		s.corruptBatch(s.replicas[0], 0, deletedDirectory)
		s.startAll()
		s.watchFor(8 * time.Second)
		if meta := s.partition(s.p); meta.Leader != model.NoNode {
			s.t.Fatalf("the partition does not wait: %+v", meta)
		}
		s.must("all in sync", s.inSync) // inSync also accepts the data loss, as an operator would
		s.intact()
	})
}

// The last leader reports corruption, and its disk is replaced before the other replicas return.
func TestAnIncompleteReplicaIsNotElectedWithANewDisk(t *testing.T) {
	runScenario(t, map[string]string{"min.insync.replicas": "1"}, func(s *scenario) {
		for _, h := range slices.Backward(s.replicas) {
			h.stop()
		}
		last := s.replicas[0]
		s.corruptBatch(last, 30, truncated)
		last.open(startLimit)
		s.watchFor(5 * time.Second)
		if meta := s.partition(s.p); meta.Dirs[0] != model.DirLost {
			s.t.Fatalf("the replica has not reported its loss: %+v", meta)
		}
		last.stop()
		last.setDisk(vfs.NewMem())
		last.open(startLimit)
		s.watchFor(8 * time.Second)
		if meta := s.partition(s.p); meta.Leader != model.NoNode {
			s.t.Fatalf("the empty replica leads: %+v", meta)
		}
		s.startAll()
		s.must("all in sync", s.inSync) // inSync also accepts the data loss, as an operator would
		s.intact()
	})
}

// A compacted log that has lost its tail is fetched again from its start. If it holds the only
// intact copy of a batch, the other replicas must copy that batch first.
func TestARefillKeepsTheLastIntactCopy(t *testing.T) {
	runScenario(
		t,
		map[string]string{"log.cleanup.policy": "compact", "log.cleaner.min.compaction.lag.ms": "3600000"},
		func(s *scenario) {
			s.replicas[0].crash(nil)
			s.watchFor(5 * time.Second)
			s.corruptBatch(s.replicas[0], 58, truncated)
			s.corruptBatch(s.replicas[1], 10, flipped)
			s.corruptBatch(s.replicas[2], 10, flipped)
			s.startAll()
			s.intact()
			if s.log.count("truncating an incomplete replica") == 0 {
				s.t.Error("no replica was refilled")
			}
		},
	)
}

func TestALeaderThatTheScrubCannotReadHandsOver(t *testing.T) {
	runScenario(t, map[string]string{"log.initial.task.delay.ms": "10000"}, func(s *scenario) {
		old := s.replicas[0]
		old.fs.Add(vfs.Rule{Kind: vfs.OpRead, Path: s.batches(old.disk, s.p)[0].file, Err: syscall.EIO})
		s.must("another leader", func() string {
			meta := s.partition(s.p)
			if meta.Leader == model.NoNode || slices.Contains(meta.ISR, model.NodeID(old.id)) {
				return fmt.Sprintf("%+v", meta)
			}
			return ""
		})
		old.stop()
		old.setDisk(vfs.NewMem())
		s.startAll()
		s.intact()
	})
}
