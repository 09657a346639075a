package compat_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/wait"
)

// commits monitors a group's committed offsets.
type commits struct {
	mu     sync.Mutex
	at     map[string]int64 // last committed offset seen, by partition
	looks  int
	faults []string
}

// watch polls the committed offsets until ctx ends, and records a violation if one decreases. After
// an error it creates a new client, because the old one keeps retrying the same coordinator while
// that refuses connections.
func (c *commits) watch(ctx context.Context, dial func() *kgo.Client, group string) {
	cl := dial()
	defer func() { cl.Close() }()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for ; ctx.Err() == nil; <-tick.C {
		soon, cancel := context.WithTimeout(ctx, 5*time.Second)
		offsets, err := kadm.NewClient(cl).FetchOffsets(soon, group)
		cancel()
		if err != nil { // an unreachable coordinator is not a violation
			cl.Close()
			cl = dial()
			continue
		}
		c.look(offsets)
	}
}

func (c *commits) look(offsets kadm.OffsetResponses) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.looks++
	now := map[string]int64{}
	failed := false
	offsets.Each(func(o kadm.OffsetResponse) {
		failed = failed || o.Err != nil
		now[fmt.Sprintf("%s-%d", o.Topic, o.Partition)] = o.At
	})
	if failed {
		return
	}
	for p, before := range c.at {
		if at, ok := now[p]; !ok || at < before {
			c.faults = append(c.faults, fmt.Sprintf("%s was committed up to %d, now up to %d (%v)", p, before, at, ok))
		}
	}
	c.at = now
}

// total returns the sum of the committed offsets.
func (c *commits) total() (n int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, at := range c.at {
		n += at
	}
	return n
}

func (c *commits) check(t *testing.T) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, fault := range c.faults[:min(len(c.faults), 20)] {
		t.Error(fault)
	}
	if c.looks < 20 {
		t.Errorf("looked %d times only", c.looks)
	}
	t.Logf("committed are %v, looked at %d times", c.at, c.looks)
}

// The monitor must detect a committed offset that decreases.
func TestCommitsFindWhatGoesBack(t *testing.T) {
	at := func(offset int64) kadm.OffsetResponses {
		r := kadm.OffsetResponses{}
		r.Add(kadm.OffsetResponse{Offset: kadm.Offset{Topic: "t", Partition: 0, At: offset}})
		return r
	}
	for name, c := range map[string]struct {
		then  kadm.OffsetResponses
		fault bool
	}{
		"goes on":   {at(6), false},
		"stays":     {at(5), false},
		"goes back": {at(4), true},
		"is lost":   {kadm.OffsetResponses{}, true},
	} {
		var w commits
		w.look(at(5))
		w.look(c.then)
		if (len(w.faults) > 0) != c.fault {
			t.Errorf("%s: %q", name, w.faults)
		}
	}
}

// copierOf names an environment variable with a broker address. If it is set, the test binary runs
// only as a copier.
const copierOf = "OTTLA_COMPAT_COPIER"

// beCopier copies in transactions until it is killed.
func beCopier(addr, id string) {
	for {
		if err := copyAll(context.Background(), []*broker{{Node: &process.Node{Addr: addr}}}, id); err != nil {
			fmt.Println("begins again:", err)
		}
	}
}

func startCopier(t *testing.T, b *broker, id string) *process.Process {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return launch(t, "env", copierOf+"="+b.Addr, self, id)
}

// Two processes copy records in transactions while they and the broker are killed, one at a time
// and all at once. The copy must contain each record exactly once, and no committed offset may
// decrease.
func TestKillOfCopiersAndBroker(t *testing.T) {
	fullOnly(t)
	seed := faultSeed(t)
	b := newBroker(t, "log.retention.ms=-1", "transaction.abort.timed.out.transaction.cleanup.interval.ms=500")
	for _, topic := range []string{"from", "to"} {
		b.createTopic(t, topic, killPartitions)
	}
	cl := newClient(t, b.Addr, kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	defer cl.Close()
	watching, stopWatching := context.WithCancel(context.Background())
	defer stopWatching()
	var watcher sync.WaitGroup
	var w commits
	watcher.Go(func() { w.watch(watching, func() *kgo.Client { return newClient(t, b.Addr) }, "copy") })
	ids := []string{"copier-0", "copier-1"}
	copiers := make([]*process.Process, len(ids))
	for i, id := range ids {
		copiers[i] = startCopier(t, b, id)
	}
	sent := int64(0)
	send := func(n int) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		var rs []*kgo.Record
		for range n {
			rs = append(rs, &kgo.Record{Topic: "from", Value: fmt.Append(nil, sent)})
			sent++
		}
		if err := cl.ProduceSync(ctx, rs...).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	await := func(n int64) {
		t.Helper()
		wait.For(t, "the copy", func() error {
			if got := w.total(); got < n {
				return fmt.Errorf("%d of %d records are copied; %s", got, n, copiers[0].Tail())
			}
			return nil
		})
	}
	rng := rand.New(rand.NewPCG(seed, 99))
	send(200)
	await(sent)
	for round := range run.rounds {
		send(300)
		await(sent - 300 + int64(rng.IntN(250))) // wait until only some of the records have been processed
		what := round % 4                        // choose which processes to kill, cycling through all combinations
		began := time.Now()
		for i := range ids {
			if what == 3 || what == i {
				copiers[i].Kill()
			}
		}
		if what >= 2 {
			b.Kill()
			b.start(t)
		}
		for i, id := range ids {
			if what == 3 || what == i {
				copiers[i] = startCopier(t, b, id)
			}
		}
		await(sent)
		t.Logf("kill -9 of %s: all is copied after %v",
			[]string{"a copier", "the other copier", "the broker", "everything"}[what],
			time.Since(began).Round(100*time.Millisecond))
	}
	for _, c := range copiers {
		c.Send(syscall.SIGKILL)
	}
	stopWatching()
	watcher.Wait()
	w.check(t)
	times := make(map[string]int)
	readCommitted(t, []*broker{b}, "to", func(r *kgo.Record) { times[string(r.Value)]++ })
	eachOnce(t, times, sent)
	b.stop(t)
}

// eachOnce checks that the values 0 … n-1 were seen once each.
func eachOnce(t *testing.T, times map[string]int, n int64) {
	t.Helper()
	var errs []error
	for i := range n {
		if got := times[fmt.Sprint(i)]; got != 1 && len(errs) < 20 {
			errs = append(errs, fmt.Errorf("record %d was copied %d times", i, got))
		}
	}
	if err := errors.Join(errs...); err != nil {
		t.Error(err)
	}
	t.Logf("%d records, each once", n)
}
