package sim

import (
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/vfs"
)

// These scripted tests have replicas whose records come from a history that the cluster has given up.

// forkHistory lets all disks go back, so that two leaders use the same epoch for different records. One broker keeps
// its logs and gives up its metadata. forkHistory returns that broker and the last epoch in its log, with all nodes
// stopped. If purge is set, the history that is given up has deleted all its records, as a stream job does in its
// repartition topics.
func (s *scenario) forkHistory(purge bool) (other *host, lostEpoch model.Epoch) {
	for _, h := range slices.Backward(s.hosts) {
		h.stop()
	}
	var snapshots []*vfs.Mem
	for _, h := range s.hosts {
		snapshots = append(snapshots, h.disk.CrashClone(nil))
	}
	write := func(key string, count int, purge bool) {
		s.startAll()
		s.awaitISROf(3)
		for range count {
			s.appendKey(batch.Plain(0, model.NoEpoch), key, "value")
		}
		if purge {
			s.purge()
		}
		for _, h := range slices.Backward(s.hosts) {
			h.stop()
		}
	}
	for i := range 3 {
		write("lost", 1, purge && i == 2)
	}

	other = s.replicas[1]
	kept := other.disk
	for i, h := range s.hosts {
		h.setDisk(snapshots[i])
	}
	keptRecords := 1
	if purge {
		keptRecords = 5 // some are above the other history's log start offset
	}
	write("kept", keptRecords, false)
	other.setDisk(kept)
	for dir := range strings.SplitSeq(s.props["log.dirs"], ",") {
		if err := kept.RemoveAll(path.Join(dir, model.MetadataTopic+"-0")); err != nil {
			s.t.Fatal(err)
		}
		if err := storage.MarkOtherHistory(kept, dir); err != nil {
			s.t.Fatal(err)
		}
	}
	return other, s.batches(kept, s.p)[s.lastBatch(other)].LeaderEpoch()
}

func TestLogsOfAnotherHistoryAreComparedByContent(t *testing.T) {
	runScenario(t, singleCopy(), func(s *scenario) {
		other, _ := s.forkHistory(false)
		s.startAll()
		s.awaitISROf(3)
		if got := s.setAside(other); got != 3 {
			s.t.Errorf("%d records are set aside, want 3", got)
		}
		got := s.log.numbers("first_offset", "data loss accepted", "partition=p-0")
		if !slices.Equal(got, []int64{int64(s.records)}) {
			s.t.Errorf("the loss is reported from the offsets %v, want %d", got, s.records)
		}
		s.compareReplicas([]part{s.p})
	})
}

func TestALeaderDoesNotYieldToTheLongerLogOfAnotherHistory(t *testing.T) {
	runScenario(t, singleCopy(), func(s *scenario) {
		other, _ := s.forkHistory(false)
		s.hosts[0].open(startLimit)
		other.open(startLimit)
		s.startAll()
		s.awaitISROf(3)
		if got := s.latestValues(); got["kept"] == "" || got["lost"] != "" {
			s.t.Errorf("the values are %v", got)
		}
	})
}

// A partition rejects the markers of a transaction coordinator whose epoch is below that of an earlier marker.
func TestALeaderLeadsAboveTheEpochsOfAFollowersHistory(t *testing.T) {
	runScenario(t, singleCopy(), func(s *scenario) {
		_, lostEpoch := s.forkHistory(false)
		s.startAll()
		s.awaitISROf(3)
		if got := s.partition(s.p).LeaderEpoch; got < lostEpoch {
			s.t.Errorf("the leader epoch is %d, and the other history had reached %d", got, lostEpoch)
		}
	})
}

func TestTheOnlyReplicaLeadsAboveTheEpochsOfAnotherHistory(t *testing.T) {
	runScenario(t, singleCopy(), func(s *scenario) {
		controller := s.hosts[0]
		only := s.replicas[0]
		s.assign(s.p, only)
		for _, h := range slices.Backward(s.hosts) {
			h.stop()
		}
		snapshot := controller.disk.CrashClone(nil)
		controller.open(startLimit)
		for range 3 {
			only.open(startLimit)
			s.produce(1)
			only.crash(nil)
		}
		controller.stop()
		controller.setDisk(snapshot)
		for dir := range strings.SplitSeq(s.props["log.dirs"], ",") {
			if err := only.disk.RemoveAll(path.Join(dir, model.MetadataTopic+"-0")); err != nil {
				s.t.Fatal(err)
			}
			if err := storage.MarkOtherHistory(only.disk, dir); err != nil {
				s.t.Fatal(err)
			}
		}
		s.startAll()
		s.produce(1)
		if got := len(s.readRecords()); got != s.records {
			s.t.Errorf("%d of %d records can be read", got, s.records)
		}
	})
}

// The batches below a log's start offset stay in its segment. Those of another history can have later epochs than the
// leader's records, and that history's start offset can hide records that the leader has.
func TestAPurgedLogOfAnotherHistoryIsReplacedWhole(t *testing.T) {
	runScenario(t, singleCopy(), func(s *scenario) {
		other, _ := s.forkHistory(true)
		s.startAll()
		s.awaitISROf(3)
		s.assign(s.p, other)
		if got := len(s.readRecords()); got != s.records+5 {
			s.t.Errorf("%d of %d records can be read", got, s.records+5)
		}
		s.expectAscendingEpochs(other)
	})
}

// An unclean election can leave a purged follower with later epochs than the leader's, under one history of the metadata.
func TestAPurgedLogFollowsAnUncleanLeader(t *testing.T) {
	runScenario(t, singleCopy(), func(s *scenario) {
		old := s.replicas[0]
		purged := s.replicas[1]
		s.replicas[2].stop()
		purged.stop()
		for range 5 {
			s.appendKey(batch.Plain(0, model.NoEpoch), "kept", "value")
		}
		old.stop()

		purged.open(startLimit)
		s.electUnclean(s.p, purged)
		s.appendKey(batch.Plain(0, model.NoEpoch), "lost", "value")
		s.purge()
		purged.stop()

		old.open(startLimit)
		s.must("the unclean election", func() string {
			s.electUnclean(s.p, old)
			if int(s.partition(s.p).Leader) != old.id {
				return "no leader"
			}
			return ""
		})
		s.startAll()
		s.awaitISROf(3)
		s.expectAscendingEpochs(purged)
	})
}

// A follower whose records have all been deleted has no batch by which to notice that the leader has reused offsets.
func TestAnEmptyFollowerCopiesWhatAnOlderLeaderHasWritten(t *testing.T) {
	for name, count := range map[string]int{"below its start": 2, "up to its start": 5, "beyond its start": 8} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, singleCopy(), func(s *scenario) {
				old := s.replicas[0]
				snapshot := old.disk.CrashClone(nil)
				write := func(count int) {
					for range count {
						s.appendKey(batch.Plain(0, model.NoEpoch), "key", "value")
					}
				}
				write(5)
				s.purge()
				s.stopAll()
				old.setDisk(snapshot)
				old.open(startLimit)
				write(count)
				s.startAll()
				s.awaitISROf(3)
				s.assign(s.p, s.replicas[1])
				if got := len(s.readRecords()); got != s.records+count {
					s.t.Errorf("%d of %d records can be read", got, s.records+count)
				}
			})
		})
	}
}

// purge deletes all records of the partition.
func (s *scenario) purge() {
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.TimeoutMillis = 5000
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{
		Topic:      s.p.topic,
		Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: s.p.p, Offset: -1}},
	}}
	resp, err := one[*kmsg.DeleteRecordsResponse](s.admin, s.host(s.partition(s.p).Leader).name+":9092", 2, req)
	if err != nil || resp.Topics[0].Partitions[0].ErrorCode != 0 {
		s.t.Fatalf("DeleteRecords: %+v, %v", resp, err)
	}
}

// expectAscendingEpochs checks a replica's files, because a decreasing leader epoch counts as corruption.
func (s *scenario) expectAscendingEpochs(h *host) {
	s.t.Helper()
	var epochs []model.Epoch
	for _, b := range s.batches(h.disk, s.p) {
		epochs = append(epochs, b.LeaderEpoch())
	}
	if !slices.IsSorted(epochs) {
		s.t.Errorf("the batches of node %d have the leader epochs %v", h.id, slices.Compact(epochs))
	}
}
