package catalog

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/statetopic"
)

// DROP TABLE report leaves the topic report. A later CREATE TABLE report (…) must then give an empty table, whereas the
// first one declared the columns of the topic's records. And SELECT * FROM report must not show the rows that the table
// had truncated or overwritten. So the catalog has a record for each topic whose table of the same name was dropped.

// droppedPrefix starts the key of such a record, and the topic's name follows. No entry has such a key.
const droppedPrefix = "/dropped/"

// DroppedTable is the value of such a record.
type DroppedTable struct {
	TopicID []byte `json:"topic_id"`
	// Declared means that the table had only declared the records of an application, whose topic stays readable.
	Declared bool `json:"declared,omitempty"`
	Keyed    bool `json:"keyed,omitempty"` // the table had a primary key
}

// DroppedTables has the dropped tables by name.
type DroppedTables map[string]DroppedTable

// Of returns the dropped table of a topic. A later topic with its name has none.
func (d DroppedTables) Of(topic string, id [16]byte) (_ DroppedTable, found bool) {
	return d[topic], bytes.Equal(d[topic].TopicID, id[:])
}

// applyDropped reports whether r is the record of a dropped table's topic, and applies it if so.
func (c *Catalog) applyDropped(r *kgo.Record) bool {
	topic, found := strings.CutPrefix(string(r.Key), droppedPrefix)
	if found {
		var table DroppedTable
		_ = json.Unmarshal(r.Value, &table) // without an ID, the record matches no topic
		c.dropped[topic] = table
	}
	return found
}

// Dropped returns the dropped tables, which the caller must not modify.
func (c *Catalog) Dropped() DroppedTables { return c.dropped }

// IsLeftOver reports whether a topic has only the former rows of a table that has been dropped.
func (c *Catalog) IsLeftOver(topic string, id [16]byte) bool {
	table, found := c.dropped.Of(topic, id)
	return found && !table.Declared
}

// MarkDropped records that the table with the name of a topic is being dropped.
func MarkDropped(ctx context.Context, connect statetopic.Connect, topic string, table DroppedTable) error {
	value, err := json.Marshal(table)
	if err != nil {
		return err
	}
	return statetopic.Append(ctx, connect, &kgo.Record{Topic: Topic, Key: []byte(droppedPrefix + topic), Value: value})
}
