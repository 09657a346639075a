package incremental_test

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/stale"
	"ottla.dev/ottla/internal/test/wait"
)

// expectMark waits until only topicA has a mark with a cause, or until no topic has a mark for "".
func (r *rig) expectMark(cause string) {
	r.Helper()
	wait.For(r.T, "the mark "+cause, func() error {
		marks, err := operation.Call[stale.Marks](r.Context(), r.client, stale.ListOperation, struct{}{})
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
