package servicetopic

import (
	"slices"
	"testing"
)

func TestMirrorMakerUsesTheTopicsThatItWritesAndNotItsSelection(t *testing.T) {
	all := connectorsOf(map[string][]byte{
		"connector-mm-1": []byte(`{"properties":{"connector.class":"MirrorSourceConnector","topics":"orders"}}`),
	})
	addStatuses(map[string][]*connector{"mm-1": all}, map[string][]byte{
		"status-topic-east.orders:connector-mm-1": []byte(`{"topic":{"name":"east.orders","connector":"mm-1"}}`),
	})
	if got := all[0].uses([]string{"orders", "east.orders"}); !slices.Equal(got, []string{"east.orders"}) {
		t.Errorf("got %q", got)
	}
}
