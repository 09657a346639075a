package mirror

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestAConfigTopicIsMirroredOnlyIfItIsNamed(t *testing.T) {
	r := newRig(t)
	for _, topic := range []string{"connect-configs", "connection-config"} {
		r.a.create(topic, 1, nil)
		r.a.produce(numbered(topic, 0, "v", 0, 1)...)
	}
	r.Put("m", r.config("Source"))
	r.b.expect("a.connection-config", numbered("", 0, "v", 0, 1))
	topics := must(r.b.ListTopics(t.Context()))(t)
	if topics.Has("a.connect-configs") {
		t.Fatal("the mirror copies connect-configs")
	}

	r.Put("m", r.config("Source", "topics=connection.*, connect-configs"))
	r.b.expect("a.connect-configs", numbered("", 0, "v", 0, 1))
}

func TestTheMarkOfASecretTopicIsObeyedAndNotCopied(t *testing.T) {
	r := newRig(t)
	for topic, mark := range map[string]string{"hidden": "true", "named": "true", "connect-configs": "false"} {
		r.a.create(topic, 1, map[string]*string{"ottla.secret": &mark})
		r.a.produce(numbered(topic, 0, "v", 0, 1)...)
	}
	r.Put("m", r.config("Source", "topics=.*,named"))
	r.b.expect("a.named", numbered("", 0, "v", 0, 1))
	r.b.expect("a.connect-configs", numbered("", 0, "v", 0, 1))
	if topics := must(r.b.ListTopics(t.Context()))(t); topics.Has("a.hidden") {
		t.Error("the mirror copies a secret topic that it does not name")
	}
	if mark := r.b.config("a.named", "ottla.secret"); mark == "true" {
		t.Error("the copy is marked, so a mirror with an ACL for all topics could not write it")
	}
}

func TestCopyingAnUnmarkedConfigTopicWarns(t *testing.T) {
	r := newRig(t)
	r.a.create("state", 1, nil)
	r.a.produce(&kgo.Record{
		Topic: "state",
		Key:   []byte("connector-shop"),
		Value: []byte(`{"properties":{"database.password":"x"}}`),
	})
	r.Put("m", r.config("Source"))
	r.awaitStatus("m", "topic state looks like a Connect config topic")
}
