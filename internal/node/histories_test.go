package node_test

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// forkedController is a cluster of one controller and one broker, which has the topics "common" and "later". The
// controller is stopped, and its disk lacks "later".
type forkedController struct {
	*memcluster.Cluster
	controller, broker *memcluster.Node
}

func newForkedController(t *testing.T, props memcluster.Props, elections int) forkedController {
	c := memcluster.New(t, 0, props)
	f := forkedController{c, c.Add(1, memcluster.Controller), c.Add(2, memcluster.Broker)}
	c.Props["controller.quorum.voters"] = c.Voters()
	c.Start(c.Nodes...)
	c.CreateTopic("common", 1, nil)
	snapshot := f.controller.Disk.CrashClone(nil)
	for range elections {
		c.Stop(f.controller)
		c.Start(f.controller)
	}
	c.CreateTopic("later", 1, nil)
	if err := c.Client().ProduceSync(c.Context(), &kgo.Record{Topic: "later"}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	c.Stop(f.controller)
	f.controller.Disk = snapshot
	return f
}

// hasDir reports whether the broker has a directory whose name starts with prefix and ends with suffix.
func (f forkedController) hasDir(prefix, suffix string) bool {
	names, _ := vfs.Names(f.broker.Disk, memcluster.DataDir)
	return slices.ContainsFunc(names, func(name string) bool {
		return strings.HasPrefix(name, prefix) && strings.HasSuffix(name, suffix)
	})
}

func (f forkedController) reportsConflict() bool {
	families, _ := f.controller.Metrics().Gather()
	for _, family := range families {
		for _, series := range family.GetMetric() {
			if metric.Label(series, "condition") == string(condition.MetadataConflict) {
				return series.GetGauge().GetValue() == 1
			}
		}
	}
	return false
}

func (f forkedController) acceptLoss() {
	cfg, err := f.controller.Config()
	if err == nil {
		_, err = quorum.AcceptLoss(cfg.FS, cfg.Settings, true)
	}
	if err != nil {
		f.T.Fatal(err)
	}
}

func TestARunningBrokerAppliesNoOtherHistory(t *testing.T) {
	for elections := range 3 { // the controller returns in a higher, the same or a lower epoch
		t.Run(fmt.Sprint(elections), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newForkedController(t, nil, elections)
				f.Start(f.controller)
				select {
				case err := <-f.broker.Failed():
					if !errors.Is(err, quorum.ErrTwoHistories) {
						t.Errorf("the broker failed with %v", err)
					}
				case <-time.After(time.Minute):
					t.Error("the broker goes on")
				}
				if _, ok := f.broker.Image().Topic("later"); !ok || !f.hasDir("later-0", "-0") {
					t.Error("the broker has lost the topic")
				}
				wait.Until(t, "the controller's finding", f.reportsConflict)
			})
		})
	}
}

func TestABrokerWithAnotherHistoryStartsOnlyAfterARejoin(t *testing.T) {
	for name, props := range map[string]memcluster.Props{
		"a longer log": nil,
		"a snapshot":   {"metadata.log.max.record.bytes.between.snapshots": "300"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newForkedController(t, props, 1)
				f.broker.Kill()
				other := f.Add(3, memcluster.Broker)
				f.Start(f.controller, other)
				if _, err := other.Broker().NewProducerID(context.Background()); err != nil { // takes a block
					t.Fatal(err)
				}
				time.Sleep(time.Minute) // NoOp records lengthen the log
				if err := f.broker.Open(); !errors.Is(err, quorum.ErrTwoHistories) || !f.hasDir("later-0", "-0") {
					t.Fatalf("the start gave %v, or the topic is lost", err)
				}
				cfg, _ := f.broker.Config()
				old, err := quorum.Rejoin(cfg.FS, cfg.Settings, time.Now(), true)
				if err != nil || old.Image.NumTopics() != 2 {
					t.Fatalf("%+v, %v", old, err)
				}
				f.Start(f.broker)
				if quorum.Quarantined(f.broker.Disk, memcluster.DataDir) != "" {
					t.Error("the old metadata counts as corrupt")
				}
				if !f.hasDir("later-0", "-stray") || !f.hasDir("common-0", "-0") {
					t.Error("a partition's log is lost")
				}
				if id, err := other.Broker().NewProducerID(context.Background()); err != nil || id < 1<<32 {
					t.Errorf("producer ID %d may be in use; %v", id, err)
				}
			})
		})
	}
}

func TestABrokerFollowsAnAcceptedLossByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newForkedController(t, nil, 0)
		f.Stop(f.broker)
		f.acceptLoss()
		f.Start(f.controller, f.broker)
		kept, _ := vfs.Names(f.broker.Disk, memcluster.DataDir+"/__cluster_metadata-0/quarantine")
		if !f.hasDir("later-0", "-stray") || len(kept) != 1 {
			t.Error("the topic's log or the old metadata is lost")
		}
	})
}

func TestAControllerContinuesWithABrokersCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newForkedController(t, nil, 1)
		f.Stop(f.broker)
		dir := path.Join(memcluster.DataDir, "__cluster_metadata-0")
		disk := f.controller.Disk
		err := errors.Join(disk.Rename(dir, "/aside"), disk.MkdirAll(dir, 0o755))
		for name, content := range tree(t, f.broker.Disk, dir) {
			if name != dir {
				err = errors.Join(err, vfs.WriteFileSync(disk, name, []byte(content), 0o644))
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		f.acceptLoss()
		f.Start(f.controller, f.broker)
		if _, ok := f.broker.Image().Topic("later"); !ok || !f.hasDir("later-0", "-0") {
			t.Error("the topic is lost")
		}
	})
}
