package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/client/load"
)

const (
	sustainedPartitions = 100
	topicTimeout        = 3 * time.Minute
)

// sustainedCluster is the brokers of one side, with their default durability.
type sustainedCluster struct {
	setup      setup
	side, kind string
	disk       disk
	dir        string
	nodes      []*rig.Broker
	topic      string // of the current run
}

func (s *sustained) startCluster(ctx context.Context, setup setup, side string, d disk) (*sustainedCluster, error) {
	kind, properties := parseSide(side)
	settings := []string{"log.flush.interval.messages=1"} // Ottla's default, which the rig overrides
	if kind == rig.Kafka {
		// Remove the files of a deleted topic immediately, and not during a later run.
		settings = []string{"log.segment.delete.delay.ms=0", "log.initial.task.delay.ms=0"}
	}
	settings = append(settings, "group.initial.rebalance.delay.ms=0") // only shortens the unmeasured time
	dir, err := os.MkdirTemp(d.dir, kind)
	if err != nil {
		return nil, err
	}
	nodes, err := s.rig.StartAll(ctx, kind, nodeDirs(dir, setup.replicas), append(settings, properties...)...)
	return &sustainedCluster{setup: setup, side: side, kind: kind, disk: d, dir: dir, nodes: nodes}, err
}

// remove kills the brokers and deletes their data.
func (c *sustainedCluster) remove() error {
	rig.KillAll(c.nodes)
	return os.RemoveAll(c.dir)
}

// createTopic creates a topic with the default configs.
func (c *sustainedCluster) createTopic(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, topicTimeout)
	defer cancel()
	c.topic = name
	cluster := load.Cluster{Options: []kgo.Opt{kgo.SeedBrokers(c.nodes[0].Addr)}}
	return c.nodes[0].Poll(ctx, func() error { // the other brokers may not have registered yet
		return cluster.Make(ctx, name, sustainedPartitions, int16(c.setup.replicas), nil)
	})
}

// deleteTopic deletes the topic and waits until its directories are removed.
func (c *sustainedCluster) deleteTopic(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, topicTimeout)
	defer cancel()
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(c.nodes[0].Addr))
	if err != nil {
		return err
	}
	defer admin.Close()
	if _, err := admin.DeleteTopic(ctx, c.topic); err != nil {
		return err
	}
	for _, node := range c.nodes {
		err := node.Poll(ctx, func() error {
			left, err := filepath.Glob(filepath.Join(node.Data, c.topic+"-*"))
			if len(left) > 0 {
				return fmt.Errorf("%d directories of the deleted topic remain", len(left))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// evictTopic drops the topic's segments from the page cache.
func (c *sustainedCluster) evictTopic() error {
	syscall.Sync() // dirty pages cannot be evicted
	for _, node := range c.nodes {
		if err := eachSegment(node.Data, c.topic, evict); err != nil {
			return err
		}
	}
	return nil
}

// cpu returns the CPU time of all brokers.
func (c *sustainedCluster) cpu() (sum time.Duration) {
	for _, node := range c.nodes {
		sum += node.CPU()
	}
	return sum
}
