// Package verifytest provides an in-memory worker, so that tests of connect.Connector.Verify need no Kafka cluster.
//
// A test appends a topic's records to a [Log], runs the verification, and compares the result of [Describe] with the
// expected text. The log is independent of the records that the test gives its sink, so a test creates a difference by
// leaving a record out of either.
package verifytest

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
)

// Log holds the records of one or more topics. The zero value is empty.
type Log struct {
	// Start is the log start offset of every partition.
	Start int64
	// Uncommitted is how many of the last records of each partition a sink has not committed.
	Uncommitted int64

	partitions []connect.TopicPartition
	records    map[connect.TopicPartition][]connect.Record
}

// Append adds records to their partitions.
func (l *Log) Append(records ...connect.Record) {
	if l.records == nil {
		l.records = map[connect.TopicPartition][]connect.Record{}
	}
	for _, r := range records {
		tp := connect.TopicPartition{Topic: r.Topic, Partition: r.Partition}
		if l.records[tp] == nil {
			l.partitions = append(l.partitions, tp)
		}
		l.records[tp] = append(l.records[tp], r)
	}
}

// Verification returns the worker's callbacks for a sink that consumes all topics of the log. It captures the committed
// offsets at the time of the call. A test of a source must also set the tables and the functions that read them.
func (l *Log) Verification() *connect.Verification {
	v := &connect.Verification{Partitions: l.list, Read: l.read}
	committed := map[connect.TopicPartition]int64{}
	for _, tp := range l.partitions {
		committed[tp] = int64(len(l.records[tp])) - l.Uncommitted
		if !slices.Contains(v.Topics, tp.Topic) {
			v.Topics = append(v.Topics, tp.Topic)
		}
	}
	v.AwaitCommit = func(context.Context) (map[connect.TopicPartition]int64, int64, error) { return committed, 0, nil }
	v.RoutedTopics = func(context.Context) ([]string, error) { return v.Topics, nil }
	v.RouteTopic = func(topic string) string { return topic }
	v.OtherWriters = func(context.Context, []connect.TableRef) (map[connect.TableRef][]string, error) {
		return map[connect.TableRef][]string{}, nil
	}
	return v
}

func (l *Log) list(_ context.Context, topics ...string) (ranges []connect.PartitionRange, _ error) {
	for _, tp := range l.partitions {
		if slices.Contains(topics, tp.Topic) {
			ranges = append(ranges, connect.PartitionRange{
				TopicPartition: tp,
				Start:          l.Start,
				End:            int64(len(l.records[tp])),
			})
		}
	}
	return ranges, nil
}

func (l *Log) read(_ context.Context, r connect.PartitionRange, each func(*connect.SinkRecord) error) (int64, error) {
	for offset := r.Start; offset < r.End; offset++ {
		origin := connect.Origin{TopicPartition: r.TopicPartition, Offset: offset}
		if err := each(&connect.SinkRecord{Record: l.records[r.TopicPartition][offset], Origin: origin}); err != nil {
			return 0, err
		}
	}
	return 0, nil
}

// Describe returns comparisons as text, such as "2 equal, different id=1 [name], limit: …".
func Describe(comparisons []connect.Comparison) string {
	var tables []string
	for _, c := range comparisons {
		var parts []string
		for _, k := range c.Keys {
			parts = append(parts, strings.TrimSuffix(fmt.Sprint(k.Kind, " ", k.Key, " ", k.Columns), " []"))
		}
		slices.Sort(parts)
		parts = slices.Insert(parts, 0, fmt.Sprint(c.Equal, " equal"))
		if c.Changing > 0 {
			parts = append(parts, fmt.Sprint(c.Changing, " changing"))
		}
		if c.Pending > 0 {
			parts = append(parts, fmt.Sprint(c.Pending, " pending"))
		}
		for _, limit := range c.Limits {
			parts = append(parts, "limit: "+limit)
		}
		tables = append(tables, strings.Join(parts, ", "))
	}
	return strings.Join(tables, "; ")
}
