package worker_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

func TestWorkerFailsWhenAnInternalTopicIsRecreated(t *testing.T) {
	for _, kind := range []string{"config", "offset", "status"} {
		t.Run(kind, func(t *testing.T) {
			r := newRig(t)
			w, err := worker.Open(t.Context(),
				workertest.Config(with(r.props, kind+".storage.topic", "lost"), r.plugins()))
			if err != nil {
				t.Fatal(err)
			}
			defer w.Close(context.Background())
			testbed.Recreate(t, r.bootstrap, "lost", "compact")
			select {
			case err := <-w.Failed():
				contains(t, err.Error(), "topic lost was truncated or deleted")
				contains(t, err.Error(), "check the connectors' configs and offsets")
			case <-time.After(testbed.Timeout):
				t.Error("the worker still runs")
			}
		})
	}
}

func TestRunFailsWhenTheOffsetsTopicIsRecreated(t *testing.T) {
	r := newRig(t)
	ctx, cancel := context.WithTimeout(t.Context(), testbed.Timeout)
	defer cancel()
	recreate := sync.OnceFunc(func() { testbed.Recreate(t, r.bootstrap, "lost", "compact") })
	cfg := workertest.Config(with(r.props, "offset.storage.topic", "lost"), r.plugins())
	err := worker.Run(ctx, cfg, counter("name", "c"), func(worker.Status) { recreate() })
	contains(t, fmt.Sprint(err), "topic lost was truncated or deleted")
	if ctx.Err() != nil {
		t.Error("Run has not returned by itself")
	}
}
