package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	replicas        = 3 // also the number of nodes
	topicPartitions = 100
	standbyName     = "bench"

	pollInterval = 50 * time.Millisecond
	waitLimit    = 2 * time.Minute
)

// A site is a cluster with the proxies through which the other one reaches it. nodes[i] has the ID i+1.
type site struct {
	program, dir string
	nodes        []*rig.Broker
	proxies      []*proxy
	// near has the addresses for clients at the site, and far those of the proxies.
	near, far []string

	client *kgo.Client
	admin  *kadm.Client
}

// withSite starts a cluster, calls use, and removes the cluster.
func (b *bench) withSite(ctx context.Context, use func(*site) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	dir, err := os.MkdirTemp(b.rig.Dir, "site-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	s := &site{program: b.rig.Ottla, dir: dir}
	if err := s.start(ctx, b); err != nil {
		return err
	}
	defer rig.KillAll(s.nodes)
	if s.client, err = connect(ctx, s.near); err != nil {
		return err
	}
	defer s.client.Close()
	s.admin = kadm.NewClient(s.client)
	err = wait.Every(ctx, pollInterval, waitLimit, func() error {
		meta, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, s.client) // kadm would use a cache
		if err == nil && len(meta.Brokers) < replicas {
			err = errors.New("not all brokers are registered")
		}
		return err
	})
	if err != nil {
		return err
	}
	return use(s)
}

// withSites is withSite for two clusters.
func (b *bench) withSites(ctx context.Context, use func(source, standby *site) error) error {
	return b.withSite(ctx, func(source *site) error {
		return b.withSite(ctx, func(standby *site) error { return use(source, standby) })
	})
}

func (s *site) start(ctx context.Context, b *bench) (err error) {
	var dirs []string
	for i := range replicas {
		addr, err := process.FreeAddr()
		if err != nil {
			return err
		}
		p, err := startProxy(ctx, addr, b.roundTrip)
		if err != nil {
			return err
		}
		s.proxies = append(s.proxies, p)
		s.far = append(s.far, p.addr)
		dirs = append(dirs, filepath.Join(s.dir, fmt.Sprint("node", i+1)))
	}
	s.nodes, err = b.rig.StartEach(ctx, rig.Ottla, dirs, func(n *process.Node) []string {
		p := s.proxies[n.ID-1]
		s.near = append(s.near, n.Addr)
		return []string{
			fmt.Sprintf("listeners=PLAINTEXT://%s,FAR://%s,CONTROLLER://%s", n.Addr, p.target, n.Controller),
			fmt.Sprintf("advertised.listeners=PLAINTEXT://%s,FAR://%s", n.Addr, p.addr),
			"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,FAR:PLAINTEXT,CONTROLLER:PLAINTEXT",
			"log.flush.interval.messages=1", // Ottla's default, which the rig turns off
			"group.initial.rebalance.delay.ms=0",
		}
	})
	return err
}

// connect returns a client that stops when ctx ends. Its pauses are short, so that they add little to a measured time.
func connect(ctx context.Context, addrs []string, more ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append([]kgo.Opt{
		kgo.WithContext(ctx),
		kgo.SeedBrokers(addrs...),
		kgo.MetadataMinAge(pollInterval),
		kgo.RetryBackoffFn(func(int) time.Duration { return pollInterval }),
	}, more...)...)
}

// lose ends the cluster without a sign to the other one.
func (s *site) lose() {
	for _, p := range s.proxies {
		p.isCut.Store(true)
	}
	for _, n := range s.nodes {
		n.Send(os.Kill)
	}
}

// createTopics creates topics of topicPartitions each, and waits until their leaders serve them.
func (s *site) createTopics(ctx context.Context, prefix string, partitions int, factor int16) ([]string, error) {
	var names []string
	for i := range max(partitions/topicPartitions, 1) {
		names = append(names, fmt.Sprint(prefix, "-", i))
	}
	created, err := s.admin.CreateTopics(ctx, topicPartitions, factor, nil, names...)
	if err := cmp.Or(err, created.Error()); err != nil {
		return nil, err
	}
	return names, s.awaitRecords(ctx, names, 0)
}

// records returns the sum of the high watermarks of some topics.
func (s *site) records(ctx context.Context, topics []string) (sum int64, _ error) {
	ends, err := s.admin.ListEndOffsets(ctx, topics...)
	if err := cmp.Or(err, ends.Error()); err != nil {
		return 0, err
	}
	if i := slices.IndexFunc(topics, func(name string) bool { return len(ends[name]) < topicPartitions }); i >= 0 {
		return 0, fmt.Errorf("topic %s lacks partitions", topics[i])
	}
	ends.Each(func(o kadm.ListedOffset) { sum += o.Offset })
	return sum, nil
}

func (s *site) awaitRecords(ctx context.Context, topics []string, want int64) error {
	return wait.Every(ctx, pollInterval, waitLimit, func() error {
		got, err := s.records(ctx, topics)
		if err == nil && got < want {
			err = fmt.Errorf("the topics have %d of %d records", got, want)
		}
		return err
	})
}

// command executes a subcommand of `ottla standby` at the site.
func (s *site) command(ctx context.Context, name string, flags ...string) error {
	args := append([]string{"standby", name, standbyName, "--execute", "-b", strings.Join(s.near, ",")}, flags...)
	if text, err := exec.CommandContext(ctx, s.program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("ottla standby %s: %w\n%s", name, err, text)
	}
	return nil
}

// follow makes the site the standby of some topics, and waits for its first checkpoint.
func (s *site) follow(ctx context.Context, source *site, topics []string, factor int16) error {
	err := s.command(ctx, "create", "--source", strings.Join(source.far, ","), "--topics", strings.Join(topics, "|"),
		"--replication-factor", fmt.Sprint(factor))
	if err != nil {
		return err
	}
	return wait.Every(ctx, 5*pollInterval, waitLimit, func() error {
		_, err := s.checkpointTime(ctx)
		return err
	})
}

// checkpointTime returns the time of the last checkpoint, which must be an instant.
func (s *site) checkpointTime(ctx context.Context) (time.Time, error) {
	req := standbyop.StatusRequest{Name: standbyName}
	resp, err := operation.Call[standbyop.StatusResponse](ctx, s.client.Broker(1), standbyop.Describe, req)
	if err != nil {
		return time.Time{}, err
	}
	status := resp.Standbys[0]
	switch {
	case status.Checkpoint == nil:
		return time.Time{}, fmt.Errorf("the standby has no checkpoint: %s", cmp.Or(status.HeldBy, status.Cause))
	case !status.Checkpoint.Instant:
		return time.Time{}, fmt.Errorf("the checkpoint is no instant: %s", status.Checkpoint.NotInstant)
	}
	return status.Checkpoint.Time, nil
}

// cpu returns the total CPU time of some nodes.
func cpu(nodes []*rig.Broker) (sum time.Duration) {
	for _, n := range nodes {
		sum += n.CPU()
	}
	return sum
}
