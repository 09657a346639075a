package node_test

import (
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
)

// This test runs a node with many partitions on a real disk.
func TestManyPartitionsCostNothingWhileTheyAreIdle(t *testing.T) {
	suite.Bulk(t)
	if !suite.Alone(t) {
		return
	}
	const partitions = 1000
	dir := t.TempDir()
	f := newFixture(t, vfs.OS(), map[string]string{
		"log.dirs":                    dir + "/a," + dir + "/b",
		"log.flush.interval.messages": "9223372036854775807",
	})
	f.node.Cluster.Log = slog.DiscardHandler // a kept log would count as the partitions' memory
	startNode := func() {
		t.Helper()
		started := time.Now()
		f.start()
		t.Logf("started in %v", time.Since(started).Round(time.Millisecond))
	}
	startNode()
	empty := usage()
	c := f.dial()
	started := time.Now()
	const each = 500
	for i := 0; i < partitions; i += each {
		c.create(fmt.Sprint("t", i/each), each)
		c.awaitOpen(fmt.Sprint("t", i/each), each)
	}
	t.Logf("%d partitions made in %v", partitions, time.Since(started).Round(time.Millisecond))
	started = time.Now()
	for i := range partitions {
		req := produceRequest(fmt.Sprint("t", i/each), [16]byte{}, 1, build(plain(), "x"))
		req.Topics[0].Partitions[0].Partition = int32(i % each)
		if p := do[*kmsg.ProduceResponse](c, req, 12).Topics[0].Partitions[0]; p.ErrorCode != 0 {
			t.Fatalf("error %d", p.ErrorCode)
		}
	}
	t.Logf("a record in each in %v", time.Since(started).Round(time.Millisecond))
	full := usage()
	t.Logf("empty node: %v", empty)
	t.Logf("after the writes: %v", full)
	if grown := full.goroutines - empty.goroutines; grown > 50 {
		t.Errorf("%d goroutines more than before", grown)
	}
	c.c.Close()
	stoppedNode := f.node.Node
	started = time.Now()
	f.stop()
	t.Logf("stopped in %v", time.Since(started).Round(time.Millisecond))

	// The runtime can hold a stopped timer, and through it the stopped node, for a while. Keeping that
	// node in both measurements makes their difference independent of when it is collected.
	stopped := usage()
	startNode()
	clean := usage()
	runtime.KeepAlive(stoppedNode)
	t.Logf("stopped node: %v", stopped)
	t.Logf("after a clean restart: %v", clean)
	if clean.goroutines > empty.goroutines+50 || clean.files > empty.files+50 {
		t.Errorf("idle partitions cost goroutines or files: %v, before there were any %v", clean, empty)
	}
	const emptyNodeHeap = 300 << 10
	if per := (clean.heap - stopped.heap - emptyNodeHeap) / partitions; per > 4<<10 {
		t.Errorf("an idle partition costs %d bytes", per)
	}
	f.stop()
	for _, d := range []string{"/a", "/b"} { // as if the node had been killed
		if err := os.Remove(dir + d + "/.kafka_cleanshutdown"); err != nil {
			t.Fatal(err)
		}
	}
	startNode()
	t.Logf("after an unclean stop: %v", usage())
	f.stop()
}

// used is a process's resource usage.
type used struct {
	heap       int64 // bytes, after a collection
	goroutines int
	files      int
	cpu        time.Duration
}

func (u used) String() string {
	return fmt.Sprintf("heap %.1f MiB, %d goroutines, %d files, %v of processor time",
		float64(u.heap)/(1<<20), u.goroutines, u.files, u.cpu.Round(time.Millisecond))
}

func usage() (u used) {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	u.heap = int64(m.HeapAlloc)
	u.goroutines = runtime.NumGoroutine()
	if names, err := os.ReadDir("/proc/self/fd"); err == nil {
		u.files = len(names)
	}
	var r syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &r) == nil {
		u.cpu = time.Duration(r.Utime.Nano() + r.Stime.Nano())
	}
	return u
}
