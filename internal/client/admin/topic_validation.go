package admin

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
)

// SchemaRules returns the rules for the schema IDs of a topic. It needs DescribeConfigs on the topic.
func SchemaRules(ctx context.Context, via kmsg.Requestor, topic string) ([]config.SchemaRule, error) {
	values, err := ConfigValues(ctx, via, TopicResource(topic), config.SchemaConfigs()...)
	return config.SchemaRules(topic, values), err
}

// RecordRemedies are the ways in which the user of one producer can satisfy a topic.
type RecordRemedies struct {
	// Schema adds a schema ID. PART in it stands for "key" or "value".
	Schema string
	// Subject, if set, is Schema for a subject in another context. SUBJECT in it stands for that subject.
	Subject string
	// Key adds a key. It is empty if the record is known to have one.
	Key string
}

// ExplainInvalidRecord words an INVALID_RECORD from the topic's configs, since the Kafka client drops the broker's
// message. Without configs, which a producer may not be allowed to read, it names each possible cause.
func ExplainInvalidRecord(err error, topic string, configs map[string]string, remedies RecordRemedies) error {
	remedy := func(part string) string { return strings.ReplaceAll(remedies.Schema, "PART", part) }
	rules := config.SchemaRules(topic, configs)
	lines := []string{fmt.Sprintf("topic %s rejected a record: %v", topic, err)}
	if len(rules) > 0 {
		lines[0] = fmt.Sprintf("topic %s validates schemas, and rejected a record (INVALID_RECORD)", topic)
	}
	for _, rule := range rules {
		fix := remedy(rule.Part)
		if rule.Strategy != config.TopicName { // the remedies write with the subject TOPIC-key or TOPIC-value
			fix = "write with a serializer that has the topic's subject name strategy"
		} else if subject := rule.Subject(); strings.HasPrefix(subject, ":") {
			fix = cmp.Or(remedies.Subject, "write with a registry URL that ends with /contexts/"+rule.Context)
			fix = strings.NewReplacer("PART", rule.Part, "SUBJECT", subject).Replace(fix)
		}
		lines = append(lines, fmt.Sprintf("Each %s needs a schema ID of the subject %s; %s",
			rule.Part, rule.Subject(), fix))
	}
	if remedies.Key != "" && (len(rules) == 0 || policyOf(configs[cleanupPolicy]).compact) {
		lines = append(lines, "A topic with cleanup.policy=compact requires keys; "+remedies.Key)
	}
	if len(configs) == 0 {
		lines = append(lines, fmt.Sprintf("If the topic validates schemas, each value needs a schema ID of the "+
			"subject %s-value (or each key, of %[1]s-key); %s", topic, remedy("value")))
	}
	return WithMessage(err, strings.Join(lines, "\n"))
}
