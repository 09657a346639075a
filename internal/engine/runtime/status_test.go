package runtime

import (
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/topology"
)

func TestTheLagIsNotZeroDuringALongBatch(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1)
	started := make(chan struct{})
	held := make(chan struct{})
	release := sync.OnceFunc(func() { close(held) })
	defer release()
	process := func(int, *topology.Record) error {
		close(started)
		<-held
		return nil
	}
	in := b.start(&topology.Topology{Subtopologies: []topology.Subtopology{{
		Inputs: []topology.Input{{Topic: "in"}},
		Open:   func(topology.Context) (topology.Task, error) { return funcs{record: process}, nil },
	}}}, Config{})
	in.await(runs(1, 0))
	b.produce(&kgo.Record{Topic: "in", Value: []byte("slow")})
	<-started
	in.await(func(s Status) bool { return s.Lag > 0 })
	release()
	in.await(func(s Status) bool { return s.Lag == 0 })
}
