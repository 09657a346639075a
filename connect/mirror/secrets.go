package mirror

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/connecttopic"
	"ottla.dev/ottla/internal/metadata/secrettopic"
)

// secretTopics returns the topics of the source that hold passwords, unless the property topics names them. A source
// without marks, such as Apache Kafka, shows its workers' config topics by their names.
func (f *flow) secretTopics(ctx context.Context, all map[string]topicInfo) (skipped []string, _ error) {
	exists := func(name string) bool { return all[name].partitions > 0 }
	unmarked := slices.DeleteFunc(slices.Collect(maps.Keys(all)), func(name string) bool {
		return all[name].partitions != 1 || !secrettopic.IsNamedAsConfigs(name, exists)
	})
	err := f.withAdmin(ctx, source, func(ctx context.Context, cl *kgo.Client) error {
		marks, err := admin.ReadSecretTopics(ctx, cl)
		skipped = marks.Skipped(f.Config.List("topics"), unmarked...)
		return err
	})
	return skipped, err
}

// isConnectorConfig reports whether a record is a connector's config in a config topic of any name.
func isConnectorConfig(r *kgo.Record) bool {
	return bytes.HasPrefix(r.Key, []byte(connecttopic.KeyConnector)) && connecttopic.ParseConfig(r.Value) != nil
}

// warnOfConfigTopic reports that the task copies passwords from a topic that has neither the mark nor a usual name. The
// warning stays until the task restarts.
func (t *sourceTask) warnOfConfigTopic(p *partition) {
	if slices.Contains(t.Config.List("topics"), p.Topic) {
		return
	}
	t.warn("config topic "+p.Topic,
		fmt.Sprintf("topic %s looks like a Connect config topic, so the passwords in its connector configs are copied to %s in %s; "+
			"unless that is intended, add it to topics.exclude and delete the copy", p.Topic,
			p.remote,
			t.cluster(target)))
}
