package runtime

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/topology"
)

// panicking is a task that panics in one of its methods.
type panicking struct {
	topology.Task
	in string
}

func (p panicking) at(method string) {
	if p.in == method {
		panic("in " + method)
	}
}

func (p panicking) Process(input int, batch []topology.Record) error {
	p.at("Process")
	return p.Task.Process(input, batch)
}

func (p panicking) Advance(int, int64) error {
	p.at("Advance")
	return nil
}

func (p panicking) Tick(int64) error {
	p.at("Tick")
	return nil
}

func (p panicking) Flush() error {
	p.at("Flush")
	return nil
}
func (p panicking) Close() { p.at("Close") }

func TestAPanicFailsOnlyItsApplication(t *testing.T) {
	t.Parallel()
	b := newBed(t, 2)
	b.create(1, "global")
	b.send(10, 2)
	b.produce(&kgo.Record{Topic: "global", Key: []byte("k"), Value: []byte("v")})
	storage, err := OpenStorage(t.TempDir(), 0)
	must(t, err)
	t.Cleanup(func() { must(t, storage.Close()) })
	for _, method := range []string{"Open", "Process", "Advance", "Tick", "Flush", "Close", "Time", "Entry"} {
		p := panicking{Task: funcs{record: func(int, *topology.Record) error { return nil }}, in: method}
		in := b.start(&topology.Topology{
			Watermarks: true,
			Globals: []topology.Global{
				{Topic: "global", Store: "global", Entry: func(r *topology.Record) (key, value []byte, err error) {
					p.at("Entry")
					return r.Key, r.Value, nil
				}},
			},
			Subtopologies: []topology.Subtopology{{
				Inputs: []topology.Input{
					{Topic: "in", Time: func(r *topology.Record) int64 {
						p.at("Time")
						return r.Timestamp
					}},
				},
				Open: func(topology.Context) (topology.Task, error) {
					p.at("Open")
					return p, nil
				},
			}},
		}, Config{ID: method, Storage: storage})
		if method == "Close" {
			in.await(runs(2, 0))
			in.cancel()
		}
		in.fails("panic: in " + method)
		if storage.tasks.Load() != 0 || storage.workers.Load() != 0 {
			t.Errorf("after a panic in %s, %d tasks and %d workers have a share of the memory",
				method, storage.tasks.Load(), storage.workers.Load())
		}
	}
	b.start(wordCount(), Config{Storage: storage})
	b.checkCounts()
}
