package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/client/load"
)

// side is a system under test: a broker or the baseline server.
type side struct {
	name    string
	server  *rig.Broker
	cluster *load.Cluster
	results []*load.Result
}

// topic is the topic of the measured workload.
const topic = "loaded"

// run applies a scenario's workload to the named topic, together with any cache eviction that the
// scenario specifies.
func (d *side) run(
	ctx context.Context, s scenario, name string, warm, counted time.Duration,
) (r *load.Result, err error) {
	all, ctx := errgroup.WithContext(ctx)
	running, over := context.WithCancel(ctx)
	if s.cold {
		all.Go(func() error { return keepCold(running, d.server.Data, name) })
	}
	l := s.workload(name)
	l.Warm = warm
	l.Time = counted
	r, err = l.Run(ctx, d.cluster, load.Watch{Processes: []int{d.server.PID()}})
	over()
	return r, errors.Join(err, all.Wait())
}

// with starts the named systems under test in new directories, calls the callback use, and then
// stops them.
func (b *bench) with(ctx context.Context, s scenario, names []string, use func([]*side) error) (err error) {
	parent := b.rig.Dir
	if s.onDisk() {
		parent = b.disk
	}
	dir, err := os.MkdirTemp(parent, "ottla-bench-"+s.name+"-")
	if err != nil {
		return err
	}
	var sides []*side
	defer func() {
		for _, side := range sides {
			err = errors.Join(err, side.server.Stop(true))
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}()
	for _, name := range names {
		side, err := b.start(ctx, s, name, filepath.Join(dir, name))
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		sides = append(sides, side)
	}
	return use(sides)
}

// start starts a system under test and prepares it for a scenario.
func (b *bench) start(ctx context.Context, s scenario, name, dir string) (*side, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	if name == baseline {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		server, err := b.rig.Serve(ctx, dir, self, baseline, dir, strconv.FormatBool(s.synced))
		if err != nil {
			return nil, err
		}
		c := &load.Cluster{Leaders: map[int32]string{}}
		for p := range s.partitions {
			c.Leaders[p] = server.Addr
		}
		return ready(ctx, s, &side{name: name, server: server, cluster: c})
	}
	// Delete expired segments immediately, as the baseline server does. Otherwise a broker keeps
	// faulting in memory that the virtual machine's host has reclaimed, which penalizes the faster
	// broker most. With thousands of partitions the logs stay small, and frequent retention checks
	// would add load.
	var settings []string
	if s.partitions <= 100 {
		settings = []string{
			"log.retention.check.interval.ms=100", "log.initial.task.delay.ms=100", "log.segment.delete.delay.ms=0",
		}
	}
	if s.synced && name != rig.Kafka {
		settings = append(settings, "log.flush.interval.messages=1")
	}
	var options []kgo.Opt
	if s.tls {
		lines, trust, err := b.setUpTLS(ctx, dir)
		if err != nil {
			return nil, err
		}
		settings = append(settings, lines...)
		options = append(options, kgo.DialTLSConfig(trust))
	}
	server, err := b.rig.Start(ctx, name, dir, settings...)
	if err != nil {
		return nil, err
	}
	side := &side{
		name:    name,
		server:  server,
		cluster: &load.Cluster{Options: append(options, kgo.SeedBrokers(server.Addr))},
	}
	if err := firstAck(ctx, side.cluster); err != nil {
		return nil, errors.Join(err, server.Stop(true))
	}
	return ready(ctx, s, side)
}

func firstAck(ctx context.Context, c *load.Cluster) error {
	if err := c.Make(ctx, "first", 1, 1, nil); err != nil {
		return err
	}
	client, err := kgo.NewClient(append(c.Options, kgo.DefaultProduceTopic("first"), kgo.ProducerLinger(0))...)
	if err != nil {
		return err
	}
	defer client.Close()
	return client.ProduceSync(ctx, kgo.StringRecord("x")).FirstErr()
}

// setUpTLS creates a key and a certificate in dir, and returns the broker properties and the client
// configuration for TLS. The cipher suites are listed in Go's order, because Java would otherwise
// choose a more expensive one.
func (b *bench) setUpTLS(ctx context.Context, dir string) (settings []string, trust *tls.Config, err error) {
	if text, err := exec.CommandContext(ctx, b.rig.Ottla, "tls", "init", dir, "--node", "n=127.0.0.1").
		CombinedOutput(); err != nil {
		return nil, nil, fmt.Errorf("creating a certificate: %w\n%s", err, text)
	}
	ca := filepath.Join(dir, "ca.pem")
	pem, err := os.ReadFile(ca)
	trust = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS13}
	trust.RootCAs.AppendCertsFromPEM(pem)
	return []string{
		"listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT", "inter.broker.listener.name=PLAINTEXT",
		"ssl.keystore.type=PEM", "ssl.keystore.location=" + filepath.Join(dir, "n.pem"),
		"ssl.truststore.type=PEM", "ssl.truststore.location=" + ca,
		"ssl.cipher.suites=TLS_AES_128_GCM_SHA256,TLS_AES_256_GCM_SHA384,TLS_CHACHA20_POLY1305_SHA256",
	}, trust, err
}

// ready creates a scenario's topics. If that fails, it stops the system under test.
func ready(ctx context.Context, s scenario, side *side) (*side, error) {
	if err := side.prepare(ctx, s, topic); err != nil {
		return nil, errors.Join(err, side.server.Stop(true))
	}
	return side, nil
}

// prepare creates a topic, and fills it if the scenario only consumes.
func (d *side) prepare(ctx context.Context, s scenario, name string) error {
	if d.cluster.Leaders == nil {
		// Retain little data: on a virtual machine, the first write to a page that the host has
		// reclaimed costs ten times as much as the copy.
		const (
			kept         = 800 << 20
			leastSegment = 8 << 20
		)
		each := strconv.Itoa(max(kept/int(s.partitions), leastSegment))
		configs := map[string]*string{"segment.bytes": &each, "retention.bytes": &each}
		if s.codec != "" {
			configs["compression.type"] = &s.codec
		}
		if err := d.cluster.Make(ctx, name, s.partitions, 1, configs); err != nil {
			return err
		}
	}
	if s.kind != load.Consume {
		return nil
	}
	fill := s.workload(name)
	// 200 MB
	fill.Kind = load.Produce
	fill.Rate = 100_000
	fill.Warm = 0
	fill.Time = 2 * time.Second
	if s.cold { // more data than is read between two evictions
		fill.Rate *= 3
	}
	_, err := fill.Run(ctx, d.cluster, load.Watch{})
	if s.cold { // dirty pages cannot be evicted
		err = errors.Join(err, eachSegment(d.server.Data, name, (*os.File).Sync))
	}
	return err
}
