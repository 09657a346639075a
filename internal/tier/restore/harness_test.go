package restore_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/tier/restore"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got the error %v, want one with %q", err, text)
	}
}

func backUp(c *tiertest.Cluster) {
	c.T.Helper()
	_, err := backupop.Run(c.Context(), c.Client(), nil)
	check(c.T, err)
}

// replace destroys a cluster, and returns one of n empty nodes with the same store.
func replace(old *tiertest.Cluster, n int, props tiertest.Props) *tiertest.Cluster {
	for _, node := range old.Nodes {
		if node.Node != nil {
			node.Kill()
		}
	}
	c := tiertest.New(old.T, n, props)
	c.Store = old.Store
	return c
}

func request(c *tiertest.Cluster, n *memcluster.Node) *restore.Request {
	settings, _, err := config.Load(n.Properties())
	check(c.T, err)
	return &restore.Request{Store: c.Store, FS: n.Disk, Settings: settings, SameStore: true}
}

// prepare restores a node, and then cuts its power. options may change the request.
func prepare(c *tiertest.Cluster, n *memcluster.Node, options ...func(*restore.Request)) (*restore.Plan, error) {
	req := request(c, n)
	for _, change := range options {
		change(req)
	}
	plan, err := restore.Claim(c.Context(), req)
	if err == nil {
		_, err = plan.Execute(c.Context(), nil)
	}
	n.Disk = n.Disk.CrashClone(nil)
	return plan, err
}

// revive restores and starts all nodes.
func revive(c *tiertest.Cluster, options ...func(*restore.Request)) {
	c.T.Helper()
	for _, n := range c.Nodes {
		_, err := prepare(c, n, options...)
		check(c.T, err)
	}
	c.Start(c.Nodes...)
}

// committed returns what a read_committed consumer gets from partition 0 of a topic.
func committed(c *tiertest.Cluster, topic string) (lines []string) {
	c.T.Helper()
	client := c.Client(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer client.Close()
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		fetches := client.PollFetches(ctx)
		cancel()
		if fetches.NumRecords() == 0 {
			return lines
		}
		for r := range fetches.RecordsAll() {
			lines = append(lines, fmt.Sprintf("%d %s=%.8s", r.Offset, r.Key, r.Value))
		}
	}
}

func expect(c *tiertest.Cluster, topic string, want ...string) {
	c.T.Helper()
	if got := committed(c, topic); !slices.Equal(got, want) {
		c.T.Fatalf("%s has %q, want %q", topic, got, want)
	}
}

// begin starts a transaction that writes a value to each of the topics.
func begin(c *tiertest.Cluster, id, value string, topics ...string) *kgo.Client {
	c.T.Helper()
	client := c.Client(kgo.TransactionalID(id), kgo.TransactionTimeout(15*time.Minute))
	check(c.T, client.BeginTransaction())
	for _, topic := range topics {
		check(c.T, client.ProduceSync(c.Context(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
	}
	return client
}

func commitOffset(c *tiertest.Cluster, group, topic string, offset int64) {
	c.T.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	check(c.T, c.Admin().CommitAllOffsets(c.Context(), group, offsets))
}

// groupOffset returns the stable committed offset of partition 0, or -1.
func groupOffset(c *tiertest.Cluster, group, topic string) int64 {
	c.T.Helper()
	offsets, err := c.Admin().FetchOffsets(kadm.RequireStable(c.Context()), group)
	check(c.T, err)
	offset, ok := offsets.Lookup(topic, 0)
	if !ok {
		return -1
	}
	check(c.T, offset.Err)
	return offset.At
}
