package worker_test

import (
	"context"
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
