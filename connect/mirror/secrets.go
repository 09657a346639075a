package mirror

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/connecttopic"
)

// namedLikeConfigTopic reports whether a topic has a usual name of a Connect cluster's config topic,
// such as connect-configs.
func namedLikeConfigTopic(topic string) bool {
	words := strings.FieldsFunc(strings.ToLower(topic), func(r rune) bool { return r == '-' || r == '_' || r == '.' })
	has := func(word string) bool { return slices.Contains(words, word) }
	return (has("connect") || has("mm2")) && (has("configs") || has("config"))
}

// isConnectorConfig reports whether a record is a connector's config in a config topic of any name.
func isConnectorConfig(r *kgo.Record) bool {
	return bytes.HasPrefix(r.Key, []byte(connecttopic.KeyConnector)) && connecttopic.ParseConfig(r.Value) != nil
}

// warnOfConfigTopic reports that the task copies passwords. The warning stays until the task restarts.
func (t *sourceTask) warnOfConfigTopic(p *partition) {
	t.warn("config topic "+p.Topic,
		fmt.Sprintf("topic %s looks like a Connect config topic, so the passwords in its connector configs are copied to %s in %s; "+
			"unless that is intended, add it to topics.exclude and delete the copy", p.Topic,
			p.remote,
			t.cluster(target)))
}
