package tier_test

import (
	"testing"
	"testing/synctest"
	"time"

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
