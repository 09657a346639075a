package restproxy

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/ottlatest"
)

func TestDefaultsApplyToRequests(t *testing.T) {
	t.Parallel()
	var cfg Config
	for name, value := range map[string]string{
		"isolation.level": "read_committed", "auto.offset.reset": "earliest", "partitioner.ignore.keys": "true",
		"value.subject.name.strategy": "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
	} {
		if isDefault, err := cfg.Defaults.Set(name, value); !isDefault || err != nil {
			t.Fatal(name, err)
		}
	}
	f := newFixture(t, cfg, ottlatest.Property("group.initial.rebalance.delay.ms", "0"))
	f.startRegistry()
	f.createTopic("orders", 1)
	aborting := f.newClient(kgo.TransactionalID("a"))
	f.check(aborting.BeginTransaction())
	f.check(aborting.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte(`"aborted"`)}).FirstErr())
	f.check(aborting.EndTransaction(t.Context(), kgo.TryAbort))
	f.writeOrder(`"kept"`)
	f.expect("POST /consumers/g", `{"name":"i","format":"json"}`, 200, "")
	f.expect("POST"+testInstance+"/subscription", `{"topics":["orders"]}`, 204, "")
	f.expect("GET"+testInstance+"/records?timeout=30000", "", 200, `[{"topic":"orders","key":null,"value":"kept"`)

	f.expect("POST /v3/clusters/c/topics/t/records",
		`{"value":{"type":"JSONSCHEMA","schema":"{\"title\":\"R\"}","data":1}}`, 200, `"subject":"t-R"`)

	f.createTopic("wide", 8)
	response := f.expect("POST /topics/wide", `{"records":[{"key":1},{"key":2},{"key":3},{"key":4}]}`, 200, "")
	if !strings.Contains(response, `"offset":3`) {
		t.Errorf("the keys have selected the partitions: %s", response)
	}
}
