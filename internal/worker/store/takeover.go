package store

import (
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/connecttopic"
)

// A takeover records that Ottla's workers have replaced those of Kafka Connect on a config topic.
type takeover struct {
	Group string `json:"group"`
}

// usage is what the records of a config topic show of its workers.
type usage struct {
	java                bool // the last record that shows its writer is from Kafka Connect
	javaWithoutTakeover bool // the same, if the takeover is not counted
	takeover            takeover
}

func (u *usage) apply(r *kgo.Record) {
	var task configValue
	key := string(r.Key)
	switch kind, _, _ := connecttopic.ParseConfigKey(key); {
	case key == connecttopic.KeySession:
		u.java = true
		u.javaWithoutTakeover = true
	case key == connecttopic.KeyTakeover && r.Value == nil: // the result must be the same after compaction
		u.takeover = takeover{}
		u.java = u.javaWithoutTakeover
	case key == connecttopic.KeyTakeover && json.Unmarshal(r.Value, &u.takeover) == nil:
		u.java = false
	case kind == connecttopic.KeyTask && json.Unmarshal(r.Value, &task) == nil:
		u.java = task.Properties["task.class"] != ""
		u.javaWithoutTakeover = u.java
	}
}

// LastUsedByJava reports whether the last sign of the topic's workers is from those of Kafka Connect.
func (c *Configs) LastUsedByJava() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.usedBy.java
}

// PutTakeover records that a group of Ottla's workers now runs the topic's connectors.
func (b *Batch) PutTakeover(group string) { b.add(connecttopic.KeyTakeover, takeover{Group: group}) }
