package postgres

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"ottla.dev/ottla/connect"
)

func TestAFullStatusShowsTheNewestEventAndCountsWhatItOmits(t *testing.T) {
	task := &task{catalog: catalog{env: connect.Env{Log: slog.New(slog.DiscardHandler)}}}
	for i := 1; i <= 50; i++ {
		task.warn(fmt.Sprint("event ", i))
		task.setConditions(uint32(i), []string{fmt.Sprint("condition ", i)})
	}
	shown := task.warnings.list()
	for _, want := range []string{
		"event 50",
		"30 earlier warnings are in the worker's log",
		"condition 1",
		"10 more warnings are in the worker's log",
	} {
		if !slices.Contains(shown, want) {
			t.Errorf("the status lacks %q", want)
		}
	}
}
