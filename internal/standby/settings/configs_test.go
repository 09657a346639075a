package settings

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/test/memcluster"
)

func TestASourceWithoutDescribeConfigsIsCopied(t *testing.T) {
	withRig(t, nil, nil, func(r *rig) {
		versions := kversion.Stable()
		versions.SetMaxKeyVersion(int16(kmsg.DescribeConfigs), -1)
		r.Source = r.source.Client(kgo.MaxVersions(versions))
		r.source.CreateTopic("orders", 1, nil)
		r.Topics = []string{"orders"}
		mirrors, warnings, err := TopicConfigs(r.Context(), r.Source, r.Standby, r.Topics)
		r.must(err)
		r.expect(warnings, "DescribeConfigs", "orders")
		if got := mirrors["orders"].Configs[retentionMs]; got != "-1" {
			r.Errorf("the mirror gets retention.ms=%s", got)
		}
	})
}

func TestAMirrorStatesARetentionOnlyIfAClusterDoes(t *testing.T) {
	const week = "604800000"
	for name, x := range map[string]struct {
		topic, source, local memcluster.Props
		want                 string // the mirror's override
	}{
		"unstated":    {},
		"the topic":   {topic: memcluster.Props{retentionMs: week}, want: week},
		"the source":  {source: memcluster.Props{"log.retention.hours": "168"}, want: week},
		"the standby": {local: memcluster.Props{"log.retention.hours": "1"}, want: week},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, x.source, x.local, func(r *rig) {
				r.Topics = []string{"t"}
				r.source.CreateTopic("t", 1, x.topic)
				mirrors, _, err := TopicConfigs(r.Context(), r.Source, r.Standby, r.Topics)
				r.must(err)
				r.local.CreateTopic("t", 1, mirrors["t"].Configs)
				run := newRun(r.Config, false)
				r.must(run.begin(r.Context()))
				run.localIDs = run.sourceIDs
				for range 2 { // the second run must not undo the first
					r.must(run.copyConfigs(r.Context()))
					settle()
					resource := image.ConfigResource{Type: image.TopicConfig, Name: "t"}
					if got := r.local.Nodes[0].Image().Config(resource)[retentionMs]; got != x.want {
						r.Errorf("the mirror has retention.ms=%q; want %q", got, x.want)
					}
				}
			})
		})
	}
}

func TestMirrorFollowsSchemaValidation(t *testing.T) {
	const key = "confluent.value.schema.validation"
	withRig(t, nil, nil, func(r *rig) {
		r.Topics = []string{"on", "off"}
		r.source.CreateTopic("on", 1, map[string]string{key: "true"})
		r.source.CreateTopic("off", 1, nil)
		r.local.CreateTopic("on", 1, nil)
		r.local.CreateTopic("off", 1, map[string]string{key: "true"})
		run := newRun(r.Config, false)
		r.must(run.begin(r.Context()))
		run.sourceIDs = topicIDs{"on": {1}, "off": {2}}
		run.localIDs = run.sourceIDs
		r.must(run.copyConfigs(r.Context()))
		settle()
		got, err := describe(r.Context(), r.Local, r.Topics, false)
		if err != nil || got["on"].values[key] != "true" || got["off"].values[key] != "false" {
			r.Errorf("got %v, %v", got, err)
		}
	})
}
