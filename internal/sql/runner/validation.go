package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
)

// explainValidation rewords the error of a query whose topic validates schemas, and returns any other error, or nil,
// unchanged. The broker advises a serializer, which a query cannot have. If the query's owner may not read the topic's
// configs, the broker's message stays.
func (q *query) explainValidation(failure error, broker kmsg.Requestor) error {
	if !errors.Is(failure, kerr.InvalidRecord) {
		return failure
	}
	ctx, cancel := context.WithTimeout(q.ctx, requestTimeout)
	defer cancel()
	topic := cmp.Or(q.Table.Topic, q.Name)
	rules, _ := admin.SchemaRules(ctx, broker, topic)
	if len(rules) == 0 {
		return failure
	}
	var configs string
	for _, rule := range rules {
		configs += fmt.Sprintf(" confluent.%s.schema.validation redpanda.%[1]s.schema.id.validation", rule.Part)
	}
	return fmt.Errorf("topic %s validates schemas, but a persistent query writes only JSON without a schema; run "+
		"`ottla config delete topic %[1]s%s`", topic, configs)
}
