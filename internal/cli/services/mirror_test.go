package services_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/mirror"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/services"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// mirrorProcess is `ottla connect mirror` in the test's process.
type mirrorProcess struct {
	t      *testing.T
	cancel context.CancelFunc
	exited chan struct{}
	code   int

	mu   sync.Mutex
	text strings.Builder // stdout and stderr
}

func startMirror(t *testing.T, props map[string]string, args ...string) *mirrorProcess {
	ctx, cancel := context.WithCancel(context.Background())
	p := &mirrorProcess{t: t, cancel: cancel, exited: make(chan struct{})}
	plugins := func() connect.Plugins { return convert.Plugins().With(mirror.Plugins()) }
	args = append([]string{"connect", "mirror", testbed.WriteProperties(t, props)}, args...)
	go func() {
		defer close(p.exited)
		p.code = cli.RunContext(ctx, command.Host{Args: args, Out: p, Err: p, Services: services.New(plugins)})
	}()
	t.Cleanup(func() {
		p.stop()
		if t.Failed() || testing.Verbose() {
			t.Logf("the output of ottla connect mirror:\n%s", p.output())
		}
	})
	return p
}

func (p *mirrorProcess) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.Write(b)
}

func (p *mirrorProcess) output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.String()
}

func (p *mirrorProcess) stop() (code int) {
	p.cancel()
	<-p.exited
	return p.code
}

func (p *mirrorProcess) await(pattern string) {
	p.t.Helper()
	awaitMatch(p.t, pattern, p.output)
}

func awaitMatch(t *testing.T, pattern string, get func() string) {
	t.Helper()
	re := regexp.MustCompile("(?m)" + pattern)
	wait.For(t, pattern, func() error {
		if got := get(); !re.MatchString(got) {
			return fmt.Errorf("got %.3000s", got)
		}
		return nil
	})
}

type mirrorCluster struct {
	*kadm.Client
	t      *testing.T
	addr   string
	client *kgo.Client
}

func newMirrorCluster(t *testing.T, opts ...ottlatest.Option) *mirrorCluster {
	c := &mirrorCluster{t: t, addr: ottlatest.NewCluster(t, opts...).Bootstrap()[0]}
	var err error
	c.client, err = kgo.NewClient(
		kgo.SeedBrokers(c.addr),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(10*time.Millisecond),
	)
	c.check(nil, err)
	t.Cleanup(c.client.Close)
	c.Client = kadm.NewClient(c.client)
	return c
}

func (c *mirrorCluster) check(_ any, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// produce writes the records with the numbers in [from, to) to partitions 0 and 1 in turn.
func (c *mirrorCluster) produce(topic string, from, to int) {
	var records []*kgo.Record
	for i := from; i < to; i++ {
		r := &kgo.Record{
			Topic:     topic,
			Partition: int32(i % 2),
			Key:       fmt.Append(nil, i),
			Timestamp: time.UnixMilli(1_700_000_000_000 + int64(i)),
		}
		r.Value = [][]byte{nil, {}, {0, 255, byte(i)}}[i%3]
		r.Headers = []kgo.RecordHeader{
			{Key: "h", Value: []byte{200}}, {Key: "h"}, {Key: "empty", Value: []byte{}},
		}[:i%4]
		records = append(records, r)
	}
	c.check(nil, c.client.ProduceSync(c.t.Context(), records...).FirstErr())
}

// records returns all records of a topic without transactions, in order within each partition.
func (c *mirrorCluster) records(topic string) []*kgo.Record {
	ends, _ := c.ListEndOffsets(c.t.Context(), topic) // the topic may not exist yet
	n := 0
	ends.Each(func(o kadm.ListedOffset) { n += int(max(0, o.Offset)) })
	records := testbed.Consume(c.t, c.addr, topic, n)
	slices.SortStableFunc(records, func(a, b *kgo.Record) int { return int(a.Partition - b.Partition) })
	return records
}

func (c *mirrorCluster) dump(topic string) string {
	var text strings.Builder
	for _, r := range c.records(topic) {
		fmt.Fprintf(&text, "%d %d %d %#v %#v %#v\n", r.Partition, r.Offset, r.Timestamp.UnixMilli(), r.Key, r.Value,
			r.Headers)
	}
	return text.String()
}

func (c *mirrorCluster) topics() string {
	topics, err := c.ListTopics(c.t.Context())
	c.check(nil, err)
	return strings.Join(topics.Names(), " ")
}

// mirrorPair is a flow from cluster a to cluster b, with the topic orders.
type mirrorPair struct{ a, b *mirrorCluster }

func newMirrorPair(t *testing.T, opts ...ottlatest.Option) mirrorPair {
	p := mirrorPair{newMirrorCluster(t, opts...), newMirrorCluster(t, opts...)}
	p.a.check(p.a.CreateTopic(t.Context(), 2, 1,
		map[string]*string{"retention.ms": new("-1"), "min.insync.replicas": new("1")}, "orders"))
	return p
}

func (p mirrorPair) properties(more map[string]string) map[string]string {
	props := map[string]string{
		"clusters":                   "a, b",
		"a.bootstrap.servers":        p.a.addr,
		"b.bootstrap.servers":        p.b.addr,
		"a->b.enabled":               "true",
		"tasks.max":                  "2",
		"sync.group.offsets.enabled": "true",
		"offset.storage.partitions":  "1",
		"status.storage.partitions":  "1",
		"b.offset.flush.interval.ms": "200",
	}
	for _, name := range []string{
		"", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.", "config.storage.", "offset.storage.",
		"status.storage.",
	} {
		props[name+"replication.factor"] = "1"
	}
	for _, name := range []string{"refresh.topics", "refresh.groups", "emit.checkpoints", "sync.group.offsets"} {
		props[name+".interval.seconds"] = "1"
	}
	for _, alias := range []string{"a", "b"} { // a timeout on a loaded machine would cause duplicates
		props[alias+".session.timeout.ms"] = "60000"
		props[alias+".heartbeat.interval.ms"] = "100"
		props[alias+".task.shutdown.graceful.timeout.ms"] = "30000"
	}
	maps.Copy(props, more)
	return props
}

// awaitCopy waits until the remote topic equals its source, offsets included.
func (p mirrorPair) awaitCopy() {
	p.a.t.Helper()
	want := p.a.dump("orders")
	wait.For(p.a.t, "the copy of orders", func() error {
		got := p.b.dump("a.orders")
		if len(got) < len(want) {
			return fmt.Errorf("%d of %d records", strings.Count(got, "\n"), strings.Count(want, "\n"))
		}
		if got != want {
			p.a.t.Fatalf("the copy differs: it has %d records, and the source %d:\n%.1000s",
				strings.Count(got, "\n"), strings.Count(want, "\n"), got)
		}
		return nil
	})
}

func TestMirrorProcessesShareTheWork(t *testing.T) {
	t.Parallel()
	pair := newMirrorPair(t)
	pair.a.produce("orders", 0, 10)
	secrets := filepath.Join(t.TempDir(), "secrets")
	pair.a.check(nil, os.WriteFile(secrets, []byte("servers="+pair.a.addr), 0o600))
	props := pair.properties(map[string]string{
		"config.providers":               "vault",
		"config.providers.vault.class":   "org.apache.kafka.common.config.provider.FileConfigProvider",
		"a.bootstrap.servers":            "${vault:" + secrets + ":servers}",
		"a->b.topics":                    "orders",
		"heartbeats.replication.enabled": "false",
	})
	first := startMirror(t, props)
	first.await(`^a->b running: 2 partitions, \d+ records`)
	first.await(`^b->a running: heartbeats only$`)
	pair.awaitCopy()

	second := startMirror(t, props, "--clusters", "b")
	second.await(`^a->b running: .* [1-3] of 4 tasks in this process`)
	pair.a.produce("orders", 10, 20)
	pair.awaitCopy()
	code := first.stop()
	if code != 0 || !strings.HasSuffix(first.output(), "stopped cleanly\n") ||
		strings.Contains(first.output(), "propert") {
		t.Errorf("exit code %d, or a warning about a property", code)
	}
	pair.a.produce("orders", 20, 30)
	pair.awaitCopy()
	if strings.Contains(second.output(), "b->a") {
		t.Error("--clusters b runs the flow into a")
	}
	for cluster, want := range map[*mirrorCluster]string{
		pair.a: "heartbeats mm2-configs.b.internal mm2-offset-syncs.b.internal mm2-offsets.b.internal mm2-status.b.internal orders",
		pair.b: "a.checkpoints.internal a.orders heartbeats mm2-configs.a.internal mm2-offsets.a.internal mm2-status.a.internal",
	} {
		if got := cluster.topics(); got != want {
			t.Errorf("got the topics %s\nwant %s", got, want)
		}
	}
	for _, r := range testbed.Consume(t, pair.b.addr, "mm2-configs.a.internal", 3) {
		if strings.Contains(string(r.Value), pair.a.addr) {
			t.Errorf("the config topic has the value of a reference: %s", r.Value)
		}
	}
}

func TestMirrorRunsOtherFlowsWhileAClusterIsDown(t *testing.T) {
	t.Parallel()
	pair := newMirrorPair(t)
	pair.a.produce("orders", 0, 4)
	p := startMirror(t, pair.properties(map[string]string{
		"clusters":                "a,b,c",
		"c.bootstrap.servers":     testbed.FreeAddr(t),
		"a->c.enabled":            "true",
		"emit.heartbeats.enabled": "false",
	}))
	pair.awaitCopy()
	p.await(`^a->c unavailable: .*connection refused.*; retrying$`)
	if code := p.stop(); code != 1 || !strings.Contains(p.output(), "ottla: flow a->c: cannot start") {
		t.Errorf("exit code %d", code)
	}
}

func TestMirrorRejectsInvalidFiles(t *testing.T) {
	t.Parallel()
	a := testbed.FreeAddr(t)
	b := testbed.FreeAddr(t)
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"--set clusters=a", 1, "at least two clusters"},
		{"--clusters b c", 2, `unknown cluster "c"`},
		{"b", 2, "select target clusters with --clusters"},
		{"--set a.bootstrap.servers=", 1, "a.bootstrap.servers is missing"},
		{"--set a->b.enabled=yes", 1, "must be true or false"},
		{"--set a->b.topics=(", 1, "flow a->b: topics: invalid value"},
		{"--set replication.factor=many", 1, "flow a->b: replication.factor: invalid value"},
		{"--set b.producer.acks=most --clusters b", 1, "producer.acks"},
		{"--set b.bootstrap.servers=${file:/missing/file:key}", 1, "b.bootstrap.servers"},
		{"--set emit.heartbeats.enabled=false --clusters a", 1, "no replication flow"},
		{"--set a->b.topics=( --set a->x.topics=t", 1, "a->x.topics has no effect"},
		{
			"--set a->b.topics=( --set consumer.isolation.level=read_committed",
			1,
			"consumer.isolation.level has no effect",
		},
		{"--set b->a.enabled=true --set replication.policy.class=IdentityReplicationPolicy", 1, "back and forth"},
	} {
		p := startMirror(
			t,
			map[string]string{
				"clusters": "a,b", "a.bootstrap.servers": a, "b.bootstrap.servers": b, "a->b.enabled": "true",
			},
			strings.Fields(c.args)...,
		)
		p.await("^ottla: (?:[^w]|w[^a])")
		if code := p.stop(); code != c.code || !strings.Contains(p.output(), c.want) {
			t.Errorf("%s: exit code %d, want %d and %q", c.args, code, c.code, c.want)
		}
	}
}
