package runner

import (
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
)

// explainValidation rewords the error of a query whose topic validates schemas. The broker advises a serializer, which
// a query cannot have. The runtime's status has the error only as text, and only the broker's message says whether
// the key or the value was rejected.
func explainValidation(failure string) string {
	before, after, found := strings.Cut(failure, batch.SchemaRejection)
	if !found {
		return failure
	}
	topic := before[strings.LastIndexByte(before, ' ')+1:]
	part := "value"
	if strings.HasPrefix(after, "key") {
		part = "key"
	}
	return fmt.Sprintf("topic %s validates schemas, but a persistent query writes only JSON without a schema; run "+
		"`ottla config delete topic %[1]s confluent.%[2]s.schema.validation redpanda.%[2]s.schema.id.validation`",
		topic, part)
}
