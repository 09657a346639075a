package worker_test

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

// Source partition 1 moves from task 1, which is slow to stop, to task 0.
func TestANewSourceTaskWaitsForTheCommitsOfEarlierOnes(t *testing.T) {
	for name, c := range map[string]struct{ workers, tasks int }{
		"one worker":                  {1, 2},
		"one worker and fewer tasks":  {1, 1},
		"two workers":                 {2, 2},
		"two workers and fewer tasks": {2, 1},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.setLimit(3)
			held := make(chan struct{})
			release := sync.OnceFunc(func() { close(held) })
			defer release()
			plugins := connect.Plugins{Connectors: []connect.Connector{{
				Class: "test.CounterConnector",
				Config: connect.ConfigDef{
					{Name: "topic"},
					{Name: "id"},
					{Name: "ids", Type: connect.PropertyList},
					{Name: "finish", Type: connect.PropertyBoolean},
				},
				Tasks: func(_ context.Context, env connect.Env, _ int) (tasks []props, _ error) {
					for _, id := range env.Config.List("ids") {
						tasks = append(tasks, props{"id": id})
					}
					return tasks, nil
				},
				Source: func(ctx context.Context, env connect.Env, task connect.SourceTask) error {
					env.Host.Report(connect.Progress{Activity: "counting " + env.Config.String("id")})
					err := r.count(ctx, env, task)
					if env.Task == 1 {
						<-held
					}
					return err
				},
			}}}
			settings := with(r.props, "offset.flush.interval.ms",
				"600000", "task.shutdown.graceful.timeout.ms", "600000")
			var workers []*workertest.Worker
			shares := map[*workertest.Worker]int{}
			for i := range c.workers {
				workers = append(workers, workertest.Start(t, settings, plugins))
				shares[workers[i]] = 2 / c.workers
			}
			w := workers[0]
			w.Put("c", counter("tasks.max", "2", "ids", "0,1"))
			if first := awaitStatus(w, "c", spread(shares)).Tasks[0]; first.WorkerID != w.ID {
				w = workers[1] // it reports the activity of task 0 without delay
			}
			r.expectCounts(2, 3)

			w.Do("PUT", "/connectors/c/config",
				counter("tasks.max", strconv.Itoa(c.tasks), "ids", strings.Join([]string{"1", "0"}[:c.tasks], ",")),
				nil)
			status := awaitStatus(w, "c", func(s worker.Status) bool {
				return len(s.Tasks) > 0 &&
					(s.Tasks[0].Details.Activity == "counting 1" ||
						strings.HasPrefix(s.Tasks[0].Details.Activity, "waiting"))
			})
			contains(t, status.Tasks[0].Details.Activity, "waiting for the tasks of the previous config")
			release()
			r.setLimit(4)
			for _, value := range r.values("out", 6+c.tasks)[6:] {
				contains(t, value, ":3")
			}
		})
	}
}
