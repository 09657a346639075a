package undelete_test

import (
	"fmt"
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	compactedKeys = 5
	// updatesPerRound fills several segments.
	updatesPerRound = 100
)

// update writes one round of updates to the keys of a topic, of which the last is a tombstone.
func (c cluster) update(topic string, round int, table map[string]string) {
	c.T.Helper()
	for i := range updatesPerRound {
		r := &kgo.Record{Topic: topic, Key: fmt.Append(nil, i%compactedKeys)}
		delete(table, string(r.Key))
		if i < updatesPerRound-1 {
			r.Value = []byte(tiertest.Value(round*updatesPerRound + i))
			table[string(r.Key)] = string(r.Value)
		}
		if err := c.client.ProduceSync(c.Context(), r).FirstErr(); err != nil {
			c.T.Fatal(err)
		}
	}
}

// readTable returns the latest value of each key below the offset end, and the number of records.
func (c cluster) readTable(topic string, end int64) (table map[string]string, records int) {
	table = make(map[string]string)
	for next := int64(0); next < end; {
		for _, r := range c.Consume(topic, 0, next, 1) {
			records++
			next = r.Offset + 1
			table[string(r.Key)] = string(r.Value)
			if r.Value == nil {
				delete(table, string(r.Key))
			}
		}
	}
	return table, records
}

// awaitCompacted waits until a topic has lost most records of its rounds, and checks what is left.
func (c cluster) awaitCompacted(topic string, rounds int64, want map[string]string) {
	c.T.Helper()
	wait.Until(c.T, "the compaction", func() bool {
		got, records := c.readTable(topic, rounds*updatesPerRound)
		if !maps.Equal(got, want) {
			c.T.Fatalf("%s has %d keys, which differ from the %d that were written", topic, len(got), len(want))
		}
		return records < updatesPerRound/2
	})
}

func TestACompactedTopicComesBackAndIsCompactedAgain(t *testing.T) {
	run(t, 3, tiertest.Props{"log.cleaner.backoff.ms": "500"}, func(t *testing.T, c cluster) {
		c.CreateTopic(orders, 1, tiertest.Props{
			"cleanup.policy":            "compact",
			"internal.segment.bytes":    "16384",
			"min.cleanable.dirty.ratio": "0",
		})
		table := make(map[string]string)
		c.update(orders, 0, table)
		c.awaitCompacted(orders, 1, table)
		c.update(orders, 1, table) // deleted before its compaction
		c.remove(orders)
		c.powerFailure()
		c.undelete(trash.UndeleteRequest{Name: orders, As: "back"})
		c.awaitCompacted("back", 2, table)
		c.update("back", 2, table)
		c.awaitISR("back", 3)
		c.Leader("back", 0).Kill()
		c.awaitCompacted("back", 3, table)
	})
}
