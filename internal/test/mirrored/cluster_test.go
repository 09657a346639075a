package mirrored

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	topic = "t"
	// afterGap is where a failover continues.
	afterGap = 2 * gap.MinSize
)

var first = model.TopicIDPartition{ID: model.UUID{0xaa}}

// cluster has the standby "dr". Its only controller is no broker, so that any brokers can be stopped.
type cluster struct {
	*tiertest.Cluster

	brokers []*memcluster.Node
}

// run runs a test in fake time.
func run(t *testing.T, brokers int, test func(*testing.T, cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := cluster{Cluster: tiertest.New(t, 0, tiertest.Props{"log.cleaner.backoff.ms": "500"})}
		for i := range brokers {
			c.brokers = append(c.brokers, c.Add(int32(i+1), memcluster.Broker))
		}
		c.Add(9, memcluster.Controller)
		c.Props["controller.quorum.voters"] = c.Voters()
		for key := range c.Defaults {
			if strings.HasSuffix(key, ".replication.factor") {
				c.Defaults[key] = fmt.Sprint(brokers)
			}
		}
		c.Start(c.Nodes...)
		c.change(mirror.Change{Define: &mirror.Standby{Name: "dr", SourceID: "source"}})
		test(t, c)
	})
}

// withMirror is like run, with the mirror topic, which has one partition.
func withMirror(t *testing.T, brokers int, configs tiertest.Props, test func(*testing.T, cluster)) {
	t.Helper()
	run(t, brokers, func(t *testing.T, c cluster) {
		c.createMirror(1, configs)
		test(t, c)
	})
}

func (c cluster) createMirror(partitions int32, configs tiertest.Props) {
	c.T.Helper()
	all := tiertest.Props{"min.insync.replicas": "1", "internal.segment.bytes": "16384"}
	maps.Copy(all, configs)
	c.change(mirror.Change{Create: []mirror.NewTopic{
		{Name: topic, SourceID: first.ID, Partitions: partitions, Configs: all},
	}})
}

// change returns when a running broker has applied the change.
func (c cluster) change(change mirror.Change) {
	c.T.Helper()
	change.Standby = "dr"
	n := c.Running()
	if err := errors.Join(n.Broker().ChangeMirror(c.Context(), change), n.CatchUp(c.Context())); err != nil {
		c.T.Fatal(err)
	}
}

func (c cluster) rewind(to model.Offset, restart bool) {
	c.T.Helper()
	anyEpoch := mirror.PartitionEpoch{TopicIDPartition: first, LeaderEpoch: model.NoEpoch}
	c.change(mirror.Change{Rewinds: []mirror.PartitionRewind{{PartitionEpoch: anyEpoch, Offset: to, Restart: restart}}})
}

func (c cluster) promote(handovers ...mirror.Handover) {
	c.T.Helper()
	topics := []mirror.PromotedTopic{{ID: first.ID, Partitions: handovers}}
	c.change(mirror.Change{Promote: &mirror.Promotion{Topics: topics, Failover: true}})
}

func (c cluster) hasOrder() bool { return mirror.OfPartition(c.Running().Image(), first).Rewind != nil }

func (c cluster) awaitObeyed() {
	c.T.Helper()
	wait.Until(c.T, "the removal of the order", func() bool { return !c.hasOrder() })
}

// replica returns a broker's replica of the first partition, or nil.
func replica(n *memcluster.Node) *broker.Partition {
	if n.Node == nil || n.Broker().Topic(topic) == nil {
		return nil
	}
	return n.Broker().Topic(topic).Partition(0)
}

// leader waits for a broker that leads the first partition in its latest epoch.
func (c cluster) leader() (leader *memcluster.Node) {
	c.T.Helper()
	wait.Until(c.T, "a leader that is ready", func() bool {
		leader = c.Leader(topic, 0)
		return leader.CatchUp(c.Context()) == nil && replica(leader) != nil && replica(leader).Role().Leading
	})
	return leader
}

func (c cluster) followers() []*memcluster.Node {
	leader := c.leader()
	return slices.DeleteFunc(slices.Clone(c.brokers), func(n *memcluster.Node) bool { return n == leader })
}

// awaitISR waits until all running brokers are in sync.
func (c cluster) awaitISR() {
	c.T.Helper()
	wait.Until(c.T, "the ISR", func() bool {
		leader := c.leader()
		isr := leader.ISR(topic, 0)
		return !slices.ContainsFunc(c.brokers, func(n *memcluster.Node) bool {
			if n.Node == nil {
				return slices.Contains(isr, model.NodeID(n.ID))
			}
			return !slices.Contains(isr, model.NodeID(n.ID)) || replica(n).High() != replica(leader).Log().EndOffset()
		})
	})
}

// onEachLeader runs a check with each broker as the leader, by stopping them in turn. The last one keeps running.
func (c cluster) onEachLeader(check func()) {
	c.T.Helper()
	for left := len(c.brokers); left > 0; left-- {
		c.awaitISR()
		check()
		if left > 1 {
			c.Stop(c.leader())
		}
	}
}

// store appends batches to a leader's log at their own offsets.
func (c cluster) store(p *broker.Partition, batches ...batch.Batch) {
	c.T.Helper()
	for _, b := range batches {
		written := make(chan error, 1)
		p.Log().Append(&storage.Append{
			Batch:       b,
			Epoch:       p.Role().Epoch,
			SkipOffsets: true,
			Done:        func(a *storage.Append) { written <- a.Err },
		})
		if err := <-written; err != nil {
			c.T.Fatal(err)
		}
	}
}

// copy appends batches as a standby would, and waits for their replication.
func (c cluster) copy(batches ...batch.Batch) {
	c.T.Helper()
	c.store(replica(c.leader()), batches...)
	c.awaitISR()
}

// copyLeap copies the placeholders of a gap from the log's end to afterGap.
func (c cluster) copyLeap(end model.Offset) {
	c.T.Helper()
	for placeholder := range slices.Chunk(storage.AppendPlaceholders(nil, end, afterGap, 0), batch.HeaderSize) {
		c.copy(placeholder)
	}
}

func build(options batch.BuilderOptions, key, value string) batch.Batch {
	builder := batch.NewCodecs().NewBuilder(options)
	builder.Add(time.Now().UnixMilli(), []byte(key), []byte(value))
	b, err := builder.Build()
	if err != nil {
		panic(err)
	}
	return b
}

// numbered returns batches with the values of tiertest.Value. Their keys repeat after ten.
func numbered(from, end int) (batches []batch.Batch) {
	for number := from; number < end; number++ {
		batches = append(batches, build(batch.Plain(0, 0), fmt.Sprint(number%10), tiertest.Value(number)))
	}
	return batches
}

// inTxn returns the first batch of a transaction of the source.
func inTxn(producer int64, value string) batch.Batch { return inTxnOfEpoch(producer, 0, value) }

func inTxnOfEpoch(producer int64, epoch int16, value string) batch.Batch {
	options := batch.Plain(0, 0)
	options.Producer = model.Producer{ID: mirror.CopiedProducerID(producer), Epoch: epoch}
	options.Sequence = 0
	options.Transactional = true
	return build(options, "", value)
}

// endTxn returns the marker of a transaction of inTxn.
func endTxn(producer int64, commit bool) batch.Batch {
	return batch.EndTxnMarker(model.Producer{ID: mirror.CopiedProducerID(producer)}, commit, 0, time.Now().UnixMilli())
}

// expect checks the committed records from an offset on. Each is given as OFFSET=VALUE.
func (c cluster) expect(from int64, want ...string) {
	c.T.Helper()
	var got []string
	for _, r := range c.Consume(topic, 0, from, len(want)) {
		got = append(got, fmt.Sprintf("%d=%s", r.Offset, strings.TrimRight(string(r.Value), ".")))
	}
	if !slices.Equal(got, want) {
		c.T.Fatalf("from offset %d: got %v, want %v", from, got, want)
	}
}

func at(offset int64, value any) string { return fmt.Sprintf("%d=%v", offset, value) }

func (c cluster) expectEnd(want int64) {
	c.T.Helper()
	if got := c.Offset(topic, 0, tiertest.Latest); got != want {
		c.T.Fatalf("the log ends at %d, want %d", got, want)
	}
}

func (c cluster) send(client *kgo.Client, value string) error {
	return client.ProduceSync(c.Context(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr()
}

// beginTxn returns a producer whose open transaction has one record.
func (c cluster) beginTxn(value string) *kgo.Client {
	c.T.Helper()
	client := c.Client(kgo.TransactionalID(value), kgo.TransactionTimeout(10*time.Minute))
	if err := errors.Join(client.BeginTransaction(), c.send(client, value)); err != nil {
		c.T.Fatal(err)
	}
	return client
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
