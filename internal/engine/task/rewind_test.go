package task

import "testing"

// The watermark waits for the end of the history, which a truncated log may never reach again.
func TestRewindShortensTheHistory(t *testing.T) {
	for end, want := range map[int64]int64{100: 90, 80: 80, unknownEnd: unknownEnd} {
		task := &Task{inputs: []input{{present: true, next: 95, end: -1, history: history{end: end}}}}
		task.Rewind(0, 90)
		if got := task.inputs[0].history.end; got != want {
			t.Errorf("a history that ended at %d ends at %d, want %d", end, got, want)
		}
	}
}
