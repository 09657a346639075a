package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"ottla.dev/ottla/bench/rig"
)

// This file limits the CPU time and the disk of brokers, in cgroups that the benchmark creates and removes. It needs
// root, and cgroup v1 of Linux.

// cgroup is the directory of a cgroup.
type cgroup string

// newCgroup creates a cgroup of a controller, such as cpu or blkio. The caller removes it when its processes have ended.
func newCgroup(controller string) (cgroup, error) {
	dir, err := os.MkdirTemp(filepath.Join("/sys/fs/cgroup", controller), "ottla-bench-")
	if err != nil {
		return "", fmt.Errorf("limits need root and the %s controller of cgroup v1: %w", controller, err)
	}
	return cgroup(dir), nil
}

func (c cgroup) remove() error { return os.Remove(string(c)) }

func (c cgroup) set(name string, value ...any) error {
	return os.WriteFile(filepath.Join(string(c), name), fmt.Appendln(nil, value...), 0)
}

// add moves brokers into the cgroup, with all their threads.
func (c cgroup) add(nodes []*rig.Broker) (err error) {
	for _, node := range nodes {
		err = errors.Join(err, c.set("cgroup.procs", node.PID()))
	}
	return err
}

// quotaPeriod is the interval in which the kernel grants a CPU quota. With its default of 100 ms, the brokers would run
// in bursts between long pauses, in which the clients would fill larger batches than they do for a busy broker.
const quotaPeriod = 20 * time.Millisecond

// limitCores gives the cgroup's processes a number of cores in total. 0 lifts the limit.
func (c cgroup) limitCores(cores float64) error {
	quota := int64(-1)
	if cores > 0 {
		quota = int64(cores * float64(quotaPeriod.Microseconds()))
	}
	return errors.Join(c.set("cpu.cfs_period_us", quotaPeriod.Microseconds()), c.set("cpu.cfs_quota_us", quota))
}
