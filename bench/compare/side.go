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
	"ottla.dev/ottla/internal/load"
)

// side is one of those that take turns.
type side struct {
	name    string
	server  *rig.Broker
	cluster *load.Cluster
	results []*load.Result
}

// The topic of a scenario's load, and that of who lags beside it.
const (
	topic = "loaded"
	old   = "old"
)

// behind is the load of who lags.
var behind = scenario{kind: load.Consume, partitions: 1, cold: true}

// run puts a scenario's load on one of the side's topics, with all that goes on beside it.
func (d *side) run(ctx context.Context, s scenario, name string, warm, counted time.Duration) (r *load.Result, err error) {
	all, ctx := errgroup.WithContext(ctx)
	running, over := context.WithCancel(ctx)
	if s.cold {
		all.Go(func() error { return chill(running, d.server.Data, name) })
	}
	if s.lagging {
		all.Go(func() error {
			_, err := d.run(ctx, behind, old, warm, counted)
			return err
		})
	}
	l := s.of(name)
	l.Warm, l.Time = warm, counted
	r, err = l.Run(ctx, d.cluster, load.Watch{Processes: []int{d.server.PID()}})
	over()
	return r, errors.Join(err, all.Wait())
}

// with starts sides for a scenario, each on a new folder, and ends them when use returns.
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
			err = errors.Join(err, side.server.End(true))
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

// start starts a side and makes it ready for a scenario. On the way it is measured how
// long a broker takes until the first ack, and what it has in memory when it has nothing
// to do.
func (b *bench) start(ctx context.Context, s scenario, name, dir string) (*side, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	if name == floor {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		server, err := b.rig.Serve(ctx, dir, self, floor, dir, strconv.FormatBool(s.synced))
		if err != nil {
			return nil, err
		}
		c := &load.Cluster{Leaders: map[int32]string{}}
		for p := range s.partitions {
			c.Leaders[p] = server.Addr
		}
		return ready(ctx, s, &side{name: name, server: server, cluster: c})
	}
	// What is not kept leaves at once, as on the floor: the more files of a second ago stand
	// around, the more memory the host takes back and gives anew, and of the faster broker most.
	// Thousands of logs stay small, and to look at them all so often would be a load of its own.
	var settings []string
	if s.partitions <= 100 {
		settings = []string{"log.retention.check.interval.ms=100", "log.initial.task.delay.ms=100", "log.segment.delete.delay.ms=0"}
	}
	if s.synced && name != rig.Kafka {
		settings = append(settings, "log.flush.interval.messages=1")
	}
	var options []kgo.Opt
	if s.tls {
		lines, trust, err := b.certify(ctx, dir)
		if err != nil {
			return nil, err
		}
		settings, options = append(settings, lines...), append(options, kgo.DialTLSConfig(trust))
	}
	server, err := b.rig.Start(ctx, name, dir, settings...)
	if err != nil {
		return nil, err
	}
	side := &side{name: name, server: server, cluster: &load.Cluster{Options: append(options, kgo.SeedBrokers(server.Addr))}}
	if err := firstAck(ctx, side.cluster); err != nil {
		return nil, errors.Join(err, server.End(true))
	}
	if !s.bounded() || b.profiling { // only the targets' table has the start
		return ready(ctx, s, side)
	}
	b.table.add(toFirstAck, name, float64(time.Since(server.Began).Microseconds())/1000)
	const calm = 3 * time.Second
	select {
	case <-time.After(calm):
	case <-ctx.Done():
	}
	b.table.add(idleMemory, name, float64(server.Resident())/1e6)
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

// certify makes a key and a certificate in dir. It gives the settings by which either broker
// speaks TLS with clients, and what these need. The ciphers are in the order that Go has:
// left to itself Java would choose a dearer one.
func (b *bench) certify(ctx context.Context, dir string) (settings []string, trust *tls.Config, err error) {
	if text, err := exec.CommandContext(ctx, b.rig.Ottla, "tls", "init", dir, "--node", "n=127.0.0.1").CombinedOutput(); err != nil {
		return nil, nil, fmt.Errorf("making a certificate: %w\n%s", err, text)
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

// ready makes the topics of a scenario, or ends the side.
func ready(ctx context.Context, s scenario, side *side) (*side, error) {
	err := side.prepare(ctx, s, topic)
	if err == nil && s.lagging {
		err = side.prepare(ctx, behind, old)
	}
	if err != nil {
		return nil, errors.Join(err, side.server.End(true))
	}
	return side, nil
}

// prepare makes a topic and, where it is only read, fills it.
func (d *side) prepare(ctx context.Context, s scenario, name string) error {
	if d.cluster.Leaders == nil {
		// Little is kept, since memory that the host of a virtual machine has to give first
		// costs ten times the copy into it.
		const kept, leastSegment = 800 << 20, 8 << 20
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
	fill := s.of(name)
	fill.Kind, fill.Rate, fill.Warm, fill.Time = load.Produce, 100_000, 0, 2*time.Second // 200 MB
	if s.cold {                                                                          // more than is read between two chills
		fill.Rate *= 3
	}
	_, err := fill.Run(ctx, d.cluster, load.Watch{})
	if s.cold { // dirty pages cannot be dropped
		err = errors.Join(err, eachSegment(d.server.Data, name, (*os.File).Sync))
	}
	return err
}
