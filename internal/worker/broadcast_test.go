package worker_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/testbed"
)

func TestARecordForAllPartitions(t *testing.T) {
	r := newRig(t)
	broadcast := func(topic string) string {
		return r.runScript(props{}, func(ctx context.Context, task connect.SourceTask) error {
			record := connect.Record{Topic: topic, Value: "all"}
			return task.Emit(ctx, &connect.SourceRecord{Record: record, AllPartitions: true})
		}).Trace
	}
	for topic, policy := range (props{"wide": "delete", "compacted": "compact"}) {
		if _, err := r.admin.CreateTopic(
			t.Context(), 3, 1, map[string]*string{"cleanup.policy": &policy}, topic,
		); err != nil {
			t.Fatal(err)
		}
	}
	equal(t, broadcast("wide"), "")
	var copies []string
	for _, record := range testbed.Consume(t, r.bootstrap, "wide", 3) {
		copies = append(copies, fmt.Sprintf("%d %s %s", record.Partition, record.Value, record.Headers))
	}
	slices.Sort(copies)
	const rest = " all [{__ottla.partitions 3}]"
	equal(t, copies, []string{"0" + rest, "1" + rest, "2" + rest})

	equal(t, broadcast("new"), "")
	equal(t, testbed.Consume(t, r.bootstrap, "new", 1)[0].Headers, "[]")
	contains(t, broadcast("compacted"), "cleanup.policy=compact", "skipped.operations=t")
}

// The records around the rejected one share its partition, and with exactly-once delivery its transaction.
func TestACompactedTopicRejectsOnlyTheRecordWithoutAKey(t *testing.T) {
	for _, exactlyOnce := range []string{"disabled", "enabled"} {
		t.Run(exactlyOnce, func(t *testing.T) {
			r := newRig(t)
			r.props["exactly.once.source.support"] = exactlyOnce
			for topic, policy := range (props{"plain": "delete", "compacted": "compact"}) {
				configs := map[string]*string{"cleanup.policy": &policy}
				if _, err := r.admin.CreateTopic(t.Context(), 2, 1, configs, topic); err != nil {
					t.Fatal(err)
				}
			}

			var rejections []error
			task := r.runScript(props{}, func(ctx context.Context, task connect.SourceTask) (err error) {
				for _, topic := range []string{"compacted", "plain"} {
					keyed := func(value string) *connect.SourceRecord {
						return &connect.SourceRecord{
							Record: connect.Record{Topic: topic, HasPartition: true, Key: value, Value: value},
						}
					}
					keyless := &connect.SourceRecord{
						Record:        connect.Record{Topic: topic, Value: "all"},
						AllPartitions: true,
						NeedsKey:      func(cause error) { rejections = append(rejections, cause) },
					}
					err = errors.Join(err, task.Emit(ctx, keyed("before")), task.Emit(ctx, keyless))
					for range 2 { // the topic's answer to the first is remembered
						single := keyed("one")
						single.Key = nil
						single.NeedsKey = keyless.NeedsKey
						err = errors.Join(err, task.Emit(ctx, single))
					}
					err = errors.Join(err, task.Emit(ctx, keyed("after")))
				}
				return err
			})
			equal(t, task.Trace, "")
			equal(t, len(rejections), 3)
			contains(t, fmt.Sprint(rejections), "topic compacted", "cleanup.policy=compact")

			for topic, want := range map[string][]string{
				"compacted": {"0 0 before", "0 1 after"},
				"plain":     {"0 0 before", "0 1 all", "0 2 one", "0 3 one", "0 4 after", "1 0 all"},
			} {
				var got []string
				seen := map[int32]int{}
				for _, record := range testbed.Consume(t, r.bootstrap, topic, len(want)) {
					got = append(got, fmt.Sprintf("%d %d %s", record.Partition, seen[record.Partition], record.Value))
					seen[record.Partition]++
				}
				slices.Sort(got)
				equal(t, got, want)
			}
		})
	}
}
