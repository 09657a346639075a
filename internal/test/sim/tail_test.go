package sim

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/text/finding"
)

// These scripted tests have a leader whose log is shorter than a follower's, because its disk has gone back.

// goBack lets 20 more batches be acknowledged, cuts the power of all replicas after a pause, and gives the first one the
// disk that it had before these batches. It returns the number of their records.
func (s *scenario) goBack(pause time.Duration) (records int) {
	old := s.replicas[0]
	snapshot := old.disk.CrashClone(nil)
	before := s.records
	s.produce(20)
	s.watchFor(pause)
	for _, h := range slices.Backward(s.replicas) { // in this order, the first replica stays eligible
		h.crash(nil)
		s.watchFor(5 * time.Second)
	}
	old.setDisk(snapshot)
	return s.records - before
}

// setAside returns the number of records that a replica has set aside.
func (s *scenario) setAside(h *host) (records int) {
	for dir := range strings.SplitSeq(s.props["log.dirs"], ",") {
		dir = path.Join(dir, s.p.String(), format.SetAsideDir)
		copies, _ := vfs.Names(h.disk, dir)
		for _, name := range copies {
			files, _ := vfs.Names(h.disk, path.Join(dir, name))
			text, _ := vfs.ReadFile(h.disk, path.Join(dir, name, files[0]), 1<<30)
			for b, err := range batch.All(text) {
				if err != nil || b.Check() != nil {
					s.t.Fatalf("node %d has set an invalid batch aside", h.id)
				}
				records += int(b.Count())
			}
		}
	}
	return records
}

// asOperator calls use with the client of the commands.
func (s *scenario) asOperator(use func(ctx context.Context, a *admin.Client)) {
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.brokers()[0].name+":9092"), kgo.Dialer(s.net.Dialer(operatorHost)))
	if err != nil {
		s.t.Fatal(err)
	}
	defer cl.Close()
	use(context.Background(), admin.New(cl, admin.Options{}))
}

func (s *scenario) reportsConflict() (found bool) {
	s.asOperator(func(ctx context.Context, a *admin.Client) {
		cluster, err := a.InspectCluster(ctx)
		if err != nil {
			s.t.Fatal(err)
		}
		found = slices.ContainsFunc(health.Problems(cluster), func(p finding.Finding) bool {
			return p.Level == finding.Bad && strings.Contains(p.Fix, "`ottla topic accept-loss p-0`")
		})
	})
	return found
}

func TestTheMostCompleteLogLeadsAfterAllWereDown(t *testing.T) {
	// Without a pause, no replica has a checkpoint that shows the newest records to be committed.
	for _, pause := range []time.Duration{0, 10 * time.Second} {
		for _, minISR := range []string{"1", "2"} {
			t.Run(fmt.Sprint(pause, " with min.insync.replicas=", minISR), func(t *testing.T) {
				props := map[string]string{"min.insync.replicas": minISR}
				if pause == 0 {
					props["replica.high.watermark.checkpoint.interval.ms"] = "3600000"
				}
				runScenario(t, props, func(s *scenario) {
					s.goBack(pause)
					s.replicas[0].open(startLimit)
					s.awaitISROf(1)
					s.replicas[1].open(startLimit)
					s.awaitISROf(2)
					s.startAll()
					s.intact()
					if reported := s.log.count("older state of its disk") > 0; reported != (pause > 0) {
						s.t.Errorf("the older disk is reported: %t", reported)
					}
				})
			})
		}
	}
}

func TestALeaderThatWritesAloneFirstAsksTheRunningReplicas(t *testing.T) {
	runScenario(t, singleCopy(), func(s *scenario) {
		s.goBack(10 * time.Second)
		old := s.replicas[0]
		s.replicas[1].open(startLimit)
		s.setSlow(s.replicas[1], 20*time.Millisecond)
		write := s.produceRequest(s.p, 1, build(batch.Plain(0, model.NoEpoch), []rec{plainRecord("early")}))
		old.open(startLimit)
		for range 100 {
			resp, err := one[*kmsg.ProduceResponse](s.admin, old.name+":9092", 11, write)
			if err == nil && resp.Topics[0].Partitions[0].ErrorCode == 0 {
				s.t.Fatal("the leader has taken a write before it compared its log")
			}
		}
		s.startAll()
		s.intact()
	})
}

func TestALeaderOfAnotherHistoryErasesNothing(t *testing.T) {
	runScenario(t, singleCopy(), func(s *scenario) {
		s.goBack(10 * time.Second)
		old := s.replicas[0]
		for dir := range strings.SplitSeq(s.props["log.dirs"], ",") {
			if err := storage.MarkOtherHistory(old.disk, dir); err != nil {
				s.t.Fatal(err)
			}
		}
		old.open(startLimit)
		s.awaitISROf(1)
		s.startAll()
		s.intact()
	})
}

func TestAnOlderDiskWaitsForTheEligibleReplica(t *testing.T) {
	runScenario(t, nil, func(s *scenario) {
		old := s.replicas[0]
		snapshot := old.disk.CrashClone(nil)
		s.produce(10)
		s.watchFor(2 * time.Second)
		lagging := s.replicas[2]
		lagging.stop()
		s.produce(10)
		s.replicas[1].stop()
		old.crash(nil)
		old.setDisk(snapshot)
		old.open(startLimit)
		s.awaitISROf(1)

		lagging.open(startLimit)
		s.watchFor(10 * time.Second)
		if meta := s.partition(s.p); meta.Leader != model.NoNode {
			s.t.Fatalf("the partition does not wait for the only complete replica: %+v", meta)
		}
		s.startAll()
		s.intact()
	})
}

func TestTheOperatorChoosesWhenBothSidesHaveWrites(t *testing.T) {
	for name, kept := range map[string]int{"the leader": 0, "the sound replica": 1} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, singleCopy(), func(s *scenario) {
				sides := [2]int{1: s.goBack(10 * time.Second)}
				common := s.records - sides[1]
				s.replicas[0].open(startLimit)
				s.distinctKeys(5)
				sides[0] = 5
				s.startAll()
				s.watchFor(time.Minute)
				if !s.reportsConflict() || len(s.batches(s.replicas[1].disk, s.p)) != 80 {
					s.t.Fatalf("no conflict is reported, or the sound replica has lost records: %+v", s.partition(s.p))
				}

				s.asOperator(func(ctx context.Context, a *admin.Client) {
					parts, err := a.Conflicts(ctx)
					if err != nil || len(parts) != 1 {
						s.t.Fatal(parts, err)
					}
					plan, err := a.PlanLoss(ctx, parts[0])
					if err != nil {
						s.t.Fatal(err)
					}
					side, _ := plan.Conflict.Side(int32(s.replicas[kept].id))
					s.replicas[2].stop() // it learns of the choice from the metadata
					if err := a.Keep(ctx, side); err != nil {
						s.t.Fatal(err)
					}
				})
				s.awaitISROf(2)
				s.startAll()
				s.awaitISROf(3)
				if got := len(s.readRecords()); got != common+sides[kept] || s.reportsConflict() {
					s.t.Errorf("%d records can be read, want %d and no conflict", got, common+sides[kept])
				}
				loser := s.replicas[1-kept]
				if got := s.setAside(loser); got != sides[1-kept] {
					s.t.Errorf("%d records are set aside, want %d", got, sides[1-kept])
				}
				s.compareReplicas([]part{s.p})
			})
		})
	}
}

func TestATailThatMayBeCommittedIsSetAsideUntilItExpires(t *testing.T) {
	props := singleCopy()
	props["replica.high.watermark.checkpoint.interval.ms"] = "3600000"
	props["log.initial.task.delay.ms"] = "1000"
	props["log.retention.check.interval.ms"] = "5000"
	runScenario(t, props, func(s *scenario) {
		tail := s.goBack(0)
		s.replicas[0].open(startLimit)
		s.distinctKeys(5)
		s.startAll()
		s.awaitISROf(3)
		s.replicas[1].crash(nil)
		s.startAll()
		if got := s.setAside(s.replicas[1]); got != tail {
			s.t.Errorf("%d records are set aside, want %d", got, tail)
		}
		// The directory's name is the time of the copy.
		disk := s.replicas[1].disk
		file := s.batches(disk, s.p)[0].file
		dir := path.Join(path.Dir(file), format.SetAsideDir)
		copies, _ := vfs.Names(disk, dir)
		weekAgo := fmt.Sprint(time.Now().Add(-7*24*time.Hour + time.Minute).UnixMilli())
		if err := disk.Rename(path.Join(dir, copies[0]), path.Join(dir, weekAgo)); err != nil {
			s.t.Fatal(err)
		}
		for _, want := range []int{tail, 0} {
			s.watchFor(40 * time.Second)
			if got := s.setAside(s.replicas[1]); got != want {
				s.t.Errorf("%d records are set aside, want %d", got, want)
			}
		}
	})
}

func TestALossThatWasAcceptedMeanwhileIsSetAside(t *testing.T) {
	runScenario(t, scrubbed(singleCopy()), func(s *scenario) {
		want := int(s.batches(s.replicas[1].disk, s.p)[30].Count())
		s.loseAlone(30, flipped)
		s.startAll()
		s.awaitISROf(3)
		if got := s.setAside(s.replicas[1]); got != want {
			s.t.Errorf("%d records are set aside, want the %d that the leader lacks", got, want)
		}
	})
}
