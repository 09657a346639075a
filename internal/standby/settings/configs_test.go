package settings

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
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
