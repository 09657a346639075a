package commands

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/test/memcluster"
)

func TestAcceptLossShowsBothSidesOfAConflict(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) })
		c := memcluster.New(t, 0, nil)
		controller := c.Add(9, memcluster.Controller)
		c.Props["controller.quorum.voters"] = c.Voters()
		old := c.Add(1, memcluster.Broker)
		sound := c.Add(2, memcluster.Broker)
		c.Start(controller, old, sound)
		s := &shell{t: t, dir: dir, dial: c.Net.Dialer(memcluster.ClientHost)}
		s.flags = func(string) string { return "--bootstrap-server " + old.BrokerAddr() }
		want := func(line string, texts ...string) {
			t.Helper()
			_, got := s.run(line, "")
			for _, text := range texts {
				if !strings.Contains(got, text) {
					t.Fatalf("%s: want %q in %s", line, text, got)
				}
			}
		}

		s.must("topic create orders --replication-factor 2", "")
		s.must("produce orders", "both\n")
		snapshot := old.Disk.CrashClone(nil)
		s.must("produce orders", "sound 1\nsound 2\n")
		time.Sleep(time.Second)
		c.Stop(sound)
		old.Kill()
		old.Disk = snapshot
		c.Start(old)
		s.must("produce orders", "old\n")
		c.Start(sound)
		time.Sleep(time.Minute)

		want("cluster health", "conflict in 1 partition (first: orders-0)", "`ottla topic accept-loss orders-0`")
		want("topic accept-loss orders-0", "choose a side with --keep 2 or --keep leader",
			"broker 2 has 2 records (offsets 1 to 2); the leader, broker 1, has 1 record (offsets 1 to 1) instead")
		want("topic accept-loss orders-0 --execute", "nothing was changed")
		want("topic accept-loss orders-0 --keep 3 --execute", "neither side")
		want("topic accept-loss --keep newest", "invalid --keep")
		want("topic accept-loss --keep 2", "the replica on broker 2 is used", "nothing was changed")
		want("consume orders --end", "both\nold\n")
		want("topic accept-loss --keep 2 --execute", "loss accepted; broker 2 is the leader")
		time.Sleep(time.Minute)
		want("consume orders --end", "both\nsound 1\nsound 2\n")
		want("topic accept-loss --keep leader --execute", "no loss to accept")
		want("cluster events --topic orders", "set the truncated end of a log aside")
	})
}
