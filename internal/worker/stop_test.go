package worker_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

// Users read the offsets of a stopped connector to continue elsewhere, so they must be final by then.
func TestTheOffsetsOfAStoppedConnectorIncludeItsLastCommit(t *testing.T) {
	r := newRig(t)
	r.setLimit(3)
	stopping := make(chan struct{}, 1)
	held := make(chan struct{})
	release := sync.OnceFunc(func() { close(held) })
	defer release()
	plugins := connect.Plugins{Connectors: []connect.Connector{{
		Class: "test.CounterConnector",
		Config: connect.ConfigDef{
			{Name: "topic"},
			{Name: "id", Default: "0"},
			{Name: "finish", Type: connect.PropertyBoolean},
		},
		Source: func(ctx context.Context, env connect.Env, task connect.SourceTask) error {
			err := r.count(ctx, env, task)
			stopping <- struct{}{}
			<-held
			return err
		},
	}}}
	settings := with(r.props, "offset.flush.interval.ms", "600000", "task.shutdown.graceful.timeout.ms", "600000")
	workers := []*workertest.Worker{workertest.Start(t, settings, plugins), workertest.Start(t, settings, plugins)}
	workers[0].Put("c", counter())
	r.expectCounts(1, 3)
	for _, w := range workers {
		awaitStatus(w, "c", all(1, "RUNNING"))
	}

	expect(workers[0], "PUT /connectors/c/stop", 204, "")
	<-stopping
	for _, w := range workers {
		status := awaitStatus(w, "c", func(s worker.Status) bool { return s.Connector.State != "RUNNING" })
		if len(status.Tasks) != 1 {
			t.Errorf("the task has not committed yet, but the status is %+v", status)
		}
	}

	// The delay only gives a request that does not wait the time to return too early.
	time.AfterFunc(200*time.Millisecond, release)
	var requests sync.WaitGroup
	for _, w := range workers {
		requests.Go(func() { expect(w, "GET /connectors/c/offsets", 200, `{"next":3}`) })
	}
	requests.Wait()
	for _, w := range workers {
		awaitStatus(w, "c", func(s worker.Status) bool { return s.Connector.State == "STOPPED" && len(s.Tasks) == 0 })
	}
}
