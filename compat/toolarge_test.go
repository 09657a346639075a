package compat_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// One client request can produce records that exceed the batch size limit of a coordinator's topic:
// a small request with a long group ID is enough. Ottla returns the same error as Apache Kafka, and
// also stores nothing. (Ottla allows the assignment of a whole group to be larger, up to a segment,
// to support groups of ten thousand members.)
func TestWhatIsTooLargeForACoordinator(t *testing.T) {
	fullOnly(t)
	requireSameOutput(t, tooLarge)
}

func tooLarge(t *testing.T, kind string) string {
	b := newBrokerOf(t, kind)
	b.createTopic(t, "t", 1)
	c := newCoordinatorProbe(t, b)
	defer c.cl.Close()
	group := strings.Repeat("g", 2000)
	few := commitOf(group, "t", 1)
	wait.For(t, "the group coordinator", func() error { return kerrOf(c.code(few)) })
	offset := func() string {
		fetch := kmsg.NewPtrOffsetFetchRequest()
		g := kmsg.NewOffsetFetchRequestGroup()
		ft := kmsg.NewOffsetFetchRequestGroupTopic()
		ft.Topic = "t"
		ft.Partitions = []int32{0}
		g.Group = group
		g.MemberEpoch = -1
		g.Topics = append(g.Topics, ft)
		fetch.Groups = append(fetch.Groups, g)
		return fmt.Sprintf("the offset is %d\n",
			c.ask(fetch).(*kmsg.OffsetFetchResponse).Groups[0].Topics[0].Partitions[0].Offset)
	}

	for _, n := range []int{400, 1000} { // the offsets fill half a batch, then more than one batch
		many := commitOf(group, "t", int64(n))
		many.Topics[0].Partitions = slices.Repeat(many.Topics[0].Partitions, n)
		c.note(fmt.Sprintf("OffsetCommit, %d times", n),
			c.ask(many).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[n-1].ErrorCode)
		c.told.WriteString(offset())
	}
	del := kmsg.NewPtrOffsetDeleteRequest()
	dt := kmsg.NewOffsetDeleteRequestTopic()
	dt.Topic = "t"
	dt.Partitions = slices.Repeat([]kmsg.OffsetDeleteRequestTopicPartition{{}}, 1000)
	del.Group = group
	del.Topics = append(del.Topics, dt)
	deleted := c.ask(del).(*kmsg.OffsetDeleteResponse)
	c.note("OffsetDelete, 1000 times", deleted.ErrorCode)
	c.told.WriteString(fmt.Sprintf("%d topics answered\n", len(deleted.Topics)) + offset())

	producer := c.producer("tx")
	c.note("AddOffsetsToTxn", c.code(offsetsTo(producer, "tx", group)))
	for _, n := range []int{400, 1000} {
		txn := kmsg.NewPtrTxnOffsetCommitRequest()
		txn.TransactionalID = "tx"
		txn.Group = group
		txn.ProducerID = producer.ProducerID
		txn.ProducerEpoch = producer.ProducerEpoch
		txn.Generation = -1
		tt := kmsg.NewTxnOffsetCommitRequestTopic()
		tp := kmsg.NewTxnOffsetCommitRequestTopicPartition()
		tt.Topic = "t"
		tp.Offset = int64(3000 + n)
		tt.Partitions = slices.Repeat([]kmsg.TxnOffsetCommitRequestTopicPartition{tp}, n)
		txn.Topics = append(txn.Topics, tt)
		c.note(fmt.Sprintf("TxnOffsetCommit, %d times", n),
			c.ask(txn).(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[n-1].ErrorCode)
	}
	end := kmsg.NewPtrEndTxnRequest()
	end.TransactionalID = "tx"
	end.ProducerID = producer.ProducerID
	end.ProducerEpoch = producer.ProducerEpoch
	end.Commit = true
	c.note("EndTxn", c.code(end))

	wide := joinOf("wide", "m", "t")
	for i := range 5 { // names have at most 249 characters, so many are needed to fill the request
		for j := range 900 {
			wide.SubscribedTopicNames = append(wide.SubscribedTopicNames, fmt.Sprintf("%s-%d-%d",
				strings.Repeat("n", 230), i, j))
		}
	}
	c.note("ConsumerGroupHeartbeat with 4500 topics", c.code(wide))
	b.Kill()
	return c.told.String()
}
