// Package tiertest configures a cluster of package memcluster for the tests of tiered storage, backup and
// undelete, and writes and checks numbered records that fill small segments. A test should run in a
// testing/synctest bubble, where waiting takes no real time.
package tiertest

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/memcluster"
)

const (
	// storeURL is the ottla.tier.url under which nodes find the cluster's Store.
	storeURL = "s3://tier"
	// maxReplicas is the replication factor of a cluster that has as many nodes.
	maxReplicas = 3
)

// Props are broker properties or topic configs.
type Props = memcluster.Props

// Cluster is a cluster whose nodes use its object store.
type Cluster struct{ *memcluster.Cluster }

// Start starts a cluster of n nodes with tiered storage enabled and short task intervals.
func Start(t *testing.T, n int, props Props) *Cluster {
	t.Helper()
	c := New(t, n, props)
	c.Start(c.Nodes...)
	return c
}

// New is like Start, but starts no node, so that the test can prepare the disks or replace the store.
func New(t *testing.T, n int, props Props) *Cluster {
	c := memcluster.New(t, n, props)
	c.Net.SetDelay(clientLatency)
	replicas := fmt.Sprint(min(n, maxReplicas))
	maps.Copy(c.Defaults, Props{
		"default.replication.factor":                       replicas,
		"offsets.topic.replication.factor":                 replicas,
		"offsets.topic.num.partitions":                     "3",
		"transaction.state.log.replication.factor":         replicas,
		"transaction.state.log.num.partitions":             "3",
		"share.coordinator.state.topic.replication.factor": replicas,
		"share.coordinator.state.topic.num.partitions":     "3",

		"ottla.tier.url":                      storeURL,
		"remote.log.storage.system.enable":    "true",
		"remote.log.manager.task.interval.ms": "1000",
		"log.retention.check.interval.ms":     "1000",
		"log.initial.task.delay.ms":           "0",
	})
	return &Cluster{c}
}

// clientLatency delays the requests of clients. Fake time advances only while all goroutines wait, so each request
// finds that all nodes have applied what the previous one changed.
func clientLatency(from, _ string) time.Duration {
	if from == memcluster.ClientHost {
		return 200 * time.Microsecond
	}
	return 0
}
