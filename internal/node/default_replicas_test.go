package node_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// These tests cover clusters whose properties state no replication factor and no min.insync.replicas.

// newUnstated starts a node without a properties file, and joins brokers until there are so many.
func newUnstated(t *testing.T, brokers int) *cluster {
	t.Helper()
	c := &cluster{memcluster.New(t, 1, nil)}
	c.Defaults = map[string]string{
		"offsets.topic.num.partitions":                 "3",
		"transaction.state.log.num.partitions":         "3",
		"share.coordinator.state.topic.num.partitions": "3",
	}
	config.AddDefaults(c.Defaults, false)
	c.Start(c.Nodes...)
	for range brokers - 1 {
		c.Join()
	}
	return c
}

// createEachKind creates a topic in each way that takes a default factor, and returns their names.
func (c *cluster) createEachKind() []string {
	ctx := c.Context()
	_, err := c.Admin().CreateTopic(ctx, 2, -1, nil, "created")
	must(c.T, err)
	cl := c.Client(kgo.AllowAutoTopicCreation())
	must(c.T, cl.ProduceSync(ctx, &kgo.Record{Topic: "automatic"}).FirstErr())
	_, err = statetopic.Prepare(ctx, cl, statetopic.Spec{Name: "service", Transactional: true})
	must(c.T, err)
	for kind := range int8(3) { // the group, transaction and share coordinators
		key := "key:" + model.ZeroUUID.String() + ":0"
		req := &kmsg.FindCoordinatorRequest{CoordinatorType: kind, CoordinatorKeys: []string{key}}
		_, err := req.RequestWith(ctx, cl)
		must(c.T, err)
	}
	return []string{"created", "automatic", "service", model.OffsetsTopic, model.TxnTopic, model.ShareStateTopic}
}

// hasReplicas reports whether all partitions of the topics have so many replicas, all of them in sync.
func (c *cluster) hasReplicas(want int, topics ...string) bool {
	for _, name := range topics {
		topic, exists := c.Node(1).Image().Topic(name)
		if !exists {
			return false
		}
		for _, p := range topic.Partitions() {
			if len(p.Replicas) != want || len(p.ISR) != want {
				return false
			}
		}
	}
	return true
}

// awaitReplicas waits for hasReplicas, and checks the min.insync.replicas that DescribeConfigs reports.
func (c *cluster) awaitReplicas(replicas, minInsync int, topics ...string) {
	c.T.Helper()
	wait.Until(c.T, fmt.Sprint(replicas, " replicas"), func() bool { return c.hasReplicas(replicas, topics...) })
	time.Sleep(time.Second) // for the metadata of the other brokers
	for _, p := range c.inspect().Partitions {
		if slices.Contains(topics, p.Topic) && p.MinISR != minInsync {
			c.T.Errorf("%s has %d replicas and min.insync.replicas=%d, want %d", p, replicas, p.MinISR, minInsync)
		}
	}
}

func TestThreeBrokersKeepThreeReplicasAndNeedTwo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newUnstated(t, 3)
		topics := c.createEachKind()
		synctest.Wait()
		if !c.hasReplicas(3, topics...) {
			t.Fatalf("new topics lack replicas: %v", c.inspect().Partitions)
		}
		c.awaitReplicas(3, 2, topics...)
		first := clientOf(c.Node(1))
		c.create(first, "three", 1, 2, 3)
		c.create(first, "two", 1, 2)

		c.Stop(c.Node(2), c.Node(3))
		time.Sleep(time.Minute)
		write := func(topic string) int16 { return first.produce(topic, -1, build(plain(), "x")).ErrorCode }
		if got := write("three"); got != kerr.NotEnoughReplicas.Code {
			t.Errorf("a write to one of three replicas: got error %d", got)
		}
		if got := write("two"); got != 0 {
			t.Errorf("a write to one of two replicas: got error %d", got)
		}
		three, _ := c.Node(1).Image().Topic("three")
		if p, _ := three.Partition(0); len(p.ELR) != 1 {
			t.Errorf("the eligible leader replicas are %v, want the last replica that left the ISR", p.ELR)
		}
		if problems := fmt.Sprint(health.Problems(c.inspect())); !strings.Contains(problems, "below min.insync") {
			t.Errorf("health reports %s", problems)
		}

		one := []kadm.AlterConfig{{Name: "min.insync.replicas", Value: new("1")}}
		_, err := c.Admin().AlterBrokerConfigs(t.Context(), one)
		must(t, err)
		wait.Until(t, "the stated minimum to apply", func() bool { return write("three") == 0 })
	})
}

func TestTopicsWithTheDefaultFactorGrowAndShrinkWithTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newUnstated(t, 1)
		topics := c.createEachKind()
		_, err := c.Admin().CreateTopic(t.Context(), 1, 1, nil, "stated")
		must(t, err)

		// A producer that may not retry writes throughout the growth.
		writing, stop := context.WithCancel(t.Context())
		defer stop()
		failure := make(chan error, 1)
		writer := c.Client(kgo.DisableIdempotentWrite(), kgo.RecordRetries(0))
		go func() {
			var err error
			for tick := time.Tick(5 * time.Millisecond); !errors.Is(err, kerr.NotEnoughReplicas); {
				select {
				case <-writing.Done():
					failure <- nil
					return
				case <-tick:
					err = writer.ProduceSync(t.Context(), &kgo.Record{Topic: "automatic"}).FirstErr()
				}
			}
			failure <- err
		}()
		c.Join()
		c.awaitReplicas(2, 1, topics...)
		c.Join()
		c.awaitReplicas(3, 2, topics...)
		stop()
		must(t, <-failure)
		c.awaitReplicas(1, 1, "stated")

		operator := admin.New(c.Client(), admin.Options{Timeout: healthTimeout})
		plan, err := operator.PlanRebalance(t.Context(), c.inspect(), admin.Drain, []int32{3})
		must(t, err)
		if plan.Stuck > 0 || !strings.Contains(fmt.Sprint(plan.Warnings), "fewer replicas") {
			t.Errorf("the plan of the drain leaves %d replicas, and warns of %q", plan.Stuck, plan.Warnings)
		}
		must(t, operator.StartRebalance(t.Context(), plan))
		_, err = c.Admin().CreatePartitions(t.Context(), 1, "created")
		must(t, err)
		c.awaitReplicas(2, 1, topics...)
	})
}
