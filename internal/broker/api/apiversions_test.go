package api

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/wire"
)

func TestForwardedAPIsUseTheControllersVersions(t *testing.T) {
	w := newFixture(t, "t", nil, 1)
	w.s.cfg.ControllerVersions = func() wire.Versions {
		return wire.Versions{
			int16(kmsg.UpdateFeatures): {Max: 1}, int16(kmsg.CreateTopics): {Max: 99}, int16(kmsg.Fetch): {Max: 5},
		}
	}
	resp := kmsg.NewPtrApiVersionsResponse()
	w.s.fillAPIs(resp)
	got := wire.Versions{}
	for _, k := range resp.ApiKeys {
		got[k.ApiKey] = wire.VersionRange{Min: k.MinVersion, Max: k.MaxVersion}
	}
	for key, want := range map[kmsg.Key]wire.VersionRange{
		kmsg.UpdateFeatures: {Max: 1}, kmsg.CreateTopics: {Min: 2, Max: 7}, kmsg.Fetch: {Min: 4, Max: 18},
	} {
		if got[int16(key)] != want {
			t.Errorf("%s: versions %v, want %v", key.Name(), got[int16(key)], want)
		}
	}
	if r, ok := got[int16(kmsg.UnregisterController)]; ok {
		t.Errorf("UnregisterController is offered in versions %v, but the controller does not support it", r)
	}
}
