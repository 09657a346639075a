package standby

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/metadata/mirror"
)

const secretHidden = "the source hides it from the standby's login, as it hides a secret topic from an ACL for *; " +
	"allow Read and DescribeConfigs on it by name, or exclude it from the standby"

// reportHiddenTopics adds to problems the config topics of Connect that the source does not list, although it lists the
// other topics of their workers. Otherwise the standby would lack all connectors, and nobody would know until a
// failover.
func reportHiddenTopics(
	ctx context.Context, cl *kgo.Client, source sourceMetadata, filter mirror.Filter, problems map[string]string,
) error {
	selects, err := filter.Selector()
	if err != nil {
		return err
	}
	isListed := func(name string) bool { return source.topics[name].name != "" }
	var unlisted []string
	for name := range source.topics {
		group := admin.TopicsOfService(name) // configs, offsets and status
		if len(group) == 3 && name == group[1] && isListed(group[2]) && !isListed(group[0]) && selects(group[0]) {
			unlisted = append(unlisted, group[0])
		}
	}
	if len(unlisted) == 0 {
		return nil
	}
	slices.Sort(unlisted)
	named, err := describeSource(ctx, cl, unlisted...)
	for _, name := range unlisted {
		if errclass.Denied(named.topics[name].err) {
			problems[name] = secretHidden
		}
	}
	return err
}
