package incremental_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/stale"
	"ottla.dev/ottla/internal/test/wait"
)

// expectMark waits until only topicA has a mark with a cause, or until no topic has a mark for "".
func (r *rig) expectMark(cause string) {
	r.Helper()
	wait.For(r.T, "the mark "+cause, func() error {
		all := stale.ListRequest{Ended: true}
		marks, err := operation.Call[stale.Marks](r.Context(), r.client, stale.ListOperation, all)
		if marks[topicA].Cause != cause || len(marks) != min(len(cause), 1) {
			return fmt.Errorf("the marks are %v", marks)
		}
		return err
	})
}

func TestTopicIsMarkedAsStaleUntilItsRepairHasEnded(t *testing.T) {
	r := newRig(t)
	r.startWithRows()
	r.insert("b", "x", 9)
	r.insert("a", strings.Repeat("x", 2<<20), 2)
	r.expectMark(stale.Suspended)

	// The next task resumes the table, but cannot finish reading it.
	r.replace("a", "", map[int]string{1: "x"})
	r.locked(func() { r.chunks = 0 })
	r.worker.Put("c", with(r.config, cdc.MaxRowsProperty, "1000"))
	r.expectMark(stale.Unrepaired)
	r.locked(func() { r.chunks = -1 })
	r.expectMark("")
	if records, _ := r.records(topicA); !strings.Contains(strings.Join(records, ", "), "d 3 x") {
		t.Errorf("the mark has ended before the repair's deletes: %q", records)
	}

	r.worker.Put("c", with(r.config, cdc.ExcludeProperty, "s[.]a"))
	r.expectMark(stale.Removed)
}

func TestTopicIsMarkedWhileARepairReadsTheRowsThatItLacks(t *testing.T) {
	r := newRig(t)
	r.startWithRows()
	r.locked(func() { r.chunks = 1 })
	r.replace("a", cdc.OutdatedRows, map[int]string{1: "y", 2: "y", 3: "y"})
	r.expectStatus("reading s.a again: 2 of")
	r.expectMark("")

	r.replace("a", cdc.MissingRows, map[int]string{1: "y", 2: "y", 3: "y", 4: "y"})
	r.expectMark(stale.Refilling)
	r.locked(func() { r.chunks = -1 })
	r.expectMark("")
}

func TestEmptyTopicIsMarkedDuringASnapshot(t *testing.T) {
	for name, exists := range map[string]bool{"existing": true, "created by its first row": false} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			if exists {
				_, err := kadm.NewClient(r.client).CreateTopic(r.Context(), 1, 1, nil, topicA)
				r.check(err)
			}
			_, err := kadm.NewClient(r.client).CreateTopic(r.Context(), 1, 1, nil, "p.s.b")
			r.check(err)
			r.check(r.client.ProduceSync(r.Context(), &kgo.Record{Topic: "p.s.b"}).FirstErr())
			r.snapshotEnd = make(chan struct{})
			r.start()
			r.expectMark(stale.Refilling)
			close(r.snapshotEnd)
			r.expectMark("")
		})
	}
}

func TestSnapshotCreatesNoTopicForAnEmptyTable(t *testing.T) {
	r := newRig(t)
	r.snapshotEnd = make(chan struct{})
	r.start()
	r.expectMark(stale.Refilling)
	topics, err := kadm.NewClient(r.client).ListTopics(r.Context())
	if topics.Has("p.s.b") || err != nil {
		t.Errorf("the topics are %v, %v", topics.Names(), err)
	}
}

func TestTopicOfADroppedTableIsReportedUntilItIsDeleted(t *testing.T) {
	r := newRig(t)
	r.startWithRows()
	r.locked(func() { r.dropped = "a" })
	r.expectMark(stale.Dropped)
	r.expectStatus(`topic ` + topicA + ` is not updated, because the table "s.a" was dropped or renamed`)
	// SQL would reject the table for a mark in this response, as that of an earlier release does.
	marks, err := operation.Call[stale.Marks](r.Context(), r.client, stale.ListOperation, struct{}{})
	if len(marks) > 0 || err != nil {
		t.Errorf("the marks without the ended topics are %v, %v", marks, err)
	}
	_, err = kadm.NewClient(r.client).DeleteTopic(r.Context(), topicA)
	r.check(err)
	r.expectStatus()
}
