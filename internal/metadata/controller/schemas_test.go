package controller

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
)

func TestSchemaValidationExcludesApacheKafka(t *testing.T) {
	for _, kafkaFirst := range []bool{true, false} {
		w := standbyWorld{newWorld(Config{}), t}
		w.c.cfg.Configs.CheckTopic = config.ValidateTopic
		w.play(t, "activate")
		register := func(id string, names ...string) int16 {
			req := w.registration(args{words: []string{id}})
			for _, name := range names {
				req.Features = append(req.Features, kmsg.BrokerRegistrationRequestFeature{Name: name})
			}
			return w.handle(req).Response.(*kmsg.BrokerRegistrationResponse).ErrorCode
		}
		register("1", feature.SchemaValidation)
		w.play(t, "beat 1")
		if kafkaFirst {
			register("2")
		}
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics = []kmsg.CreateTopicsRequestTopic{{
			Topic: "t", NumPartitions: 1, ReplicationFactor: 1,
			Configs: []kmsg.CreateTopicsRequestTopicConfig{
				{Name: "confluent.key.schema.validation", Value: new("true")},
				{Name: "redpanda.key.subject.name.strategy", Value: new("RecordNameStrategy")},
			},
		}}
		got := w.handle(req).Response.(*kmsg.CreateTopicsResponse).Topics[0]
		if kafkaFirst {
			if got.ErrorCode != kerr.InvalidConfig.Code || !strings.Contains(*got.ErrorMessage, "brokers [2]") {
				t.Errorf("next to Kafka's broker: got %+v", got)
			}
		} else if code := register("2"); got.ErrorCode != 0 ||
			code != kerr.UnsupportedVersion.Code {
			t.Errorf("the topic got error %d, and Kafka's broker error %d", got.ErrorCode, code)
		}
	}
}
