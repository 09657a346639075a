package undelete_test

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

// txnCase is the fate of a transaction that is open when its topic is deleted.
type txnCase struct {
	commit bool
	late   bool   // it ends after the undeletion
	as     string // the topic's new name, which makes room for another topic with the old one
}

func TestOpenTransactionsEndAsElsewhere(t *testing.T) {
	for _, commit := range []bool{true, false} {
		for _, late := range []bool{true, false} {
			for _, as := range []string{"", "old"} {
				x := txnCase{commit: commit, late: late, as: as}
				t.Run(fmt.Sprintf("%+v", x), func(t *testing.T) { run(t, 1, nil, x.run) })
			}
		}
	}
	t.Run("replicated", func(t *testing.T) { run(t, 3, nil, txnCase{commit: true}.run) })
}

func (x txnCase) run(t *testing.T, c cluster) {
	c.CreateTopic(orders, 1, nil)
	c.CreateTopic("audit", 1, nil)
	c.commit("billing", orders, 1)
	producer := c.Client(kgo.TransactionalID("tx"), kgo.TransactionTimeout(5*time.Minute))
	if err := producer.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	for _, topic := range []string{orders, "audit"} {
		if err := producer.ProduceSync(c.Context(), &kgo.Record{Topic: topic, Value: []byte("txn")}).
			FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	c.commitInTxn(producer, "billing", 2)
	end := func() {
		if err := clienttest.End(c.Context(), producer, kgo.TransactionEndTry(x.commit)); err != nil {
			t.Fatal(err)
		}
		wait.Until(c.T, "the end of the transaction", func() bool {
			described, err := c.admin.DescribeTransactions(c.Context(), "tx")
			return err == nil && slices.Contains([]string{"CompleteCommit", "CompleteAbort"}, described["tx"].State)
		})
	}

	c.remove(orders)
	if x.as != "" {
		c.CreateTopic(orders, 1, nil)
	}
	if !x.late {
		end()
		c.powerFailure()
	}
	c.undelete(trash.UndeleteRequest{Name: orders, As: x.as})
	name := cmp.Or(x.as, orders)
	if x.late {
		if p := c.stableOffset("billing", name); p.ErrorCode != kerr.UnstableOffsetCommit.Code {
			t.Fatalf("while the transaction is open, the stable offset is %+v", p)
		}
		end()
	}

	after := &kgo.Record{Topic: name, Value: []byte("after")}
	if err := c.Client().ProduceSync(c.Context(), after).FirstErr(); err != nil {
		t.Fatal(err)
	}
	want := []string{"after"}
	wantOffset := int64(1)
	if x.commit {
		want = []string{"txn", "after"}
		wantOffset = 2
	}
	var got []string
	for _, r := range c.Consume(name, 0, 0, len(want)) {
		got = append(got, string(r.Value))
	}
	if !slices.Equal(got, want) {
		t.Fatalf("read %q, want %q", got, want)
	}
	if end := c.Offset(name, 0, tiertest.Latest); end != 3 {
		t.Fatalf("the log ends at %d, want two records and one marker", end)
	}
	var stable kmsg.OffsetFetchResponseGroupTopicPartition
	wait.Until(c.T, "a stable offset", func() bool {
		stable = c.stableOffset("billing", name)
		return stable.ErrorCode == 0
	})
	if stable.Offset != wantOffset {
		t.Fatalf("the group has offset %d, want %d", stable.Offset, wantOffset)
	}
}

// commitInTxn adds an offset in partition 0 of orders to the producer's open transaction.
func (c cluster) commitInTxn(producer *kgo.Client, group string, offset int64) {
	c.T.Helper()
	id, epoch, err := producer.ProducerID(c.Context())
	if err != nil {
		c.T.Fatal(err)
	}
	topic, _ := c.Running().Image().Topic(orders)
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID = "tx"
	req.Group = group
	req.ProducerID = id
	req.ProducerEpoch = epoch
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{
		Topic:      orders,
		TopicID:    topic.ID,
		Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}},
	}}
	resp, err := req.RequestWith(c.Context(), producer)
	if err != nil || resp.Topics[0].Partitions[0].ErrorCode != 0 {
		c.T.Fatalf("committing an offset in the transaction: %+v, %v", resp, err)
	}
}

// stableOffset fetches a group's offset in partition 0 of a topic as a consumer does.
func (c cluster) stableOffset(group, name string) (p kmsg.OffsetFetchResponseGroupTopicPartition) {
	c.T.Helper()
	wait.Until(c.T, "the coordinator", func() bool {
		topic, ok := c.Running().Image().Topic(name)
		if !ok {
			return false
		}
		asked := kmsg.NewOffsetFetchRequestGroup()
		asked.Group = group
		asked.Topics = []kmsg.OffsetFetchRequestGroupTopic{{Topic: name, TopicID: topic.ID, Partitions: []int32{0}}}
		req := kmsg.NewPtrOffsetFetchRequest()
		req.RequireStable = true
		req.Groups = append(req.Groups, asked)
		resp, err := req.RequestWith(c.Context(), c.client)
		if err != nil || resp.Groups[0].ErrorCode != 0 {
			return false
		}
		p = resp.Groups[0].Topics[0].Partitions[0]
		return true
	})
	return p
}
