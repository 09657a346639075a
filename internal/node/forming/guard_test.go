package forming_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/node/forming"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/restore"
)

const (
	recordFile  = "/etc/ottla/formed"
	startupWait = 20 * time.Second
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// layouts has each way in which nodes with empty disks can become a cluster. Each adds its nodes to a cluster.
var layouts = map[string]func(*memcluster.Cluster){
	"one node": func(c *memcluster.Cluster) { addNodes(c, memcluster.Combined) },
	"three nodes": func(c *memcluster.Cluster) {
		addNodes(c, memcluster.Combined, memcluster.Combined, memcluster.Combined)
	},
	"dedicated controller": func(c *memcluster.Cluster) {
		addNodes(c, memcluster.Controller, memcluster.Broker)
	},
	"dedicated controller without the store": func(c *memcluster.Cluster) {
		addNodes(c, memcluster.Controller, memcluster.Broker)
		c.Nodes[0].Props["ottla.tier.url"] = ""
	},
	"formatted with initial controllers": func(c *memcluster.Cluster) {
		addNodes(c, memcluster.Combined, memcluster.Combined)
		delete(c.Props, "controller.quorum.voters")
		c.Props["controller.quorum.bootstrap.servers"] = "n1:9093,n2:9093"
		levels := []feature.Level{{Name: feature.MetadataVersion, Level: feature.MetadataDirs}}
		var voters []quorum.Voter
		for _, n := range c.Nodes {
			v := quorum.Voter{ID: model.NodeID(n.ID), Listener: "CONTROLLER", Host: n.Host, Port: 9093}
			v.DirectoryID = format(n, "pinned")
			voters = append(voters, v)
		}
		for _, n := range c.Nodes {
			check(c.T, quorum.Format(n.Disk, memcluster.DataDir, voters, levels, nil, 0))
		}
	},
}

func addNodes(c *memcluster.Cluster, roles ...memcluster.Roles) {
	for i, r := range roles {
		c.Add(int32(i+1), r)
	}
	c.Props["controller.quorum.voters"] = c.Voters()
}

func format(n *memcluster.Node, cluster model.ClusterID) model.UUID {
	dir := must(storage.OpenLogDir(storage.LogDirConfig{
		FS: n.Disk, Path: memcluster.DataDir, ClusterID: cluster, NodeID: model.NodeID(n.ID), Now: time.Now,
		NewID: func() model.UUID { return model.UUID{0x10, byte(n.ID)} },
	}))
	check(n.Cluster.T, dir.Close(-1))
	return dir.ID()
}

// open starts all nodes at once. The returned function waits for them, and returns how many brokers serve.
func open(c *memcluster.Cluster, limit time.Duration) func() (brokers int, _ error) {
	errs := make(chan error)
	for _, n := range c.Nodes {
		go func() { errs <- n.OpenWithin(limit) }()
	}
	return func() (brokers int, err error) {
		for range c.Nodes {
			err = errors.Join(err, <-errs)
		}
		for _, n := range c.Nodes {
			if n.Node != nil && n.IsBroker() {
				brokers++
			}
		}
		return brokers, err
	}
}

// wantRejected fails if a broker serves, or unless an error or the log has all the texts.
func wantRejected(c *memcluster.Cluster, texts ...string) {
	c.T.Helper()
	brokers, err := open(c, startupWait)()
	c.Stop(c.Nodes...)
	if brokers > 0 {
		c.T.Fatal("a new, empty cluster serves")
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) && len(c.Nodes[0].Logged(text)) == 0 {
			c.T.Errorf("neither the log nor the error has %q: %v", text, err)
		}
	}
}

func withStore(
	t *testing.T, store *memstore.Memory, seed uint64, layout func(*memcluster.Cluster),
) *memcluster.Cluster {
	c := memcluster.New(t, 0, memcluster.Props{"ottla.tier.url": "s3://backups"})
	c.Store = store
	c.Seed = seed
	layout(c)
	return c
}

// backedUp returns a running cluster with a backup.
func backedUp(t *testing.T, layout func(*memcluster.Cluster)) *memcluster.Cluster {
	c := withStore(t, memstore.New(), 1, layout)
	c.Start(c.Nodes...)
	time.Sleep(time.Second)
	must(backupop.Run(c.Context(), c.Client(), nil))
	return c
}

func TestNoClusterFormsBesideItsPredecessorsBackupsUntilTheyAreRetired(t *testing.T) {
	for name, layout := range layouts {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				old := backedUp(t, layout)
				old.Stop(old.Nodes...)
				last := must(point.List(t.Context(), old.Store))[0]

				c := withStore(t, old.Store, 2, layout)
				wantRejected(c, "mount it", "ottla restore s3://backups", "--retire "+string(last.History.ID))
				wantRejected(c) // also after the first attempt has left its files

				check(t, restore.Retire(t.Context(), old.Store, last))
				c.Start(c.Nodes...)
			})
		})
	}
}

func TestClusterAtOtherAddressesMayShareTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := backedUp(t, layouts["one node"])
		elsewhere := func(c *memcluster.Cluster) {
			c.Add(1, memcluster.Combined).Host = "other"
			c.Props["controller.quorum.voters"] = c.Voters()
		}
		second := withStore(t, first.Store, 2, elsewhere)
		second.Start(second.Nodes...)

		sameID := withStore(t, first.Store, 3, elsewhere)
		format(sameID.Nodes[0], first.Running().ClusterID())
		wantRejected(sameID, "--retire")
	})
}

func TestUnreachableStoreDelaysOnlyANewCluster(t *testing.T) {
	for name, layout := range layouts {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := withStore(t, memstore.New(), 1, layout)
				up := c.Store.Down()
				wait := open(c, 10*time.Minute)
				time.Sleep(startupWait)
				broker := c.Nodes[len(c.Nodes)-1]
				if broker.Node != nil || len(broker.Logged("waiting for the object store")) == 0 {
					t.Error("the node does not wait for the store, or does not log that")
				}
				up()
				_, err := wait()
				check(t, err)

				c.Stop(c.Nodes...)
				c.Store.Down()
				if len(c.Nodes) == 3 || !broker.IsController() {
					broker.Disk = vfs.NewMem()
				}
				c.Start(c.Nodes...)
			})
		})
	}
}

// fromInit returns a cluster that has run, and whose controllers keep their records.
func fromInit(t *testing.T, layout func(*memcluster.Cluster)) (*memcluster.Cluster, model.ClusterID) {
	c := memcluster.New(t, 0, nil)
	layout(c)
	for _, n := range c.Nodes {
		if n.IsController() {
			n.Membership = &forming.Membership{Files: []string{recordFile}, ConfigFile: "server.properties"}
		}
	}
	c.Start(c.Nodes...)
	id := c.Running().ClusterID()
	c.Stop(c.Nodes...)
	return c, id
}

func unmount(nodes ...*memcluster.Node) {
	for _, n := range nodes {
		check(n.Cluster.T, n.Disk.Rename(memcluster.DataDir, "/volume"))
	}
}

func mount(nodes ...*memcluster.Node) {
	for _, n := range nodes {
		check(n.Cluster.T, n.Disk.RemoveAll(memcluster.DataDir))
		check(n.Cluster.T, n.Disk.Rename("/volume", memcluster.DataDir))
	}
}

func TestClusterWithRecordsFormsOnlyOnce(t *testing.T) {
	for _, name := range []string{"one node", "three nodes", "dedicated controller"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, id := fromInit(t, layouts[name])
				unmount(c.Nodes...)
				wantRejected(c, recordFile, "mount it", "ottla restore", "ottla storage format")

				format(c.Nodes[0], id) // as a start script with a fixed ID does
				wantRejected(c)

				check(t, c.Nodes[0].Disk.RemoveAll(memcluster.DataDir))
				format(c.Nodes[0], "afresh")
				c.Start(c.Nodes...)
				c.Stop(c.Nodes...)
				for _, n := range c.Nodes {
					check(t, n.Disk.RemoveAll(memcluster.DataDir))
				}
				format(c.Nodes[0], "afresh")
				wantRejected(c)
			})
		})
	}
}

func TestWaitingControllersStartOnceTheirDisksAreMounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, id := fromInit(t, layouts["three nodes"])
		c.Nodes[1].Membership = nil // one record is enough
		c.Nodes[2].Membership = nil
		unmount(c.Nodes...)
		wait := open(c, time.Minute)
		time.Sleep(startupWait)
		synctest.Wait()
		mount(c.Nodes...)
		if brokers, err := wait(); brokers != 3 || c.Running().ClusterID() != id {
			t.Fatalf("%d brokers of cluster %s serve: %v", brokers, id, err)
		}
	})
}

func TestControllerWithARecordReplacesItsDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, id := fromInit(t, layouts["three nodes"])
		unmount(c.Nodes[0])
		c.Start(c.Nodes...)
		if got := c.Nodes[0].ClusterID(); got != id {
			t.Errorf("the node is in cluster %s, want %s", got, id)
		}
	})
}

func TestControllerThatCannotKeepARecordFormsOnlyWhenFormatted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.New(t, 1, nil)
		n := c.Nodes[0]
		check(t, vfs.WriteFileSync(n.Disk, "/etc", nil, 0o644)) // no directory can be created there
		n.Membership = &forming.Membership{Files: []string{recordFile}}
		wantRejected(c, "first start", "ottla storage format")
		format(n, "first")
		c.Start(n)
	})
}

func TestLoopbackAddressesCountOnlyWithoutAnotherHost(t *testing.T) {
	hostname := func(host string) string {
		if host == "" {
			return "machine"
		}
		return host
	}
	for hosts, want := range map[string]string{
		"localhost,127.0.0.1,0.0.0.0": "localhost:1 127.0.0.1:1",
		"N1,localhost":                "n1:1",
		",localhost":                  "machine:1 localhost:1",
	} {
		var endpoints []image.Endpoint
		for host := range strings.SplitSeq(hosts, ",") {
			endpoints = append(endpoints, image.Endpoint{Host: host, Port: 1})
		}
		if got := strings.Join(forming.Addresses(endpoints, hostname), " "); got != want {
			t.Errorf("%s: got %s, want %s", hosts, got, want)
		}
	}
}

// The properties change as with `ottla init --add`: broker 2 exists before node 3 is added.
func TestGrownClusterOutlivesTheDiskOfItsFirstNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, id := fromInit(t, func(c *memcluster.Cluster) { addNodes(c, memcluster.Combined, memcluster.Broker) })
		c.Start(c.Nodes...)
		c.CreateTopic("kept", 1, nil)
		first := c.Nodes[0]
		second := c.Nodes[1]

		c.Props["controller.quorum.voters"] = "1@n1:9093,2@n2:9093,3@n3:9093"
		c.Start(c.Add(3, memcluster.Combined))
		c.Stop(second)
		second.Props["process.roles"] = string(memcluster.Combined)
		second.Props["listeners"] = "PLAINTEXT://n2:9092,CONTROLLER://n2:9093"
		c.Start(second)
		time.Sleep(startupWait)

		c.Stop(first)
		unmount(first)
		c.Start(first)
		if _, has := first.Image().Topic("kept"); !has || first.ClusterID() != id {
			t.Errorf("node 1 is in cluster %s, want %s with its topic", first.ClusterID(), id)
		}
	})
}
