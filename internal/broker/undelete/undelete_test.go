package undelete_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/test/grouptest"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

const orders = "orders"

func TestUndeleteBringsEverythingBack(t *testing.T) {
	events := map[string]func(cluster){
		"at once":       func(cluster) {},
		"power failure": cluster.powerFailure,
		"restart": func(c cluster) {
			c.Stop(c.Nodes...)
			c.Start(c.Nodes...)
		},
		"rolling kills": func(c cluster) { // each controller is replaced once
			for _, n := range c.Nodes {
				n.Kill()
				c.Start(n)
			}
		},
	}
	for name, event := range events {
		for _, nodes := range []int{1, 3} {
			t.Run(fmt.Sprint(name, "/", nodes), func(t *testing.T) {
				run(t, nodes, nil, func(t *testing.T, c cluster) { bringsEverythingBack(t, c, event) })
			})
		}
	}
}

func bringsEverythingBack(t *testing.T, c cluster, event func(cluster)) {
	c.CreateTopic(orders, 3, tiertest.Props{"retention.ms": "123456789", "internal.segment.bytes": "16384"})
	c.Produce(orders, 0, 0, 50)
	c.Produce(orders, 1, 0, 5) // partition 2 stays empty
	cut := kadm.Offsets{}
	cut.AddOffset(orders, 0, 20, -1)
	if _, err := c.admin.DeleteRecords(c.Context(), cut); err != nil {
		t.Fatal(err)
	}
	c.commit("billing", orders, 33)
	before, _ := c.Running().Image().Topic(orders)

	c.remove(orders)
	c.expectCommitted("billing", orders, -1)
	event(c)
	c.expectCommitted("billing", orders, -1)
	list := c.deleted()
	if len(list) != 1 || list[0].Problem != "" || list[0].Partitions != 3 || list[0].Bytes < 35_000 ||
		list[0].Deadline.Sub(list[0].Deleted) != time.Hour {
		t.Fatalf("deleted topics: %+v", list)
	}

	resp := c.undelete(trash.UndeleteRequest{Name: orders})
	if resp.ID != before.ID.String() || len(resp.Warnings) > 0 {
		t.Fatalf("undeleted %+v, want ID %s and no warnings", resp, before.ID)
	}
	c.expectCommitted("billing", orders, 33)
	check := func() {
		c.Expect(orders, 0, 20, 50)
		c.Expect(orders, 1, 0, 5)
		if start := c.Offset(orders, 0, tiertest.Earliest); start != 20 {
			t.Fatalf("the log starts at %d, want 20", start)
		}
		wait.For(t, "the configs", func() error { // a node that has just started may be behind the leader
			configs := c.Running().Image().Config(image.ConfigResource{Type: image.TopicConfig, Name: orders})
			if len(configs) != 2 || configs["retention.ms"] != "123456789" {
				return fmt.Errorf("configs: %v", configs)
			}
			return nil
		})
	}
	check()
	c.powerFailure()
	check()
	c.expectCommitted("billing", orders, 33)
	c.Produce(orders, 0, 50, 60)
	c.Produce(orders, 2, 0, 1)

	c.remove(orders) // and once more
	c.undelete(trash.UndeleteRequest{Name: orders})
	c.Expect(orders, 0, 20, 60)
	c.Expect(orders, 2, 0, 1)
	c.expectCommitted("billing", orders, 33)
}

func TestTheNameCanBeReusedAtOnce(t *testing.T) {
	run(t, 1, nil, func(t *testing.T, c cluster) {
		c.CreateTopic(orders, 1, nil)
		c.Produce(orders, 0, 0, 30)
		c.commit("billing", orders, 17)
		c.remove(orders)
		c.CreateTopic(orders, 1, nil)
		c.Produce(orders, 0, 0, 3)
		c.expectCommitted("billing", orders, -1)
		c.commit("billing", orders, 2)
		c.rejects(trash.UndeleteRequest{Name: orders}, "another topic is now named")
		c.rejects(trash.UndeleteRequest{Name: orders, As: "a/b"}, "invalid")
		c.rejects(trash.UndeleteRequest{Name: orders, As: "__transaction_state"}, "internal topic")

		c.tick()
		c.remove(orders)
		c.rejects(trash.UndeleteRequest{Name: orders}, "choose one with --id")
		c.rejects(trash.UndeleteRequest{Name: orders, ID: "x"}, "has the ID")
		c.undelete(trash.UndeleteRequest{Name: orders, ID: c.deleted()[0].ID, As: "old"})
		c.undelete(trash.UndeleteRequest{Name: orders})
		c.Expect("old", 0, 0, 30)
		c.expectCommitted("billing", "old", 17)
		c.expectCommitted("billing", orders, 2)
		if end := c.Offset(orders, 0, tiertest.Latest); end != 3 {
			t.Fatalf("the second topic ends at %d, want 3", end)
		}
	})
}

func TestThePeriodEnds(t *testing.T) {
	run(t, 1, tiertest.Props{"ottla.topic.undelete.ms": "60000"}, func(t *testing.T, c cluster) {
		for _, topic := range []string{"expired", "erased"} {
			c.CreateTopic(topic, 2, nil)
			c.Produce(topic, 0, 0, 5)
			c.remove(topic)
		}
		deleted := time.Now()
		req := trash.EraseRequest{Name: "erased"}
		if _, err := operation.Call[trash.ListResponse](c.Context(), c.client, trash.EraseOperation, req); err != nil {
			t.Fatal(err)
		}
		c.awaitErased("erased")
		if took := time.Since(deleted); took > time.Second {
			t.Fatalf("erasing took %v", took)
		}
		c.rejects(trash.UndeleteRequest{Name: "erased"}, "no deleted topic")

		c.powerFailure()
		c.awaitErased("expired")
		if took := time.Since(deleted); took < 59*time.Second || took > 65*time.Second {
			t.Fatalf("the topic expired after %v", took)
		}
		c.rejects(trash.UndeleteRequest{Name: "expired"}, "no deleted topic")
		for res := range c.Running().Image().Configs() {
			if _, ok := res.TopicID(pseudotopic.DeletedTopic); ok {
				t.Errorf("the metadata still has %v", res)
			}
		}
	})
}

func TestZeroTurnsUndeleteOff(t *testing.T) {
	run(t, 1, tiertest.Props{"ottla.topic.undelete.ms": "0"}, func(_ *testing.T, c cluster) {
		c.CreateTopic(orders, 1, tiertest.Props{"file.delete.delay.ms": "0"})
		c.remove(orders)
		c.rejects(trash.UndeleteRequest{Name: orders}, "no deleted topic")
		c.awaitErased(orders)
	})
}

func TestDeletedTopicsGiveWayToProducers(t *testing.T) {
	const (
		reserve = 1 << 20
		records = 2000 // about 2 MB
	)
	run(t, 1, tiertest.Props{"ottla.log.dir.reserve.bytes": fmt.Sprint(reserve)}, func(t *testing.T, c cluster) {
		for _, topic := range []string{"first", "second", "third"} {
			c.CreateTopic(topic, 1, nil)
			c.Produce(topic, 0, 0, records)
			c.remove(topic)
			c.tick()
		}
		c.CreateTopic(orders, 1, nil)
		n := c.Nodes[0]
		leave := func(bytes int64) { // above the reserve
			n.Disk.SetSpace(1 << 40)
			total, usable, _ := n.Disk.Space(memcluster.DataDir)
			n.Disk.SetSpace(total - usable + reserve + bytes)
		}

		leave(1000) // another program fills the disk
		wait.Until(c.T, "the erasure", func() bool { return len(c.dirs(n, "first")) == 0 })
		c.rejects(trash.UndeleteRequest{Name: "first"}, "erased to free disk space")
		if len(c.dirs(n, "second")) != 1 {
			t.Fatal("more was erased than necessary")
		}

		// A producer is faster than the periodic check, because no fake time passes. Without retries, a single
		// rejection fails the test. The restart makes the node measure the free space before the next write.
		c.Stop(n)
		leave(1 << 20)
		c.Start(n)
		producer := c.Client(kgo.DisableIdempotentWrite(), kgo.RecordRetries(0), kgo.ProducerLinger(0))
		for i := range records * 3 / 4 {
			record := &kgo.Record{Topic: orders, Value: []byte(tiertest.Value(i))}
			if err := producer.ProduceSync(c.Context(), record).FirstErr(); err != nil {
				t.Fatalf("record %d: %v", i, err)
			}
		}
		c.rejects(trash.UndeleteRequest{Name: "second"}, "erased to free disk space")
		c.undelete(trash.UndeleteRequest{Name: "third"})
		c.Expect("third", 0, 0, records)
	})
}

func TestOnlyACompleteReplicaLeads(t *testing.T) {
	run(t, 3, nil, func(t *testing.T, c cluster) {
		c.CreateTopic(orders, 1, nil)
		c.Produce(orders, 0, 0, 10)
		behind := c.Leader(orders, 0) // the preferred leader
		c.Stop(behind)
		c.awaitISR(orders, 2)
		c.Produce(orders, 0, 10, 20)
		leader := c.Leader(orders, 0)
		follower := c.Nodes[slices.IndexFunc(c.Nodes, func(n *memcluster.Node) bool {
			return n != leader && n != behind
		})]
		c.remove(orders)
		c.Start(behind)

		c.wipe(leader, orders)
		c.Stop(follower)
		c.rejects(trash.UndeleteRequest{Name: orders}, fmt.Sprintf("broker %d was in sync but is not", follower.ID))
		if list := c.deleted(); list[0].Problem == "" {
			t.Fatalf("the list shows no problem: %+v", list)
		}
		c.Start(follower)
		if resp := c.undelete(trash.UndeleteRequest{Name: orders}); len(resp.Warnings) != 1 {
			t.Fatalf("warnings: %q, want one about acks=1", resp.Warnings)
		}
		c.Expect(orders, 0, 0, 20)

		c.awaitISR(orders, 3)
		c.Stop(follower)
		c.awaitISR(orders, 2)
		c.Expect(orders, 0, 0, 20)
	})
}

func TestABrokerMissesDeletionAndUndeletion(t *testing.T) {
	run(t, 3, nil, func(t *testing.T, c cluster) {
		c.CreateTopic(orders, 1, nil)
		c.Produce(orders, 0, 0, 10)
		c.commit("billing", orders, 4)
		away := c.Leader(orders, 0)
		away.Kill()
		c.awaitISR(orders, 2)
		c.Produce(orders, 0, 10, 20)
		c.remove(orders)
		c.undelete(trash.UndeleteRequest{Name: orders, As: "old"})
		c.Start(away)
		c.awaitISR("old", 3)
		if left := c.dirs(away, orders); len(left) > 0 {
			t.Fatalf("left under the old name: %v", left)
		}
		c.preferLeader("old", away)
		c.Expect("old", 0, 0, 20)
		c.expectCommitted("billing", "old", 4)
	})
}

func TestReassignedReplicasAreNotKept(t *testing.T) {
	run(t, 3, nil, func(t *testing.T, c cluster) {
		c.CreateTopic(orders, 1, tiertest.Props{"file.delete.delay.ms": "0"})
		c.Produce(orders, 0, 0, 10)
		var to kadm.AlterPartitionAssignmentsReq
		to.Assign(orders, 0, []int32{1, 2})
		if _, err := c.admin.AlterPartitionAssignments(c.Context(), to); err != nil {
			t.Fatal(err)
		}
		wait.Until(c.T, "the removal of the replica", func() bool { return len(c.dirs(c.Nodes[2], orders)) == 0 })
	})
}

func TestADeletedGroupStaysDeleted(t *testing.T) {
	run(t, 1, tiertest.Props{"offsets.retention.check.interval.ms": "1000"}, func(t *testing.T, c cluster) {
		c.CreateTopic(orders, 1, nil)
		c.CreateTopic("other", 1, nil)
		c.commit("expires", orders, 5) // the group has no other offsets, so the next check removes it
		c.commit("deleted", orders, 6)
		c.commit("deleted", "other", 1)
		c.remove(orders)
		if _, err := c.admin.DeleteGroup(c.Context(), "deleted"); err != nil {
			t.Fatal(err)
		}
		wait.Until(c.T, "the expiry of the group", func() bool {
			groups, err := c.admin.ListGroups(c.Context())
			return err == nil && len(groups) == 0
		})
		c.powerFailure()
		c.undelete(trash.UndeleteRequest{Name: orders})
		c.expectCommitted("expires", orders, 5)
		c.expectCommitted("deleted", orders, -1)
	})
}

func TestEveryTypeOfGroupKeepsItsProgress(t *testing.T) {
	run(t, 1, tiertest.Props{"share.coordinator.state.topic.num.partitions": "1"}, func(t *testing.T, c cluster) {
		c.CreateTopic(orders, 1, nil)
		groups := grouptest.Make(t, c.Client(), orders)
		c.remove(orders)
		c.undelete(trash.UndeleteRequest{Name: orders})
		for _, g := range groups {
			g.Expect(t, c.Client())
		}
	})
}

func TestShareGroupsKeepTheirPlace(t *testing.T) {
	run(t, 1, tiertest.Props{"share.coordinator.state.topic.min.isr": "1"}, func(t *testing.T, c cluster) {
		c.CreateTopic(orders, 1, nil)
		c.Produce(orders, 0, 0, 20)
		c.setShareOffset("workers", 12)
		c.setShareOffset("deleted", 13)
		c.remove(orders)
		if got := c.shareOffsets("workers"); len(got) != 0 {
			t.Fatalf("offsets after the deletion: %v", got)
		}
		if _, err := c.admin.DeleteGroup(c.Context(), "deleted"); err != nil {
			t.Fatal(err)
		}
		c.powerFailure()
		c.undelete(trash.UndeleteRequest{Name: orders})
		wait.Until(c.T, "the share group's offset", func() bool {
			return slices.Equal(c.shareOffsets("workers"), []int64{12})
		})
		if got := c.shareOffsets("deleted"); len(got) != 0 {
			t.Fatalf("offsets of the deleted group: %v", got)
		}
		worker := c.Client(kgo.ShareGroup("workers"), kgo.ConsumeTopics(orders))
		if records := worker.PollFetches(c.Context()).Records(); len(records) == 0 || records[0].Offset != 12 {
			t.Fatalf("the group got %d records, want those from offset 12 on", len(records))
		}
	})
}

func (c cluster) setShareOffset(group string, offset int64) {
	c.T.Helper()
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID = group
	req.Topics = []kmsg.AlterShareGroupOffsetsRequestTopic{{
		Topic:      orders,
		Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: offset}},
	}}
	wait.Until(c.T, "the share group", func() bool {
		resp, err := req.RequestWith(c.Context(), c.client)
		return err == nil && resp.ErrorCode == 0 && resp.Topics[0].Partitions[0].ErrorCode == 0
	})
}

// shareOffsets returns the start offsets of all partitions in which a share group has state.
func (c cluster) shareOffsets(group string) (offsets []int64) {
	c.T.Helper()
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group}}
	resp, err := req.RequestWith(c.Context(), c.client)
	if err != nil {
		c.T.Fatal(err)
	}
	for _, topic := range resp.Groups[0].Topics {
		for _, p := range topic.Partitions {
			offsets = append(offsets, p.StartOffset)
		}
	}
	return offsets
}

func TestUndeleteNeedsTheRightsToCreateAndRead(t *testing.T) {
	props := tiertest.Props{
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found": "true",
	}
	run(t, 1, props, func(t *testing.T, c cluster) {
		allow := func(acls *kadm.ACLBuilder, ops ...kadm.ACLOperation) {
			acls = acls.Allow("User:ANONYMOUS").Operations(ops...).ResourcePatternType(kadm.ACLPatternLiteral)
			if results, err := c.admin.CreateACLs(c.Context(), acls); err != nil || results[0].Err != nil {
				t.Fatal(err, results)
			}
		}
		denied := func(req trash.UndeleteRequest) {
			t.Helper()
			if _, err := c.tryUndelete(req); !errors.Is(err, kerr.TopicAuthorizationFailed) {
				t.Fatalf("undeleting %+v: %v, want a denial", req, err)
			}
		}
		for _, topic := range []string{"readable", "creatable", "hidden"} {
			c.CreateTopic(topic, 1, nil)
			c.remove(topic)
		}
		allow(kadm.NewACLs().Clusters(), kadm.OpAlter, kadm.OpClusterAction)
		allow(kadm.NewACLs().Topics("readable"), kadm.OpRead)
		allow(kadm.NewACLs().Topics("creatable"), kadm.OpCreate, kadm.OpDescribe)
		allow(kadm.NewACLs().Topics("hidden"), kadm.OpDescribeConfigs)

		if list := c.deleted(); len(list) != 2 {
			t.Fatalf("listed %+v, want all but the hidden topic", list)
		}
		denied(trash.UndeleteRequest{Name: "readable"})
		denied(trash.UndeleteRequest{Name: "creatable"})
		denied(trash.UndeleteRequest{Name: "creatable", As: "mine"})
		erase := trash.EraseRequest{Name: "readable"}
		_, err := operation.Call[trash.ListResponse](c.Context(), c.client, trash.EraseOperation, erase)
		if !errors.Is(err, kerr.TopicAuthorizationFailed) {
			t.Fatalf("erasing: %v, want a denial", err)
		}
		allow(kadm.NewACLs().Topics("readable"), kadm.OpCreate)
		denied(trash.UndeleteRequest{Name: "readable", As: "hidden"})
		c.undelete(trash.UndeleteRequest{Name: "readable"})
	})
}

func TestTopicsThatAreDeletedTogetherComeBack(t *testing.T) {
	run(t, 1, nil, func(t *testing.T, c cluster) {
		topics := []string{"a", "b", "c"}
		for _, topic := range topics {
			c.CreateTopic(topic, 1, nil)
			c.Produce(topic, 0, 0, 3)
		}
		if _, err := c.admin.DeleteTopics(c.Context(), topics...); err != nil {
			t.Fatal(err)
		}
		for _, topic := range topics {
			c.undelete(trash.UndeleteRequest{Name: topic})
			c.Expect(topic, 0, 0, 3)
		}
	})
}
