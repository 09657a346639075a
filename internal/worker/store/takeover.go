package store

import (
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/connecttopic"
)

// This file tracks whether a config topic is in use by Kafka Connect's workers or by Ottla's. The health check needs to
// know: connectors without a running Ottla worker are an outage only in the second case. Two kinds of records reveal a
// Java writer: session keys, and task configs with task.class. They stay in the topic after a migration, so Ottla's
// workers add a takeover record, and the latest evidence counts.

// A takeover records that Ottla's workers have replaced Kafka Connect's workers on a config topic.
type takeover struct {
	Group string `json:"group"`
}

// usage is the evidence in a config topic of which kind of workers use it.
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
	// A tombstone withdraws the takeover. Compaction later removes both records, so the result must be as if neither
	// had been written.
	case key == connecttopic.KeyTakeover && r.Value == nil:
		u.takeover = takeover{}
		u.java = u.javaWithoutTakeover
	case key == connecttopic.KeyTakeover && json.Unmarshal(r.Value, &u.takeover) == nil:
		u.java = false
	case kind == connecttopic.KeyTask && json.Unmarshal(r.Value, &task) == nil:
		u.java = task.Properties["task.class"] != ""
		u.javaWithoutTakeover = u.java
	}
}

// LastUsedByJava reports whether Kafka Connect's workers, and not Ottla's, were the last known users of the topic.
func (c *Configs) LastUsedByJava() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.usedBy.java
}

// PutTakeover records that a group of Ottla's workers now runs the topic's connectors.
func (b *Batch) PutTakeover(group string) { b.add(connecttopic.KeyTakeover, takeover{Group: group}) }
