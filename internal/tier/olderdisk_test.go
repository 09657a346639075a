package tier_test

import (
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

// The followers have deleted their local copy of the first records, so only the store has those that the leader lacks.
func TestALeaderWithAnOlderDiskKeepsTheRemoteRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const records = 400
		c := tiertest.Start(t, 3, tiertest.Props{
			"ottla.rebalance.enable": "false", "auto.leader.rebalance.enable": "false", "min.insync.replicas": "1",
		})
		brokers := []*memcluster.Node{c.Join(), c.Join()}
		old := brokers[0]
		c.CreateTopic("t", 1, tiertest.Tiered())
		moveTo(c, old)
		assign(c, old, brokers[1])
		c.Produce("t", 0, 0, 10)
		snapshot := old.Disk.CrashClone(nil)
		c.Produce("t", 0, 10, records)
		awaitUploadsTo(c, records*95/100)
		time.Sleep(time.Minute)

		c.Stop(brokers[1])
		old.Kill()
		old.Disk = snapshot
		c.Start(old)
		time.Sleep(time.Minute)
		c.Start(brokers[1])
		wait.Until(t, "both replicas", func() bool { return len(old.ISR("t", 0)) == 2 })
		c.Expect("t", 0, 0, records)
	})
}

// The controller also has the only replica of __ottla_tier, and goes back to a time before the first upload.
func TestSegmentsThatOnlyAGivenUpHistoryListsAreReportedAsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, 1, tiertest.Props{"ottla.rebalance.enable": "false"})
		controller := c.Nodes[0]
		c.CreateTopic("t", 1, tiertest.Tiered())
		time.Sleep(time.Minute)
		broker := c.Join()
		moveTo(c, broker)
		time.Sleep(time.Minute)
		snapshot := controller.Disk.CrashClone(nil)
		c.Produce("t", 0, 0, 400)
		awaitUploadsTo(c, 300)
		time.Sleep(time.Minute)

		c.Stop(broker)
		controller.Kill()
		controller.Disk = snapshot
		cfg, err := broker.Config()
		if err == nil {
			_, err = quorum.Rejoin(cfg.FS, cfg.Settings, time.Now(), true)
		}
		if err != nil {
			t.Fatal(err)
		}
		c.Start(controller, broker)
		wait.Until(t, "the report", func() bool { return len(broker.Logged("neither in the local log nor")) > 0 })
	})
}
