package migrations_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
)

// A sourceKind is a kind of database. start starts its server, and returns the function that creates a seed's database.
type sourceKind struct {
	name   string
	prefix string // of the names of its seeds
	start  func(w *wave) func(h *history) source
}

// A wave is the servers and the node that some seeds share.
type wave struct {
	*testing.T
	number    uint64
	exe, dir  string
	prefix    string
	at        testbed.Addresses
	flags     []string
	node      *process.Process
	newSource func(h *history) source
	// The servers that the sinks write to.
	postgres *testbed.Postgres
	mongo    *mongobed.ReplicaSet
	search   *testbed.REST // nil in a short run

	ready     sync.WaitGroup // the seeds that have yet to create their copies
	halfway   chan struct{}  // gets a value from each seed that has run its first migrations
	restarted chan struct{}  // is closed when the node runs again
}

func startWave(t *testing.T, exe string, search *testbed.REST, kind sourceKind, number uint64) *wave {
	w := &wave{T: t, number: number, exe: exe, dir: t.TempDir(), at: testbed.FreeAddresses(t)}
	w.prefix = kind.prefix
	w.search = search
	w.postgres = testbed.StartPostgres(t, "timezone=UTC", "max_connections=200")
	w.mongo = mongobed.Start(t, 1)
	w.newSource = kind.start(w)
	w.flags = append(w.at.Flags(t), "--set", "group.initial.rebalance.delay.ms=0",
		"--set", "offsets.topic.num.partitions=2", "--set", "transaction.state.log.num.partitions=2")
	w.startNode()
	return w
}

func (w *wave) command(args ...string) *exec.Cmd {
	cmd := exec.Command(w.exe, args...)
	cmd.Dir = w.dir
	cmd.Env = append(w.at.Env(), "PATH="+os.Getenv("PATH"), "HOME="+w.dir, "TMPDIR="+w.dir)
	return cmd
}

func (w *wave) startNode() {
	w.node = testbed.Start(w.T, w.command(append([]string{"serve"}, w.flags...)...))
	w.node.Await(w.T, "the node is ready", func() error {
		if !strings.Contains(w.node.Output(), "ready after") {
			return errors.New("it has not said so")
		}
		return nil
	})
}

// run kills the node when half of the seeds are halfway, so that it strikes the others in their migrations.
func (w *wave) run(seeds []uint64, results *tally) {
	w.halfway = make(chan struct{}, len(seeds))
	w.restarted = make(chan struct{})
	if w.search != nil {
		defer func() {
			w.node.Kill()
			for _, n := range seeds {
				w.dropIndexes(fmt.Sprint(w.prefix, n))
			}
		}()
	}
	w.ready.Add(len(seeds))
	var running sync.WaitGroup
	defer running.Wait()
	defer close(w.restarted)
	for _, n := range seeds {
		// A seed that fails, or that -run leaves out, must not keep the others waiting.
		ready := sync.OnceFunc(w.ready.Done)
		halfway := sync.OnceFunc(func() { w.halfway <- struct{}{} })
		running.Go(func() {
			defer halfway()
			defer ready()
			w.Run(fmt.Sprint("seed=", n), func(t *testing.T) {
				h := newHistory(t, w, n)
				defer results.add(h)
				h.play(ready, halfway)
			})
		})
	}
	for range (len(seeds) + 1) / 2 {
		<-w.halfway
	}
	w.ready.Wait()
	w.node.Kill()
	w.startNode()
}
