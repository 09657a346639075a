package controller

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

func TestDisabledTieringNamesARemedyThatWorks(t *testing.T) {
	defaults := []record.BrokerFeature{{Name: feature.ClusterStore}, {Name: feature.ClusterTiering}}
	switchedOff := defaults[:1]
	for name, c := range map[string]struct {
		features     []record.BrokerFeature // of broker 2
		clusterStore *string
		want         string
		advisesStore bool
	}{
		"defaults":     {features: defaults, want: "[1 2]. Set a store", advisesStore: true},
		"own store":    {want: "Restart them with remote.log.storage.system.enable=true"},
		"switched off": {features: switchedOff, want: "false from the properties of brokers [2]", advisesStore: true},
		"switched off, with a store": {
			features:     switchedOff,
			clusterStore: new("s3://bucket"),
			want:         "false from the properties of brokers [2]",
		},
	} {
		img, _, err := image.Empty().Apply(0, 1, []record.Metadata{
			&record.RegisterBrokerRecord{BrokerID: 1, Features: defaults},
			&record.RegisterBrokerRecord{BrokerID: 2, BrokerEpoch: 1, Features: c.features},
			&record.ConfigRecord{ResourceType: int8(image.BrokerConfig), Name: "ottla.tier.url", Value: c.clusterStore},
		})
		if err != nil {
			t.Fatal(err)
		}
		got := new(Controller).checkTiering(img, "orders", nil, map[string]string{remoteStorageKey: "true"})
		if got == nil {
			t.Fatalf("%s: tiering was accepted", name)
		}
		if !strings.Contains(got.text, c.want) || strings.Contains(got.text, "config set cluster") != c.advisesStore {
			t.Errorf("%s: got %q, want %q, and the cluster-wide store: %v", name, got.text, c.want, c.advisesStore)
		}
	}
}
