package console_test

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/testbed"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// unless returns an error that shows what was seen, unless ok is true.
func unless(ok bool, seen any) error {
	if ok {
		return nil
	}
	return fmt.Errorf("seen: %v", seen)
}

func newClient(t *testing.T, broker string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(broker))...)
	check(t, err)
	t.Cleanup(client.Close)
	return client
}

// cluster is a running cluster. Its first node has the console, Connect and the registry.
type cluster struct {
	t                 *testing.T
	broker, console   string
	connect, registry testbed.REST
	files             string // a directory for connectors
	client            *kgo.Client
	adm               *kadm.Client
}

func newCluster(t *testing.T) *cluster {
	return &cluster{
		t: t, broker: testbed.FreeAddr(t), console: "http://" + testbed.FreeAddr(t), files: t.TempDir(),
		connect: testbed.REST{TB: t, URL: "http://" + testbed.FreeAddr(t)}, registry: testbed.REST{TB: t, URL: "http://" + testbed.FreeAddr(t)},
	}
}

func hostPort(url string) string { return url[strings.LastIndexByte(url, '/')+1:] }

// services returns the properties of the first node.
func (c *cluster) services() []string {
	return []string{
		"ottla.http.listener=" + hostPort(c.console),
		"ottla.connect.enable=true", "ottla.connect.listener=" + hostPort(c.connect.URL), "ottla.connect.allowed.paths=" + c.files,
		"ottla.registry.enable=true", "ottla.registry.listener=" + hostPort(c.registry.URL),
	}
}

// serve starts a node that is both broker and controller.
func (c *cluster) serve(exe string, properties ...string) *testbed.Process {
	props := map[string]string{}
	for _, p := range slices.Concat([]string{
		"process.roles=broker,controller", "controller.listener.names=CONTROLLER", "log.dirs=" + c.t.TempDir() + "," + c.t.TempDir(),
		"offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3", "group.initial.rebalance.delay.ms=0",
		"log.flush.interval.messages=9223372036854775807", "broker.session.timeout.ms=600000",
	}, properties) {
		name, value, _ := strings.Cut(p, "=")
		props[name] = value
	}
	return testbed.Start(c.t, exec.Command(exe, "serve", testbed.WriteProperties(c.t, props)))
}

// startOpenCluster starts three nodes without authentication, and fills them with data.
func startOpenCluster(t *testing.T, exe string) *cluster {
	c := newCluster(t)
	controllers := []any{testbed.FreeAddr(t), testbed.FreeAddr(t), testbed.FreeAddr(t)}
	var first *testbed.Process
	for i, broker := range []string{c.broker, testbed.FreeAddr(t), testbed.FreeAddr(t)} {
		props := []string{
			fmt.Sprintf("node.id=%d", i+1), fmt.Sprintf("controller.quorum.voters=1@%s,2@%s,3@%s", controllers...),
			fmt.Sprintf("listeners=PLAINTEXT://%s,CONTROLLER://%s", broker, controllers[i]),
			"transaction.partition.verification.enable=false", // so that a transaction can hang
			"transaction.max.timeout.ms=3600000",
		}
		if i == 0 {
			first = c.serve(exe, append(props, c.services()...)...)
		} else {
			c.serve(exe, append(props, "broker.rack="+[]string{1: "zone-b", 2: markup}[i])...)
		}
	}
	c.client = newClient(t, c.broker, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	c.adm = kadm.NewClient(c.client)
	first.Await(t, "all brokers have joined", func() error {
		m, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), c.client)
		return unless(err == nil && len(m.Brokers) == 3, err)
	})
	c.addTopics()
	c.addGroups()
	c.addTransactions()
	c.awaitServices(first)
	c.addSchemas()
	c.addConnectors()
	return c
}

func (c *cluster) awaitServices(node *testbed.Process) {
	node.Await(c.t, "the registry is ready", func() error { return c.registry.Try("GET", "/subjects", nil, nil) })
	node.Await(c.t, "the worker is ready", func() error { return c.connect.Try("GET", "/health", nil, nil) })
}
