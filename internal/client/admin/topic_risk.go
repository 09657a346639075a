package admin

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/ptr"
)

// The configs that decide which records a topic keeps.
const (
	cleanupPolicy  = "cleanup.policy"
	retentionMs    = "retention.ms"
	retentionBytes = "retention.bytes"
)

// A TopicChange is what a user is about to do to topics.
type TopicChange struct {
	Delete        bool
	DeleteRecords bool
	AddPartitions bool
	// PartitionTotal adds partitions only to a topic that has fewer, as an idempotent script does.
	PartitionTotal int
	// A config without a value loses its override.
	Configs []kadm.AlterConfig
}

// A TopicRisk is a change that harms an internal topic.
type TopicRisk struct {
	Topic string
	Role  TopicRole
	// Effect is a sentence, without its capital and period, on what would be lost.
	Effect string
	// Resize is set if the harm comes from added partitions, which cannot be removed again.
	Resize bool
}

func (r TopicRisk) String() string {
	return fmt.Sprintf("topic %s holds %s; %s", r.Topic, r.Role.Holds(), r.Effect)
}

// TopicRisks returns what a change would cost those of the topics that belong to Kafka or to a service.
func (c *Client) TopicRisks(ctx context.Context, change TopicChange, topics ...string) ([]TopicRisk, error) {
	change.Configs = slices.DeleteFunc(slices.Clone(change.Configs), func(config kadm.AlterConfig) bool {
		return config.Name != cleanupPolicy && config.Name != retentionMs && config.Name != retentionBytes
	})
	resizes := change.AddPartitions || change.PartitionTotal > 0
	if !change.Delete && !change.DeleteRecords && !resizes && len(change.Configs) == 0 {
		return nil, nil
	}
	roles, err := c.TopicRoles(ctx, topics...)
	if err != nil {
		return nil, err
	}
	ctx, cancel := c.Step(ctx)
	defer cancel()
	var risks []TopicRisk
	for _, topic := range slices.Compact(slices.Sorted(slices.Values(topics))) {
		role, internal := roles[topic]
		if !internal {
			continue
		}
		var current topicConfigs
		if len(change.Configs) > 0 {
			current = c.retentionConfigs(ctx, topic)[topic]
		}
		if change.PartitionTotal > 0 {
			detail, err := TopicDetail(ctx, c.adm, topic)
			if err != nil {
				return nil, err
			}
			change.AddPartitions = len(detail.Partitions) < change.PartitionTotal
		}
		risks = append(risks, change.risks(topic, role, current)...)
	}
	return risks, nil
}

// risks returns the harm to one topic. current is nil if its configs are not known.
func (change TopicChange) risks(topic string, role TopicRole, current topicConfigs) (risks []TopicRisk) {
	facts := role.facts()
	add := func(effect string) { risks = append(risks, TopicRisk{Topic: topic, Role: role, Effect: effect}) }
	if change.Delete {
		add("if it is deleted, " + facts.loss)
	}
	if change.DeleteRecords {
		add("if its records are deleted, " + facts.loss)
	}
	if len(change.Configs) > 0 && current.harmedBy(change.Configs, facts.plain) {
		add("the new config can remove records that are needed, and then " + facts.loss)
	}
	if change.AddPartitions && facts.resize != "" {
		effect := "with more partitions, " + facts.resize
		risks = append(risks, TopicRisk{Topic: topic, Role: role, Effect: effect, Resize: true})
	}
	return risks
}

// topicConfigs are configs of a topic by name.
type topicConfigs map[string]topicConfig

type topicConfig struct {
	value string
	// inherited is the value without the topic's override. It is empty if it is not known.
	inherited string
}

// retentionConfigs returns the configs that decide which records are kept, for the topics whose configs
// can be read.
func (c *Client) retentionConfigs(ctx context.Context, topics ...string) map[string]topicConfigs {
	permitted := Resources(kmsg.ConfigResourceTypeTopic, c.Permitted(ctx, kmsg.ACLOperationDescribeConfigs, topics))
	query := ConfigQuery{Keys: []string{cleanupPolicy, retentionMs, retentionBytes}, Synonyms: true}
	described, _ := Configs(ctx, c.cl, query, permitted...)
	all := map[string]topicConfigs{}
	for _, r := range described {
		if r.Err != nil {
			continue
		}
		all[r.Name] = topicConfigs{}
		for _, config := range r.Entries {
			all[r.Name][config.Name] = newTopicConfig(config)
		}
	}
	return all
}

func newTopicConfig(described kmsg.DescribeConfigsResponseResourceConfig) (config topicConfig) {
	config.value = ptr.Deref(described.Value)
	if described.Source != kmsg.ConfigSourceDynamicTopicConfig {
		config.inherited = config.value
		return config
	}
	// The synonyms are in the order of precedence, and the first is the override. Some have other units.
	if synonyms := described.ConfigSynonyms; len(synonyms) > 1 {
		if next := synonyms[1]; next.Name == "log."+described.Name && next.Value != nil {
			config.inherited = *next.Value
		}
	}
	return config
}

// A policy is a value of cleanup.policy.
type policy struct{ compact, delete bool }

func policyOf(list string) policy {
	return policy{compact: strings.Contains(list, "compact"), delete: strings.Contains(list, "delete")}
}

// after returns the policy after a change to it.
func (p policy) after(op kadm.IncrementalOp, named policy) policy {
	switch op {
	case kadm.AppendConfig:
		return policy{compact: p.compact || named.compact, delete: p.delete || named.delete}
	case kadm.SubtractConfig:
		return policy{compact: p.compact && !named.compact, delete: p.delete && !named.delete}
	default:
		return named
	}
}

// harmedBy reports whether changes to the cleanup policy and the retention can make a topic drop records
// that it now keeps. In doubt they can. plain is set if the topic must not be compacted.
func (current topicConfigs) harmedBy(changes []kadm.AlterConfig, plain bool) bool {
	if current == nil {
		return true
	}
	before := policyOf(current[cleanupPolicy].value)
	after := before
	shorter := false
	for _, change := range changes {
		value := current[change.Name].inherited
		if change.Value != nil {
			value = *change.Value
		}
		switch {
		case change.Name != cleanupPolicy:
			shorter = shorter || retentionLimit(value) < retentionLimit(current[change.Name].value)
		case change.Value == nil && value == "":
			return true
		default:
			after = after.after(change.Op, policyOf(value))
		}
	}
	wrongCompaction := after.compact != before.compact && after.compact == plain
	return wrongCompaction || after.delete && (shorter || !before.delete)
}

// retentionLimit orders the values of retention.ms or retention.bytes. An unknown value keeps the least.
func retentionLimit(value string) int64 {
	n, _ := strconv.ParseInt(strings.TrimSpace(value), 10, 64) // 0 after a syntax error
	if n < 0 {
		return math.MaxInt64
	}
	return n
}
