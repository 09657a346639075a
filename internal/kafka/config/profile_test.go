package config

import "testing"

func TestAReplicatedStateTopicDoesNotInheritTheMinISROfOneNode(t *testing.T) {
	for _, topic := range []string{"transaction.state.log", "share.coordinator.state.topic"} {
		factor := topic + ".replication.factor"
		minISR := topic + ".min.isr"
		for name, c := range map[string]struct {
			props map[string]string
			want  int32
		}{
			"one replica":    {map[string]string{factor: "1"}, 1},
			"two replicas":   {map[string]string{factor: "2"}, 1},
			"three replicas": {map[string]string{factor: "3"}, 2},
			"explicit":       {map[string]string{factor: "3", minISR: "1"}, 1},
		} {
			AddDefaults(c.props, false)
			settings, _, err := Load(c.props)
			if err != nil {
				t.Fatal(err)
			}
			if got := settings.Int(IntKey(minISR)); got != c.want {
				t.Errorf("%s: %s is %d, want %d", name, minISR, got, c.want)
			}
		}
	}
}
