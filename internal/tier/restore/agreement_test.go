package restore_test

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/tier/restore"
)

// backedUp returns a running node whose topic t had 5 records at its only restore point.
func backedUp(t *testing.T, props tiertest.Props) *tiertest.Cluster {
	c := tiertest.Start(t, 1, props)
	c.CreateTopic("t", 1, nil)
	c.Produce("t", 0, 0, 5)
	backUp(c)
	return c
}

// beside returns n empty nodes with the store of a cluster that keeps running.
func beside(old *tiertest.Cluster, n int) *tiertest.Cluster {
	c := tiertest.New(old.T, n, nil)
	c.Store = old.Store
	return c
}

func TestNodesAgreeAlthoughANewerPointAppears(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := backedUp(t, nil)
		c := beside(old, 3)
		first := must(prepare(c, c.Nodes[1]))
		time.Sleep(time.Minute)
		old.Produce("t", 0, 5, 9)
		backUp(old)

		_, err := prepare(c, c.Nodes[0], func(r *restore.Request) { r.Topics = []string{"t"} })
		wantError(t, err, "it restores all topics")
		_, err = prepare(c, c.Nodes[1])
		wantError(t, err, "is not empty")
		twin := beside(old, 3)
		_, err = prepare(twin, twin.Nodes[1])
		wantError(t, err, "node 2 was already prepared")

		for _, n := range []*memcluster.Node{c.Nodes[0], c.Nodes[2]} {
			plan := must(prepare(c, n, func(r *restore.Request) { r.At = time.Now() }))
			if plan.Cluster != first.Cluster || plan.Point != first.Point || plan.Newer != 1 {
				t.Fatalf("node %d restored %+v, node 2 %+v", n.ID, plan.Agreement, first.Agreement)
			}
		}
		c.Start(c.Nodes...)
		if end := gapsOf(c, "t")[0].First; end != 5 || c.Running().ClusterID() == old.Running().ClusterID() {
			t.Errorf("the new cluster has %d records and the ID %s", end, c.Running().ClusterID())
		}

		// Both clusters go on, so only the user knows which one is wanted next time.
		backUp(c)
		again := beside(old, 1)
		_, err = prepare(again, again.Nodes[0])
		wantError(t, err, "choose one with --cluster")
		plan := must(prepare(again, again.Nodes[0], func(r *restore.Request) { r.Cluster = first.Source }))
		if plan.Point == first.Point {
			t.Error("a new restore took the old point")
		}
	})
}

func TestNodesThatStartAtOnceAgree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replace(backedUp(t, nil), 3, nil)
		c.Store.Inject(memstore.Rule{Delay: 10 * time.Millisecond})
		plans := make([]*restore.Plan, len(c.Nodes))
		var nodes sync.WaitGroup
		for i, n := range c.Nodes {
			nodes.Go(func() { plans[i] = must(prepare(c, n)) })
		}
		nodes.Wait()
		if plans[0].Cluster != plans[1].Cluster || plans[0].Cluster != plans[2].Cluster {
			t.Errorf("the cluster IDs are %s, %s and %s", plans[0].Cluster, plans[1].Cluster, plans[2].Cluster)
		}
	})
}

func TestForgottenRestoreIsNotContinued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replace(backedUp(t, nil), 3, nil)
		first := must(prepare(c, c.Nodes[0]))
		if ids := must(restore.Abandon(c.Context(), request(c, c.Nodes[1]))); len(ids) != 1 {
			t.Fatalf("abandoned %s", ids)
		}
		second := must(prepare(c, c.Nodes[1]))
		time.Sleep(25 * time.Hour)
		third := must(prepare(c, c.Nodes[2]))
		if second.Cluster == first.Cluster || third.Cluster == second.Cluster {
			t.Errorf("the cluster IDs are %s, %s and %s", first.Cluster, second.Cluster, third.Cluster)
		}
	})
}

func TestInterruptedRestoreDoesNotStartAndCanBeRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replace(backedUp(t, nil), 2, tiertest.Props{"log.dirs": "/a,/b", "metadata.log.dir": "/m"})
		n := c.Nodes[0]
		for _, key := range []string{"/backup/data/", ".done"} {
			plan := must(restore.Claim(c.Context(), request(c, n)))
			heal := c.Store.Inject(memstore.Rule{Contains: key, Err: objstore.Permanent(errors.New("denied"))})
			_, err := plan.Execute(c.Context(), nil)
			wantError(t, err, "denied")
			heal()
			n.Disk = n.Disk.CrashClone(nil)
			wantError(t, n.Open(), "incomplete restore")
		}
		plan := must(prepare(c, n))
		// This is the state after a crash during the removal of the markers.
		check(t, vfs.WriteFileSync(n.Disk, "/b/"+restore.MarkerName, []byte(plan.Cluster), 0o644))
		wantError(t, n.Open(), "incomplete restore")
		revive(c)
		c.Expect("t", 0, 0, 5)
	})
}

func TestDirectoryWithDataIsLeftAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := backedUp(t, nil)
		old.Produce("t", 0, 5, 6)
		old.Stop(old.Nodes...)
		_, err := prepare(old, old.Nodes[0])
		wantError(t, err, "/data is not empty: it holds node 1 of cluster")
		old.Start(old.Nodes...)
		old.Expect("t", 0, 0, 6)
	})
}

// The empty node must neither form an empty cluster nor become a leader that truncates the others.
func TestNodeThatWasNotRestoredCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replace(backedUp(t, nil), 3, nil)
		must(prepare(c, c.Nodes[1]))
		must(prepare(c, c.Nodes[2]))
		c.Start(c.Nodes...)
		wait.Until(c.T, "all replicas in sync", func() bool {
			return len(must(c.Admin().ListTopics(c.Context(), "t"))["t"].Partitions[0].ISR) == 3
		})
		c.Expect("t", 0, 0, 5)
	})
}

func TestDedicatedControllerAndBrokers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dedicate := func(c *tiertest.Cluster) {
			for _, n := range c.Nodes {
				n.Props = tiertest.Props{
					"controller.quorum.voters":         "1@n1:9093",
					"process.roles":                    "broker",
					"listeners":                        "PLAINTEXT://" + n.Host + ":9092",
					"default.replication.factor":       "2",
					"offsets.topic.replication.factor": "2",
				}
			}
			c.Nodes[0].Props["process.roles"] = "controller"
			c.Nodes[0].Props["listeners"] = "CONTROLLER://n1:9093"
			c.Nodes[0].Props["advertised.listeners"] = "CONTROLLER://n1:9093"
		}
		c := replace(backedUp(t, nil), 3, nil)
		dedicate(c)
		_, err := prepare(c, c.Nodes[0])
		wantError(t, err, "--brokers")
		must(prepare(c, c.Nodes[2], func(r *restore.Request) { r.Brokers = []model.NodeID{3, 2} }))
		must(prepare(c, c.Nodes[0]))
		must(prepare(c, c.Nodes[1]))
		c.Start(c.Nodes...)
		c.Expect("t", 0, 0, 5)
		backUp(c)

		c = replace(c, 3, nil) // the same properties again need no option
		dedicate(c)
		revive(c)
		c.Expect("t", 0, 0, 5)
	})
}

func TestSecretsNeedTheKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key := tiertest.Props{"ottla.backup.key": "a passphrase of some length"}
		old := tiertest.Start(t, 1, key)
		user := kadm.UpsertSCRAM{User: "ann", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "secret"}
		check(t, must(old.Admin().AlterUserSCRAMs(old.Context(), nil, []kadm.UpsertSCRAM{user})).Error())
		time.Sleep(time.Second)
		backUp(old)
		users := func(c *tiertest.Cluster) int { return len(must(c.Admin().DescribeUserSCRAMs(c.Context()))) }

		c := replace(old, 1, tiertest.Props{"ottla.backup.key": "another long passphrase"})
		_, err := prepare(c, c.Nodes[0])
		wantError(t, err, "is not the key")
		c = replace(c, 1, nil)
		_, err = prepare(c, c.Nodes[0])
		wantError(t, err, "--without-secrets")
		revive(c, func(r *restore.Request) { r.WithoutSecrets = true })
		without := users(c)
		c = replace(c, 1, key)
		revive(c)
		if with := users(c); without != 0 || with != 1 {
			t.Errorf("there are %d users without the key and %d with it", without, with)
		}
	})
}

func TestPointWithAReferenceAsItsKeyIsRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const reference = "${file:/etc/secrets:backup}"
		key := tiertest.Props{"ottla.backup.key": "what the reference resolves to"}
		old := tiertest.Start(t, 1, key)
		user := kadm.UpsertSCRAM{User: "ann", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "secret"}
		check(t, must(old.Admin().AlterUserSCRAMs(old.Context(), nil, []kadm.UpsertSCRAM{user})).Error())
		wait.Until(t, "the user", func() bool { return len(must(old.Admin().DescribeUserSCRAMs(old.Context()))) == 1 })
		backUp(old)
		tiertest.Reseal(t, old.Store, key["ottla.backup.key"], reference)

		c := replace(old, 1, key)
		plan, err := prepare(c, c.Nodes[0], func(r *restore.Request) { r.WrittenKey = reference })
		check(t, err)
		c.Start(c.Nodes...)
		if users := must(c.Admin().DescribeUserSCRAMs(c.Context())); len(users) != 1 || !plan.ExposedKey {
			t.Errorf("users %v, exposed: %v", users, plan.ExposedKey)
		}
	})
}

func TestOldPointExpiresUnlessItIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		retention := tiertest.Props{"log.retention.ms": "60000"}
		c := replace(backedUp(t, retention), 1, retention)
		time.Sleep(2 * time.Minute)
		revive(c, func(r *restore.Request) { r.NoExpiry = true })
		time.Sleep(10 * time.Second)
		c.Expect("t", 0, 0, 5)

		c = replace(c, 1, retention)
		revive(c)
		wait.Until(c.T, "retention", func() bool { return c.Offset("t", 0, tiertest.Earliest) >= 5 })
	})
}

func TestDynamicQuorumIsRestoredFromTheOldProperties(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 3, nil)
		old.CreateTopic("t", 1, nil)
		old.Produce("t", 0, 0, 5)
		backUp(old)
		c := replace(old, 3, tiertest.Props{
			"controller.quorum.voters":            "",
			"controller.quorum.bootstrap.servers": "n1:9093,n2:9093,n3:9093",
		})
		revive(c)
		c.Expect("t", 0, 0, 5)

		// The seeded logs survive a power failure, and the quorum the loss of a voter.
		c.Produce("t", 0, 5, 6)
		for _, n := range c.Nodes {
			n.Kill()
		}
		c.Start(c.Nodes...)
		wait.Until(c.T, "all replicas in sync", func() bool {
			return len(must(c.Admin().ListTopics(c.Context(), "t"))["t"].Partitions[0].ISR) == 3
		})
		c.Nodes[0].Kill()
		c.Produce("t", 0, 6, 7)
		c.Expect("t", 0, 0, 7)
	})
}

func TestCorruptPointFailsTheRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replace(backedUp(t, nil), 1, nil)
		plan := must(restore.NewPlan(c.Context(), request(c, c.Nodes[0])))
		piece := plan.Partitions[len(plan.Partitions)-1].Pieces[0]
		c.Store.Corrupt(piece.Object.Key(plan.Source), piece.Position+piece.Size/2)
		_, err := prepare(c, c.Nodes[0])
		wantError(t, err, "t-0, offsets")
		wantError(t, c.Nodes[0].Open(), "incomplete restore")
	})
}
