package main

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/procfs"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	memoryInterval = 20 * time.Millisecond
	clockTick      = 10 * time.Millisecond // the unit of the times in /proc
)

// A meter measures the resources that some nodes use.
type meter struct {
	nodes    []*rig.Broker
	resident []int64 // of each, when the meter was created
}

type usage struct {
	elapsed, cpu time.Duration
	user         time.Duration // the part of cpu outside the kernel
	growth       int64         // the highest of any node's resident memory
}

func newMeter(nodes []*rig.Broker) *meter {
	m := &meter{nodes: nodes}
	for _, n := range nodes {
		m.resident = append(m.resident, n.Resident())
	}
	return m
}

func (m *meter) measure(ctx context.Context, do func() error) (used usage, _ error) {
	ctx, stop := context.WithCancel(ctx)
	var sampling sync.WaitGroup
	sampling.Go(func() {
		for retry.Sleep(ctx, memoryInterval) == nil {
			for i, n := range m.nodes {
				used.growth = max(used.growth, n.Resident()-m.resident[i])
			}
		}
	})
	began := time.Now()
	before := cpu(m.nodes)
	userBefore := m.userTime()
	err := do()
	used.user = m.userTime() - userBefore
	used.cpu = cpu(m.nodes) - before
	used.elapsed = time.Since(began)
	stop()
	sampling.Wait()
	return used, err
}

// userTime leaves out the nodes for which the platform does not report it.
func (m *meter) userTime() (sum time.Duration) {
	for _, n := range m.nodes {
		process, err := procfs.NewProc(n.PID())
		if err != nil {
			continue
		}
		if stat, err := process.Stat(); err == nil {
			sum += time.Duration(stat.UTime) * clockTick
		}
	}
	return sum
}

func (u usage) report(t *table, name string, bytes int64, factor int16) {
	t.add(name+": MB/s", float64(bytes)/1e6/u.elapsed.Seconds())
	t.add(name+": CPU per replica, s per GB", secondsPerGB(u.cpu, bytes*int64(factor)))
	t.add(name+": of that user time", secondsPerGB(u.user, bytes*int64(factor)))
	t.add(name+": of that system time", secondsPerGB(u.cpu-u.user, bytes*int64(factor)))
	t.add(name+": growth of a node's memory, MB", float64(u.growth)/1e6)
}
