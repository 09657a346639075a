package controller

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
)

func TestSchemaValidationExcludesEarlierReleases(t *testing.T) {
	// An old broker registers the feature, as 0.4.0 and 1.0.0 do.
	excludes(t, feature.Operations, "TopicNameStrategy")
	excludes(t, feature.SchemaValidation, "RecordNameStrategy")
}

func excludes(t *testing.T, oldFeature, strategy string) {
	for _, oldFirst := range []bool{true, false} {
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
		register("1", feature.SchemaValidation, feature.SchemaSubjects)
		w.play(t, "beat 1")
		if oldFirst {
			register("2", oldFeature)
		}
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics = []kmsg.CreateTopicsRequestTopic{{
			Topic: "t", NumPartitions: 1, ReplicationFactor: 1,
			Configs: []kmsg.CreateTopicsRequestTopicConfig{
				{Name: "confluent.key.schema.validation", Value: new("true")},
				{Name: "redpanda.key.subject.name.strategy", Value: &strategy},
			},
		}}
		got := w.handle(req).Response.(*kmsg.CreateTopicsResponse).Topics[0]
		if oldFirst {
			if got.ErrorCode != kerr.InvalidConfig.Code || !strings.Contains(*got.ErrorMessage, "brokers [2]") {
				t.Errorf("next to an old broker: got %+v", got)
			}
		} else if code := register("2", oldFeature); got.ErrorCode != 0 ||
			code != kerr.UnsupportedVersion.Code {
			t.Errorf("the topic got error %d, and the old broker error %d", got.ErrorCode, code)
		}
	}
}
