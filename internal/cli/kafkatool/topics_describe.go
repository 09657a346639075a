package kafkatool

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/text/java"
)

func (c *call) describeTopics(ctx context.Context, topics []kadm.TopicDetail, names []string) error {
	// With admin.Configs, the broker's message would replace the code of a denial in the output.
	configs, err := c.adm.DescribeTopicConfigs(ctx, names...)
	if err != nil {
		return err
	}
	eligible, err := c.eligibleLeaders(ctx, names)
	if err != nil {
		return err
	}
	scope := make(kadm.TopicsSet)
	for _, t := range topics {
		scope.Add(t.Topic, t.Partitions.Numbers()...)
	}
	moves, _ := c.adm.ListPartitionReassignments(ctx, scope) // optional, as in Kafka: it needs a right on the cluster
	byName := make(map[string]kadm.ResourceConfig)
	for _, r := range configs {
		byName[r.Name] = r
		if r.Err != nil {
			return admin.WithMessage(r.Err, r.ErrMessage)
		}
	}
	filtered := slices.ContainsFunc(
		[]string{
			"under-replicated-partitions",
			"unavailable-partitions",
			"under-min-isr-partitions",
			"at-min-isr-partitions",
		},
		c.has,
	)
	for _, t := range topics {
		overrides, minISR := summarizeConfigs(byName[t.Topic].Configs)
		if !filtered && (overrides != "" || !c.has("topics-with-overrides")) {
			factor := len(t.Partitions[0].Replicas) - len(moves[t.Topic][0].AddingReplicas)
			c.printf("Topic: %s\tTopicId: %s\tPartitionCount: %d\tReplicationFactor: %d\tConfigs: %s",
				t.Topic, model.UUID(t.ID), len(t.Partitions), factor, overrides)
		}
		for _, p := range t.Partitions.Sorted() {
			move := moves[t.Topic][p.Partition]
			if c.has("topics-with-overrides") || filtered && !c.selectsPartition(p, len(move.AddingReplicas), minISR) {
				continue
			}
			c.printf("%s",
				partitionLine(p, move, eligible[model.TopicPartition{Topic: t.Topic, Partition: p.Partition}]))
		}
	}
	return nil
}

// summarizeConfigs returns the configs that are not defaults, in the order of Kafka's tool.
func summarizeConfigs(configs []kadm.Config) (overrides string, minISR int) {
	java.HashOrder(configs, java.DefaultCapacity, func(c kadm.Config) int32 { return java.HashCode(c.Key) })
	var pairs []string
	for _, c := range configs {
		if c.Key == "min.insync.replicas" {
			minISR, _ = strconv.Atoi(c.MaybeValue())
		}
		if c.Source != kmsg.ConfigSourceDefaultConfig {
			pairs = append(pairs, c.Key+"="+c.MaybeValue())
		}
	}
	return strings.Join(pairs, ","), minISR
}

func (c *call) selectsPartition(p kadm.PartitionDetail, adding, minISR int) bool {
	return c.has("under-replicated-partitions") && len(p.ISR) < len(p.Replicas)-adding ||
		c.has("unavailable-partitions") && p.Leader < 0 ||
		c.has("under-min-isr-partitions") && (p.Leader < 0 || len(p.ISR) < minISR) ||
		c.has("at-min-isr-partitions") && len(p.ISR) == minISR
}

func partitionLine(p kadm.PartitionDetail, move kadm.ListPartitionReassignmentsResponse, eligible string) string {
	leader := "none"
	if p.Leader >= 0 {
		leader = strconv.Itoa(int(p.Leader))
	}
	line := fmt.Sprintf("\tTopic: %s\tPartition: %d\tLeader: %s\tReplicas: %s\tIsr: %s",
		p.Topic, p.Partition, leader, human.IDs(p.Replicas), human.IDs(p.ISR))
	if len(move.Replicas) > 0 {
		line += fmt.Sprintf("\tAdding Replicas: %s\tRemoving Replicas: %s",
			human.IDs(move.AddingReplicas), human.IDs(move.RemovingReplicas))
	}
	return line + cmp.Or(eligible, "\tElr: N/A\tLastKnownElr: N/A")
}

// eligibleLeaders returns the columns with each partition's eligible leader replicas (KIP-966), or
// none for a cluster that is too old.
func (c *call) eligibleLeaders(ctx context.Context, names []string) (map[model.TopicPartition]string, error) {
	columns := make(map[model.TopicPartition]string)
	for next := int32(0); len(names) > 0; {
		req := kmsg.NewPtrDescribeTopicPartitionsRequest()
		req.Cursor = &kmsg.DescribeTopicPartitionsRequestCursor{Topic: names[0], Partition: next}
		for _, name := range names {
			req.Topics = append(req.Topics, kmsg.DescribeTopicPartitionsRequestTopic{Topic: name})
		}
		resp, err := req.RequestWith(ctx, c.client)
		if errclass.Unsupported(err) {
			break
		} else if err != nil {
			return nil, err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				columns[model.TopicPartition{Topic: *t.Topic, Partition: p.Partition}] = "\tElr: " +
					human.IDs(p.EligibleLeaderReplicas) + "\tLastKnownElr: " + human.IDs(p.LastKnownELR)
			}
		}
		if resp.NextCursor == nil {
			break
		}
		at, _ := slices.BinarySearch(names, resp.NextCursor.Topic)
		names = names[at:]
		next = resp.NextCursor.Partition
	}
	return columns, nil
}
