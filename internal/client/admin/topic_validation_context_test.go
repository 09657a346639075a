package admin

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/config"
)

func TestTheRemedyForATopicWithAContextNamesTheSubject(t *testing.T) {
	configs := map[string]string{"confluent.value.schema.validation": "true", config.SchemaContext: ".staging"}
	remedies := RecordRemedies{Schema: "use --PART-as registry", Subject: "use --PART-as registry:SUBJECT"}
	got := ExplainInvalidRecord(kerr.InvalidRecord, "orders", configs, remedies).Error()
	if !strings.Contains(got, "use --value-as registry::.staging:orders-value") {
		t.Errorf("got %s", got)
	}
}
