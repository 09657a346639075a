package opensearch

import (
	"testing"

	"ottla.dev/ottla/connect/connecttest"
)

func TestOnlyAnIndexWithKeysAsIDsNeedsAllRows(t *testing.T) {
	env := connecttest.Env(t, confluentConfig(), properties("a.invalid", "topic.key.ignore", "log"))
	s := newSink(env, &connecttest.SinkTask{}, confluentSettings(env))
	for topic, want := range map[string]bool{"table": true, "log": false} {
		if got, err := s.NeedsAllRows(t.Context(), topic); got != want || err != nil {
			t.Errorf("%s: got %t, %v", topic, got, err)
		}
	}
}
