package catalog

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/statetopic"
)

// DROP TABLE report leaves the topic report. A later CREATE TABLE report (…) can then mean two things: to declare the
// columns of an application's topic, with all its records, or to replace the dropped table with an empty one. The catalog
// tells them apart by a record for each topic that belonged to a dropped table.

// droppedPrefix starts the key of such a record, and the topic's name follows. No entry has such a key.
const droppedPrefix = "/dropped/"

type droppedTable struct {
	TopicID []byte `json:"topic_id"`
}

// applyDropped reports whether r is the record of a dropped table's topic, and applies it if so.
func (c *Catalog) applyDropped(r *kgo.Record) bool {
	topic, found := strings.CutPrefix(string(r.Key), droppedPrefix)
	if found {
		var table droppedTable
		_ = json.Unmarshal(r.Value, &table) // without an ID, the record matches no topic
		c.dropped[topic] = table.TopicID
	}
	return found
}

// IsLeftOver reports whether a topic belonged to a table that has been dropped. A later topic with its name does not.
func (c *Catalog) IsLeftOver(topic string, id [16]byte) bool {
	return bytes.Equal(c.dropped[topic], id[:])
}

// MarkLeftOver records that a topic belongs to a table that is being dropped.
func MarkLeftOver(ctx context.Context, connect statetopic.Connect, topic string, id [16]byte) error {
	value, err := json.Marshal(droppedTable{TopicID: id[:]})
	if err != nil {
		return err
	}
	return statetopic.Append(ctx, connect, &kgo.Record{Topic: Topic, Key: []byte(droppedPrefix + topic), Value: value})
}
