package checkpoint_test

import (
	"cmp"
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/standby/checkpoint"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// A rig is a cluster in a synctest bubble. It serves as a source or as a standby.
type rig struct {
	*memcluster.Cluster
	t      *testing.T
	client *kgo.Client
	admin  *kadm.Client
}

func inCluster(t *testing.T, nodes int, props memcluster.Props, test func(*testing.T, *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.New(t, nodes, props)
		c.Defaults["offsets.topic.num.partitions"] = "3"
		c.Defaults["transaction.state.log.num.partitions"] = "3"
		c.Defaults["share.coordinator.state.topic.num.partitions"] = "1"
		c.Defaults["default.replication.factor"] = strconv.Itoa(nodes)
		c.Defaults["offsets.topic.replication.factor"] = strconv.Itoa(nodes)
		c.Defaults["transaction.state.log.replication.factor"] = strconv.Itoa(nodes)
		c.Start(c.Nodes...)
		client := c.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
		test(t, &rig{Cluster: c, t: t, client: client, admin: kadm.NewClient(client)})
	})
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) topic(name string, partitions int32, configs memcluster.Props) checkpoint.Topic {
	r.t.Helper()
	r.CreateTopic(name, partitions, configs)
	resp, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &name}}}).
		RequestWith(r.Context(), r.client)
	r.must(err)
	return checkpoint.Topic{Name: name, ID: resp.Topics[0].TopicID, Partitions: partitions}
}

func partition(t checkpoint.Topic, index int32) model.TopicIDPartition {
	return model.TopicIDPartition{ID: t.ID, Partition: index}
}

func (r *rig) produce(cl *kgo.Client, t checkpoint.Topic, index int32, n int) {
	r.t.Helper()
	for range n {
		r.must(cl.ProduceSync(r.Context(), &kgo.Record{Topic: t.Name, Partition: index, Value: []byte("v")}).FirstErr())
	}
}

func (r *rig) commit(group string, t checkpoint.Topic, index int32, offset int64, metadata string) {
	r.t.Helper()
	offsets := kadm.Offsets{}
	offsets.Add(kadm.Offset{Topic: t.Name, Partition: index, At: offset, LeaderEpoch: 0, Metadata: metadata})
	wait.For(r.t, "a commit", func() error { return r.admin.CommitAllOffsets(r.Context(), group, offsets) })
}

func (r *rig) setShareOffset(group string, t checkpoint.Topic, offset int64) {
	r.t.Helper()
	req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
		Topic: t.Name, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: offset}},
	}}}
	wait.For(r.t, "a start offset", func() error {
		resp, err := req.RequestWith(r.Context(), r.client)
		if err != nil || resp.ErrorCode != 0 {
			return cmp.Or(err, fmt.Errorf("the response is %+v", resp))
		}
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	})
}

// begin returns a producer with an open transaction.
func (r *rig) begin(id string) *kgo.Client {
	r.t.Helper()
	producer := r.Client(kgo.TransactionalID(id), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	r.must(producer.BeginTransaction())
	return producer
}

// commitIn adds an offset of the first partition to a transaction that has a record.
func (r *rig) commitIn(producer *kgo.Client, id, group string, t checkpoint.Topic, offset int64) {
	r.t.Helper()
	producerID, epoch, err := producer.ProducerID(r.Context())
	r.must(err)
	add := &kmsg.AddOffsetsToTxnRequest{TransactionalID: id, ProducerID: producerID, ProducerEpoch: epoch, Group: group}
	_, err = add.RequestWith(r.Context(), producer)
	r.must(err)
	req := &kmsg.TxnOffsetCommitRequest{
		TransactionalID: id, ProducerID: producerID, ProducerEpoch: epoch, Group: group, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{
			Topic: t.Name, TopicID: t.ID,
			Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}},
		}},
	}
	resp, err := req.RequestWith(r.Context(), producer)
	r.must(err)
	r.must(kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode))
}

// join returns a member of a group, once the group has it.
func (r *rig) join(group string, t checkpoint.Topic) *kgo.Client {
	r.t.Helper()
	member := r.Client(kgo.ConsumerGroup(group), kgo.ConsumeTopics(t.Name), kgo.DisableAutoCommit())
	wait.Until(r.t, "the member has joined", func() bool {
		_, generation := member.GroupMetadata()
		return generation > 0
	})
	return member
}

func (r *rig) reader(opts ...kgo.Opt) *checkpoint.Reader {
	reader := checkpoint.NewReader(r.Client(opts...), batch.NewCodecs())
	r.t.Cleanup(reader.Close)
	return reader
}

func (r *rig) store() *checkpoint.Store {
	r.t.Helper()
	s, err := checkpoint.OpenStore(r.Context(), r.client.Opts(), nil)
	r.must(err)
	r.t.Cleanup(s.Close)
	return s
}

func allGroups(string) bool { return true }

func topics(all ...checkpoint.Topic) []checkpoint.Topic { return all }
