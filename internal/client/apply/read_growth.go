package apply

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/plan"
)

// readGrowth finds the topics whose keys the added partitions would split.
func (r *reader) readGrowth(ctx context.Context, changes []*plan.Change) error {
	const policy = "cleanup.policy"
	r.have.SplitKeys = map[string]string{}
	for _, change := range changes {
		if !change.AddsPartitions {
			continue
		}
		growth := admin.TopicChange{AddPartitions: true}
		if slices.Contains(change.Set, policy) {
			value := r.want.Topics[change.Name].Config[policy].Text
			growth.Configs = []kadm.AlterConfig{{Op: kadm.SetConfig, Name: policy, Value: &value}}
		}
		splits, err := r.admin().SplitsKeys(ctx, growth, change.Name)
		if err != nil {
			return err
		}
		if splits {
			r.have.SplitKeys[change.Name] = admin.SplitKeysEffect
		}
	}
	return nil
}
