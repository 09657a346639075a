package mirror

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

type cluster struct {
	*kadm.Client
	t      *testing.T
	addr   string
	client *kgo.Client
	stop   func()
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func newCluster(t *testing.T) *cluster {
	node := ottlatest.NewCluster(t,
		ottlatest.Property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
		ottlatest.Property("allow.everyone.if.no.acl.found", "true"))
	c := &cluster{t: t, addr: node.Bootstrap()[0], stop: node.Close}
	c.client = c.open()
	c.Client = kadm.NewClient(c.client)
	return c
}

func (c *cluster) open(opts ...kgo.Opt) *kgo.Client {
	cl := must(kgo.NewClient(append(
		opts,
		kgo.SeedBrokers(c.addr),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(10*time.Millisecond),
	)...))(c.t)
	c.t.Cleanup(cl.Close)
	return cl
}

func (c *cluster) create(topic string, partitions int32, configs map[string]*string) {
	must(c.CreateTopic(c.t.Context(), partitions, 1, configs, topic))(c.t)
}

func (c *cluster) produce(records ...*kgo.Record) {
	c.t.Helper()
	must(0, c.open().ProduceSync(c.t.Context(), records...).FirstErr())(c.t)
}

// numbered returns records whose values are prefix followed by the numbers in [from, to).
func numbered(topic string, partition int32, prefix string, from, to int) (records []*kgo.Record) {
	for i := from; i < to; i++ {
		records = append(records, &kgo.Record{Topic: topic, Partition: partition, Value: fmt.Append(nil, prefix, i)})
	}
	return records
}

func values(records []*kgo.Record) (all []string) {
	for _, r := range records {
		all = append(all, string(r.Value))
	}
	return all
}

// expect checks that a topic of one partition starts with these records.
func (c *cluster) expect(topic string, want ...[]*kgo.Record) {
	c.t.Helper()
	all := values(slices.Concat(want...))
	if got := values(testbed.Consume(c.t, c.addr, topic, len(all))); !slices.Equal(got, all) {
		c.t.Fatalf("topic %s:\n got %v\nwant %v", topic, got, all)
	}
}

func (c *cluster) commit(group, topic string, offset int64) {
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: topic, At: offset, LeaderEpoch: -1, Metadata: "note"})
	must(0, c.CommitAllOffsets(c.t.Context(), group, offsets))(c.t)
}

// committed returns a group's offset in partition 0 with its metadata.
func (c *cluster) committed(group, topic string) string {
	offsets, _ := c.FetchOffsets(c.t.Context(), group)
	if o, ok := offsets.Lookup(topic, 0); ok {
		return fmt.Sprint(o.At, " ", o.Metadata)
	}
	return "none"
}

func (c *cluster) config(topic, name string) string {
	resources, _ := c.DescribeTopicConfigs(c.t.Context(), topic)
	for _, r := range resources {
		for _, config := range r.Configs {
			if config.Key == name {
				return config.MaybeValue()
			}
		}
	}
	return ""
}

// await waits until the result of get contains want.
func await(t *testing.T, want string, get func() string) {
	t.Helper()
	wait.For(t, want, func() error {
		if got := get(); !strings.Contains(got, want) {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})
}

// rig is a source cluster, and a target cluster with a worker.
type rig struct {
	*workertest.Worker
	a, b *cluster
}

func newRig(t *testing.T, workerProps ...string) *rig {
	t.Parallel()
	r := &rig{a: newCluster(t), b: newCluster(t)}
	r.Worker = workertest.Start(t, with(testbed.WorkerProperties(r.b.addr, "mirror"), workerProps...), Plugins())
	return r
}

func (r *rig) config(kind string, more ...string) map[string]string {
	props := map[string]string{
		"connector.class":                  "Mirror" + kind + "Connector",
		"source.cluster.alias":             "a",
		"source.cluster.bootstrap.servers": r.a.addr,
		"target.cluster.alias":             "b",
		"target.cluster.bootstrap.servers": r.b.addr,
	}
	return with(with(props, map[string][]string{
		"Source": {
			"replication.factor=1", "offset-syncs.topic.replication.factor=1", "consumer.fetch.max.wait.ms=50",
		},
		"Checkpoint": {
			"checkpoints.topic.replication.factor=1",
			"emit.checkpoints.interval.seconds=0",
			"refresh.groups.interval.seconds=0",
		},
		"Heartbeat": {"heartbeats.topic.replication.factor=1", "emit.heartbeats.interval.seconds=0"},
	}[kind]...), more...)
}

func (r *rig) awaitStatus(name, want string) {
	r.a.t.Helper()
	await(r.a.t, want, func() string { return fmt.Sprintf("%+v", r.Status(name)) })
}

// stop stops the worker once a connector has committed an offset that contains want.
func (r *rig) stop(name, want string) {
	r.a.t.Helper()
	await(r.a.t, want, func() string {
		var offsets any
		r.Do("GET", "/connectors/"+name+"/offsets", nil, &offsets)
		return fmt.Sprint(offsets)
	})
	r.Worker.Stop()
}
