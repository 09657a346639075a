package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/client/load"
)

// This file compares the brokers with their default durability, on a disk. Starting Apache Kafka and
// warming it up takes longer than a row's measurement, so several rows share the brokers.

// kafkaSynced is the side on which Apache Kafka syncs every record. It is a topic with
// flush.messages=1 on the same brokers as the side rig.Kafka.
const kafkaSynced = "kafka-flush"

// durableRows lists workloads with smaller and larger batches than those of the sustained benchmark.
// The rows with the most partitions are last, because their topics are slow to delete.
var durableRows = []scenario{
	durableRow("1kb-100", "produce, 1 KB batches, 100 partitions", 100, 1, 10),
	durableRow("64kb-6", "produce, 64 KB batches, 6 partitions", 6, 64<<10, 6),
	{
		name:       "p99-100",
		title:      "end to end, 2,000 records/s of 1 KB, 100 partitions",
		kind:       load.Latency,
		partitions: 100,
		set: func(l *load.Load) {
			l.Batch = 1
			l.Connections = 6
			l.Rate = 2000
		},
		want: []want{{figure: tail}, {figure: median}, {figure: perRequest}},
	},
	durableRow("1kb-1000", "produce, 1 KB batches, 1,000 partitions", 1000, 1, 10),
	onNewTopics(durableRow("new-300", "produce, 1 KB batches, 300 new partitions", 300, 1, 10)),
	onNewTopics(durableRow("new-1000", "produce, 1 KB batches, 1,000 new partitions", 1000, 1, 10)),
}

func onNewTopics(s scenario) scenario {
	s.newTopics = true
	return s
}

func durableRow(name, title string, partitions int32, batch, connections int) scenario {
	return scenario{
		name: name, title: title, kind: load.Produce, partitions: partitions,
		set: func(l *load.Load) {
			l.Batch = batch
			l.Connections = connections
		},
		want: []want{{figure: throughput}, {figure: tail}, {figure: longest}, {figure: perRequest}},
	}
}

// durableSide is a system under test with one or more nodes.
type durableSide struct {
	name    string
	nodes   []*rig.Broker
	cluster *load.Cluster
	topic   string
	warmed  bool
	results []*load.Result
}

// needsRetention reports whether a workload is so fast that its disk space must be limited.
func (s *scenario) needsRetention() bool { return s.workload("").Batch > 4<<10 }

// measureDurable runs the selected rows on clusters of the given size. The rows that need frequent
// retention checks get their own brokers: with many partitions, the checks of an idle Apache Kafka
// take CPU time from every side.
func (b *bench) measureDurable(ctx context.Context, nodes int) error {
	rows, names, err := b.selectDurable()
	for _, retention := range []bool{false, true} {
		group := slices.DeleteFunc(slices.Clone(rows), func(s scenario) bool { return s.needsRetention() != retention })
		if err == nil && len(group) > 0 {
			err = b.durableGroup(ctx, group, names, nodes)
		}
	}
	return err
}

// durableGroup starts the named sides and measures rows on them.
func (b *bench) durableGroup(ctx context.Context, rows []scenario, names []string, nodes int) (err error) {
	dir, err := os.MkdirTemp(b.disk, "ottla-bench-durable-")
	if err != nil {
		return err
	}
	brokers := map[string][]*rig.Broker{}
	defer func() {
		for _, all := range brokers {
			rig.KillAll(all)
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}()
	var sides []*durableSide
	for _, name := range names {
		d := &durableSide{name: name}
		kind := strings.Replace(name, kafkaSynced, rig.Kafka, 1)
		sides = append(sides, d)
		if name == perFile || name == shared {
			continue
		}
		// Otherwise a row would compete with the deletion of the previous topic.
		settings := []string{"log.segment.delete.delay.ms=0"}
		if kind != rig.Before { // an earlier release may reject the property
			settings = append(settings, "ottla.topic.undelete.ms=0")
		}
		if rows[0].needsRetention() {
			settings = append(settings, "log.retention.check.interval.ms=500", "log.initial.task.delay.ms=500")
		}
		if kind != rig.Kafka {
			settings = append(settings, "log.flush.interval.messages=1") // Ottla's default, which the rig overrides
		}
		if brokers[kind] == nil {
			brokers[kind], err = b.rig.StartAll(ctx, kind, nodeDirs(filepath.Join(dir, kind), nodes), settings...)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
		d.nodes = brokers[kind]
		d.cluster = &load.Cluster{Options: []kgo.Opt{kgo.SeedBrokers(brokers[kind][0].Addr)}}
	}
	for i, s := range rows {
		if err := b.durableRow(ctx, s, sides, dir, nodes, i == len(rows)-1); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

// selectDurable returns the rows and sides that the flags select.
func (b *bench) selectDurable() (rows []scenario, sides []string, err error) {
	for name := range strings.SplitSeq(b.rows, ",") {
		i := slices.IndexFunc(durableRows, func(s scenario) bool { return s.name == name })
		if i < 0 {
			return nil, nil, fmt.Errorf("unknown row %q in -rows; -help lists the rows", name)
		}
		rows = append(rows, durableRows[i])
	}
	for name := range strings.SplitSeq(b.sides, ",") {
		if !slices.Contains(durableSides, name) || name == rig.Before && b.rig.Before == "" {
			return nil, nil, fmt.Errorf("invalid side %q in -sides; use %s, the last only with -before",
				name, strings.Join(durableSides, ", "))
		}
		sides = append(sides, name)
	}
	return rows, sides, nil
}

func nodeDirs(dir string, nodes int) (dirs []string) {
	for i := range nodes {
		dirs = append(dirs, filepath.Join(dir, strconv.Itoa(i+1)))
	}
	return dirs
}

// durableRow measures one row in alternating runs. The first run of each side is a warm-up.
func (b *bench) durableRow(
	ctx context.Context, s scenario, sides []*durableSide, dir string, nodes int, last bool,
) (err error) {
	began := time.Now()
	for _, d := range sides {
		d.topic = s.name + "-" + d.name
		d.results = nil
		if d.name != perFile && d.name != shared {
			if err := d.createTopic(ctx, s); err != nil {
				return fmt.Errorf("%s: %w", d.name, err)
			}
			continue
		}
		data := filepath.Join(dir, d.name)
		defer func() {
			rig.KillAll(d.nodes)
			err = errors.Join(err, os.RemoveAll(data))
		}()
		if err := b.startMinimal(ctx, d, s, data, nodes); err != nil {
			return fmt.Errorf("%s: %w", d.name, err)
		}
	}
	for run := range b.runs + 1 {
		if run > 0 && b.idle > 0 {
			fmt.Fprintf(os.Stderr, "%s: idle for %v before run %d\n", s.name, b.idle, run)
			select {
			case <-time.After(b.idle):
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		for _, d := range sides {
			if err := b.durableRun(ctx, s, d, run); err != nil {
				return fmt.Errorf("%s: %w", d.name, err)
			}
		}
	}
	for _, d := range sides {
		if !last && d.cluster.Leaders == nil {
			err = errors.Join(err, d.admin(func(adm *kadm.Client) error {
				_, err := adm.DeleteTopic(ctx, d.topic)
				return err
			}))
		}
	}
	fmt.Fprintf(os.Stderr, "%s on %d nodes took %v\n", s.name, nodes, time.Since(began).Round(time.Second))
	return errors.Join(err, b.reportDurable(s, sides, nodes))
}

func (b *bench) durableRun(ctx context.Context, s scenario, d *durableSide, run int) error {
	l := s.workload(d.topic)
	l.Warm = b.runWarmup
	l.Time = b.time
	if s.newTopics && run > 0 && d.cluster.Leaders == nil { // the run starts as soon as the partitions answer
		d.topic = fmt.Sprint(s.name, "-", d.name, "-", run)
		l.Topic = d.topic
		l.Warm = 0
		if err := d.createTopic(ctx, s); err != nil {
			return err
		}
	}
	switch {
	case run == 0 && d.name == rig.Kafka && !d.warmed:
		l.Warm = 0
		l.Time = max(b.warm, time.Second)
		d.warmed = true
	case run == 0 && d.name == rig.Kafka: // the JIT compiler has seen most of the code already
		l.Warm = 0
		l.Time = max(b.warm/6, time.Second)
	case run == 0 && (d.name == rig.Ottla || d.name == rig.Before): // the journal grows to the size that the minimal server's has from the start
		l.Warm = 0
		l.Time = b.journalWarmup
	case run == 0:
		l.Warm = 0
		l.Time = 4 * time.Second
	}
	if s.kind == load.Latency && d.cluster.Leaders != nil {
		l.Topic = tailed + strconv.Itoa(run)
	}
	var watch load.Watch
	for _, n := range d.nodes {
		watch.Processes = append(watch.Processes, n.PID())
	}
	syscall.Sync() // otherwise this side would compete with the write-back of the previous one
	r, err := l.Run(ctx, d.cluster, watch)
	// A partition's first writes create and sync its metadata files, so they belong to the warm-up.
	for err == nil && run == 0 && s.kind == load.Produce {
		if r.Requests >= 4*int64(s.partitions) || l.Time > time.Minute {
			break
		}
		l.Time *= 2
		r, err = l.Run(ctx, d.cluster, watch)
	}
	switch {
	case err != nil:
	case run > 0:
		d.results = append(d.results, r)
	case d.name == rig.Kafka:
		var rates []int64
		for i := len(r.Series) - 1; i >= 0; i -= max(1, len(r.Series)/10) {
			rates = append(rates, r.Series[i].Records)
		}
		slices.Reverse(rates)
		fmt.Fprintf(os.Stderr, "%s: records per second during Apache Kafka's warm-up: %v\n", s.name, rates)
	}
	return err
}

func (d *durableSide) admin(use func(*kadm.Client) error) error {
	client, err := kgo.NewClient(append(slices.Clip(d.cluster.Options), kgo.MetadataMinAge(10*time.Millisecond))...)
	if err != nil {
		return err
	}
	defer client.Close()
	return use(kadm.NewClient(client))
}

// createTopic creates the row's topic, and waits until all its partitions serve requests.
func (d *durableSide) createTopic(ctx context.Context, s scenario) error {
	configs := map[string]*string{}
	if s.needsRetention() {
		each := strconv.Itoa(max(800<<20/int(s.partitions), 8<<20))
		configs["segment.bytes"] = &each
		configs["retention.bytes"] = &each
	}
	if d.name == kafkaSynced {
		configs["flush.messages"] = new("1")
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	return d.nodes[0].Poll(ctx, func() error { // the other brokers may not have registered yet
		if err := d.cluster.Make(ctx, d.topic, s.partitions, int16(len(d.nodes)), configs); err != nil {
			return err
		}
		return d.admin(func(adm *kadm.Client) error {
			ends, err := adm.ListEndOffsets(ctx, d.topic)
			return errors.Join(err, ends.Error())
		})
	})
}

func (b *bench) startMinimal(ctx context.Context, d *durableSide, s scenario, dir string, nodes int) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	d.nodes = nil
	d.cluster = &load.Cluster{Leaders: map[int32]string{}}
	var addrs []string
	for _, data := range nodeDirs(dir, nodes) {
		if err := os.MkdirAll(data, 0o755); err != nil {
			return err
		}
		server, err := b.rig.Serve(ctx, data, self, minimal, data, d.name)
		if server != nil {
			d.nodes = append(d.nodes, server)
			addrs = append(addrs, server.Addr)
		}
		if err != nil {
			return err
		}
	}
	for p := range s.partitions {
		d.cluster.Leaders[p] = addrs[int(p)%nodes]
	}
	return os.WriteFile(filepath.Join(dir, peersFile), []byte(strings.Join(addrs, "\n")), 0o644)
}
