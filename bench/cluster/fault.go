package main

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/wait"
)

// A fault is a signal that is sent to one node.
type fault struct {
	name       string
	signal     syscall.Signal
	controller bool // target the active controller rather than another node
}

var faults = []fault{
	{"clean stop", syscall.SIGTERM, false},
	{"clean stop of the active controller", syscall.SIGTERM, true},
	{"kill -9 of a leader", syscall.SIGKILL, false},
	{"kill -9 of the active controller", syscall.SIGKILL, true},
	{"SIGSTOP of a leader", syscall.SIGSTOP, false},
	{"SIGSTOP of the active controller", syscall.SIGSTOP, true},
}

const (
	probed     = "gaps"
	partitions = 6
	replicas   = 3
)

// faults injects each fault for the configured number of rounds, while probers write to all
// partitions.
func (c *cluster) faults(ctx context.Context) error {
	if err := c.topic(ctx, probed, partitions, replicas, "min.insync.replicas", "2"); err != nil {
		return err
	}
	runCtx, stop := context.WithCancel(ctx)
	t, wg := c.probe(runCtx, probed, partitions)
	defer wg.Wait()
	defer stop()
	for _, f := range faults {
		var gaps, whole []time.Duration
		for range c.b.rounds {
			gap, healed, err := c.inject(ctx, t, f)
			if err != nil {
				return fmt.Errorf("%s: %w", f.name, err)
			}
			gaps = append(gaps, gap)
			whole = append(whole, healed)
		}
		c.row(f.name+": longest gap", gaps)
		c.row(f.name+": back in sync", whole)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	fmt.Fprintf(c.b.out, "acks, and non-retriable errors\t%s\t%d\t%v\n", c.side, t.acks, t.fatal)
	return nil
}

// inject injects one fault. It returns the longest gap between acknowledgements, and the time from
// restarting or resuming the node until all replicas are in sync.
func (c *cluster) inject(ctx context.Context, t *tracker, f fault) (gap, healed time.Duration, err error) {
	if err := c.settle(ctx, t); err != nil {
		return 0, 0, err
	}
	active, err := c.active(ctx)
	if err != nil {
		return 0, 0, err
	}
	victim := c.nodes[active]
	if !f.controller {
		victim = c.nodes[(active+1)%len(c.nodes)]
	}
	t.mark()
	if !victim.Running() {
		return 0, 0, fmt.Errorf("node %d has exited before the fault:\n%s", victim.ID, victim.Tail())
	}
	victim.Send(f.signal)
	if f.signal != syscall.SIGSTOP {
		<-victim.Done()
	}
	struck := time.Now()
	if err := wait.Every(ctx, pollInterval, time.Minute, func() error { return t.since(struck) }); err != nil {
		return 0, 0, err
	}
	_ = retry.Sleep(ctx, time.Second) // include delayed effects of the fault
	gap = t.longest()
	again := time.Now()
	if f.signal == syscall.SIGSTOP {
		victim.Resume()
	} else {
		err = victim.Start(ctx)
	}
	if err == nil {
		err = c.awaitInSync(ctx)
	}
	return gap, time.Since(again), err
}

// awaitInSync waits until every node reports all replicas in sync.
func (c *cluster) awaitInSync(ctx context.Context) error {
	for i := range c.nodes {
		err := wait.Every(ctx, pollInterval, time.Minute, func() error {
			return c.checkLeaders(ctx, i, probed, partitions, replicas)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// settle waits until all replicas are in sync, the preferred leaders are elected, and writes
// succeed on every partition.
func (c *cluster) settle(ctx context.Context, t *tracker) error {
	if err := c.awaitInSync(ctx); err != nil {
		return err
	}
	req := kmsg.NewPtrElectLeadersRequest() // preferred leader election
	req.SetVersion(2)
	req.TimeoutMillis = 10_000
	if err := wait.Every(ctx, pollInterval, time.Minute, func() error {
		_, err := request(ctx, c.nodes[0], req)
		return err
	}); err != nil {
		return err
	}
	_ = retry.Sleep(ctx, time.Second)
	now := time.Now()
	return wait.Every(ctx, pollInterval, time.Minute, func() error { return t.since(now) })
}
