package admin

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
)

// SplitKeysEffect says what added partitions do to a topic for which SplitsKeys is true.
const SplitKeysEffect = "with more partitions, the old value of a key stays in a partition that its updates and " +
	"tombstones do not reach, so deleted keys come back"

// HasRecords reports whether any partition of a topic has an offset that has not been deleted.
func HasRecords(ctx context.Context, adm *kadm.Client, topic string) (bool, error) {
	starts, err := ListOffsets(ctx, adm.ListStartOffsets, topic, nil)
	if err != nil {
		return false, err
	}
	ends, err := ListOffsets(ctx, adm.ListEndOffsets, topic, nil)
	for partition, end := range ends {
		if end > starts[partition] {
			return true, nil
		}
	}
	return false, err
}

// SplitsKeys reports whether a change adds partitions to a compacted topic that has records. Partitions cannot be
// removed again, so a topic whose configs the user may not describe counts as compacted.
func (c *Client) SplitsKeys(ctx context.Context, change TopicChange, topic string) (bool, error) {
	if !change.AddPartitions && change.PartitionTotal <= 0 {
		return false, nil
	}
	ctx, cancel := c.Step(ctx)
	defer cancel()
	detail, err := TopicDetail(ctx, c.adm, topic)
	if err != nil || !change.AddPartitions && len(detail.Partitions) >= change.PartitionTotal {
		return false, nil //nolint:nilerr // the change needs the same metadata, and reports the error for each topic
	}
	if current := c.retentionConfigs(ctx, topic)[topic]; current != nil && !current.compactsAfter(change.Configs) {
		return false, nil
	}
	return HasRecords(ctx, c.adm, topic)
}

// compactsAfter reports whether a topic is compacted after some changes to its configs.
func (current topicConfigs) compactsAfter(changes []kadm.AlterConfig) bool {
	config := current[cleanupPolicy]
	now := policyOf(config.value)
	i := slices.IndexFunc(changes, func(change kadm.AlterConfig) bool { return change.Name == cleanupPolicy })
	switch {
	case i < 0:
		return now.compact
	case changes[i].Value == nil:
		return policyOf(config.inherited).compact
	}
	return now.after(changes[i].Op, policyOf(*changes[i].Value)).compact
}
