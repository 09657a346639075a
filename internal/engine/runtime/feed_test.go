package runtime

import (
	"io"
	"testing"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
)

func TestQuietSpanStartsAgainAfterAnOutage(t *testing.T) {
	var f feed
	for _, step := range []struct {
		name   string
		sent   int64
		result fetch.Result
		want   task.Quiet
	}{
		{name: "first", sent: 10_000, want: task.Quiet{Since: 10_000, Until: 10_000}},
		{name: "next", sent: 10_200, want: task.Quiet{Since: 10_000, Until: 10_200}},
		{name: "after a stall", sent: 25_000, want: task.Quiet{Since: 25_000, Until: 25_000}},
		{name: "failed", sent: 25_200, result: fetch.Result{Err: io.EOF}},
		{name: "recovered", sent: 25_400, want: task.Quiet{Since: 25_400, Until: 25_400}},
		{name: "open transaction", sent: 25_600, result: fetch.Result{HighWatermark: 1}},
	} {
		f.noteQuiet(&step.result, step.sent)
		if f.quiet != step.want {
			t.Errorf("%s: got %+v, want %+v", step.name, f.quiet, step.want)
		}
	}
}
