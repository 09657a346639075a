package compat_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// A broker is one Ottla or Apache Kafka node on loopback, including its controller. It keeps its
// address and directory across restarts.
type broker struct {
	*process.Node
	kind string   // "ottla" or "kafka"
	in   []string // a command prefix, for example to run it in a network namespace
	exe  string   // the Ottla binary; empty means the core build of this tree
	http string   // the address of Ottla's metrics
}

// newNode returns a broker in a temporary directory. It is neither configured nor started.
func newNode(t *testing.T, kind, addr string) *broker {
	return &broker{Node: process.NewNode(t.TempDir(), addr), kind: kind}
}

// configure writes the broker's server.properties.
func (b *broker) configure(t *testing.T, lines ...string) {
	t.Helper()
	if err := b.Configure(lines...); err != nil {
		t.Fatal(err)
	}
}

// newBroker creates and starts a broker of the kind under test. Both kinds get the same
// server.properties.
func newBroker(t *testing.T, extra ...string) *broker {
	t.Helper()
	return newBrokerOf(t, run.target, extra...)
}

func newBrokerOf(t *testing.T, kind string, extra ...string) *broker {
	t.Helper()
	return newBrokerIn(t, kind, staticQuorum, extra...)
}

// The two ways to configure the controller quorum: static voters (kraft.version 0 if Kafka formats
// the log directory), or bootstrap servers.
const (
	staticQuorum  = "controller.quorum.voters=1@"
	dynamicQuorum = "controller.quorum.bootstrap.servers="
)

func newBrokerIn(t *testing.T, kind, quorum string, extra ...string) *broker {
	t.Helper()
	b := newNode(t, kind, testbed.FreeAddr(t))
	controller := testbed.FreeAddr(t)
	lines := append([]string{
		"process.roles=broker,controller",
		"node.id=1",
		quorum + controller,
		"listeners=PLAINTEXT://" + b.Addr + ",CONTROLLER://" + controller,
		"controller.listener.names=CONTROLLER",
		"log.dirs=" + b.Data,
		"offsets.topic.replication.factor=1",
		"offsets.topic.num.partitions=4",
		"transaction.state.log.replication.factor=1",
		"transaction.state.log.num.partitions=4",
		"transaction.state.log.min.isr=1",
		"share.coordinator.state.topic.replication.factor=1",
		"share.coordinator.state.topic.min.isr=1",
		"group.initial.rebalance.delay.ms=0",
	}, extra...)
	b.configure(t, strings.ReplaceAll(strings.Join(lines, "\n"), "(folder)", b.Dir))
	if kind == "kafka" {
		if quorum == dynamicQuorum {
			formatKafka(t, b, "--standalone")
		} else {
			formatKafka(t, b)
		}
	}
	b.start(t)
	return b
}

// start starts the process and waits until it serves clients.
func (b *broker) start(t *testing.T) {
	t.Helper()
	b.launch(t)
	b.awaitServing(t)
}

// awaitServing waits until the broker lists a broker in its metadata.
func (b *broker) awaitServing(t *testing.T) {
	t.Helper()
	b.AwaitListener(t, b.Addr)
	cl := newClient(t, b.Addr)
	defer cl.Close()
	b.Await(t, "the broker in the metadata", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, cl)
		if err == nil && len(resp.Brokers) == 0 {
			err = errors.New("no broker in the metadata yet")
		}
		return err
	})
}

// launch starts the process without waiting for it to be ready.
func (b *broker) launch(t *testing.T) {
	t.Helper()
	if b.kind == "kafka" {
		b.launchWith(
			t, java(t), "-Xms256m", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
			"-cp", jars(t, "kafka_2.13", serverVersion),
			"-Dlog4j2.configurationFile="+repoFile(t, "java/log4j2.xml"), "kafka.Kafka", b.Properties,
		)
		return
	}
	exe := b.exe
	if exe == "" {
		exe = testbed.CoreOttla(t)
	}
	b.http = testbed.FreeAddr(t)
	serve := []string{exe, "serve", b.Properties, "--set", "ottla.http.listener=" + b.http}
	b.launchWith(t, slices.Concat(b.in, serve)...)
}

// launchWith is launch with another command line.
func (b *broker) launchWith(t *testing.T, command ...string) {
	t.Helper()
	b.Command = command
	testbed.StartNodes(t, b.Node)
}

// stop shuts the broker down cleanly.
func (b *broker) stop(t *testing.T) {
	t.Helper()
	testbed.Stop(t, b.Process)
}

// metric reads a metric of an Ottla broker.
func (b *broker) metric(t *testing.T, name string) float64 {
	t.Helper()
	resp, err := http.Get("http://" + b.http + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(body)) {
		if text, ok := strings.CutPrefix(line, name+" "); ok {
			var n float64
			if _, err := fmt.Sscan(text, &n); err != nil {
				t.Fatal(err)
			}
			return n
		}
	}
	return 0
}

// killWhenIdle kills the broker once its segments have all records. Until then, Ottla has the newest records only in
// its journal, which Apache Kafka cannot replay.
func (b *broker) killWhenIdle(t *testing.T) {
	t.Helper()
	wait.Until(t, "all tails are written", func() bool { return b.kind != "ottla" || b.metric(t, tailBytes) == 0 })
	b.Kill()
}

const tailBytes = "ottla_log_tail_bytes"

// newClient returns a franz-go client with the options common to all tests and the credentials for
// addr.
func newClient(t *testing.T, addr string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(slices.Concat([]kgo.Opt{
		kgo.SeedBrokers(addr),
		kgo.MetadataMinAge(50 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }),
		kgo.UnknownTopicRetries(1000), // other brokers may learn of a new topic later than the one that created it
	}, run.authFor(addr).franz, opts)...)
	if err != nil {
		t.Fatal(err)
	}
	return cl
}

// createTopic creates a topic and waits until every partition has a leader.
// Settings are name=value.
func (b *broker) createTopic(t *testing.T, name string, partitions int32, settings ...string) {
	t.Helper()
	cl := newClient(t, b.Addr)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = 30000
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic = name
	topic.NumPartitions = partitions
	topic.ReplicationFactor = 1
	for _, s := range settings {
		c := kmsg.NewCreateTopicsRequestTopicConfig()
		value := ""
		c.Name, value, _ = strings.Cut(s, "=")
		c.Value = &value
		topic.Configs = append(topic.Configs, c)
	}
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		t.Fatal(err)
	}
	if err := kerrOf(resp.Topics[0].ErrorCode); err != nil {
		t.Fatalf("create %s: %v", name, err)
	}
	// A partition appears in the metadata shortly before its leader serves it.
	wait.For(t, "the partitions' leaders", func() error {
		ends, err := listEnds(ctx, cl, name)
		if err == nil && len(ends) != int(partitions) {
			err = fmt.Errorf("%s has %d partitions, want %d", name, len(ends), partitions)
		}
		return err
	})
}
