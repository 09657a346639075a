package task

import (
	"testing"

	"ottla.dev/ottla/internal/engine/topology"
)

type discard struct{ topology.Task }

func (discard) Process(int, []topology.Record) error { return nil }

// Input 1 has its last record at the wall time 1,000. Input 0 then gets a later one.
func TestMaxTaskIdle(t *testing.T) {
	layout, err := topology.NewLayout("app", &topology.Topology{Subtopologies: []topology.Subtopology{{
		Inputs: []topology.Input{{Topic: "a"}, {Topic: "b"}},
		Open:   func(topology.Context) (topology.Task, error) { return discard{}, nil },
	}}})
	if err == nil {
		layout, err = layout.Resolve(func(string) int32 { return 1 })
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		maxIdle, now     int64
		drained, process bool
	}{
		{-1, 1000, false, true},
		{0, 9000, false, false},
		{0, 1000, true, true},
		{500, 1499, true, false},
		{500, 1500, true, true},
		{500, 9000, false, false},
	} {
		task, err := Open(
			Config{Options: Options{Batch: 1, MaxTaskIdle: c.maxIdle}, Layout: layout, Positions: make([]Position, 2)},
			0)
		if err != nil {
			t.Fatal(err)
		}
		task.Push(0, &topology.Record{Timestamp: 2})
		task.Push(1, &topology.Record{Timestamp: 1})
		if more, err := task.Step(1000); !more || task.Finished(1) != 1 {
			t.Fatalf("%+v: the oldest record was not processed: %v", c, err)
		}
		task.Fetched(1, 1, c.drained)
		if more, err := task.Step(c.now); more != c.process || err != nil {
			t.Errorf("%+v: processed is %v, %v", c, more, err)
		}
	}
}
