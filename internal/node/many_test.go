package node_test

import (
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/leak"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/suite"
)

// A node has no global state: many nodes can run in one process and on one network, each with its
// own disk, and they leave no goroutines after Close.

// manyNodes starts n nodes on one network.
func manyNodes(t *testing.T, n int, disk func(i int) vfs.FS) []*fixture {
	t.Helper()
	c := memcluster.New(t, 0, nil)
	nodes := make([]*fixture, n)
	for i := range nodes {
		nodes[i] = addFixture(c, int32(i+1), disk(i))
		host := fmt.Sprint("node-", i)
		nodes[i].node.Props["listeners"] = fmt.Sprintf("PLAINTEXT://%s:9092,CONTROLLER://%s:9093", host, host)
		nodes[i].start()
	}
	return nodes
}

func TestTenNodesInOneProcess(t *testing.T) {
	leak.Check(t)
	nodes := manyNodes(t, 10, func(int) vfs.FS { return vfs.NewMem() })
	var work sync.WaitGroup
	for i, f := range nodes {
		c := f.dial()
		work.Go(func() { useNode(t, c, i) })
	}
	work.Wait()
	clusters := map[string]bool{}
	for _, f := range nodes {
		clusters[f.node.ClusterID().String()] = true
		work.Go(f.stop)
	}
	work.Wait()
	if len(clusters) != len(nodes) {
		t.Errorf("%d clusters, want %d", len(clusters), len(nodes))
	}
}

// useNode produces to a topic name that every node uses, and checks that it reads back only this
// node's records.
func useNode(t *testing.T, c client, i int) {
	id := c.create("t", 1)
	for k := range 20 {
		p := c.produce("t", -1, build(plain(), fmt.Sprint(i, " ", k)))
		if p.ErrorCode != 0 || p.BaseOffset != int64(k) {
			t.Errorf("node %d: error %d at %d", i, p.ErrorCode, p.BaseOffset)
			return
		}
	}
	got, _ := readAll(c, &topicLedger{name: "t", id: id})
	for k, v := range got {
		if v != fmt.Sprint(i, " ", k) {
			t.Errorf("node %d: %q at %d", i, v, k)
		}
	}
}

// In an hour without clients, a node writes to its disk only for its checkpoints, and the simulated
// hour takes almost no CPU time.
func TestTenIdleNodesDoNothingForAnHour(t *testing.T) {
	suite.Bulk(t)
	// The timers of the ten nodes fire at the same instants. With two threads this crashes the race
	// detector in about one run in ten (golang/go#78156).
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var spent time.Duration
	synctest.Test(t, func(t *testing.T) {
		var ops atomic.Int64
		nodes := manyNodes(t, 10, func(int) vfs.FS {
			m := vfs.NewMem()
			m.OnOp(func(vfs.Op) { ops.Add(1) })
			return m
		})
		for i, f := range nodes {
			c := f.dial()
			useNode(t, c, i)
			c.c.Close()
		}
		time.Sleep(5 * time.Minute) // let background work from the writes finish
		before := ops.Load()
		started := cpuTime()
		time.Sleep(time.Hour)
		spent = cpuTime() - started
		idle := (ops.Load() - before) / int64(len(nodes))
		t.Logf("an idle node changed its disk %d times in an hour", idle)
		if most := int64(120); idle > most {
			t.Errorf("an idle node changed its disk %d times in an hour, want at most %d", idle, most)
		}
		for i, f := range nodes {
			c := f.dial()
			if p := c.produce("t", -1, build(plain(), "after")); p.ErrorCode != 0 || p.BaseOffset != 20 {
				t.Errorf("node %d after an hour: error %d at %d", i, p.ErrorCode, p.BaseOffset)
			}
			c.c.Close()
			f.stop()
		}
	})
	t.Logf("ten hours of idle nodes took %v of processor time", spent)
}

// cpuTime returns the CPU time of this process. The clock in a synctest bubble is simulated.
func cpuTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
