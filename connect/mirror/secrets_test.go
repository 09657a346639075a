package mirror

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestCopyingAConfigTopicWarns(t *testing.T) {
	r := newRig(t)
	for _, topic := range []string{"connect-configs", "state", "connection-config"} {
		r.a.create(topic, 1, nil)
	}
	r.a.produce(&kgo.Record{
		Topic: "state",
		Key:   []byte("connector-shop"),
		Value: []byte(`{"properties":{"database.password":"x"}}`),
	})
	r.Put("m", r.config("Source"))
	r.awaitStatus("m", "topic connect-configs looks like a Connect config topic")
	r.awaitStatus("m", "topic state looks like a Connect config topic")
	if status := fmt.Sprintf("%+v", r.Status("m")); strings.Contains(status, "connection-config looks") {
		t.Errorf("the status is %s", status)
	}
}
