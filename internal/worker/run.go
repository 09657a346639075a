package worker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
	"ottla.dev/ottla/internal/worker/store"
	"ottla.dev/ottla/internal/worker/task"
)

// How long Run tries to read the stored offsets for Config.Resuming. It is shorter for an
// exactly-once source, where the open transaction of a crashed run blocks reading until a task
// fences it.
const (
	resumingTimeout            = 10 * time.Second
	resumingTimeoutExactlyOnce = 2 * time.Second
)

// Run runs one connector in the foreground, without a group or a REST interface, as `ottla connect run` does. The
// config must have a name, and is stored nowhere. A source's offsets are in the worker's offsets topic and a sink's in
// its consumer group, so a later Run or a Worker continues from them.
//
// Tasks that fail restart with back-off. When ctx ends or all tasks of a source have finished, Run commits the offsets
// and returns the error of that commit, if any. It also returns an error if the config is invalid, if the cluster is
// unreachable at the start, or if the offsets topic loses records.
//
// Run calls onStatus, unless it is nil, after each change of state, every second, and before it returns.
func Run(ctx context.Context, cfg Config, connectorConfig map[string]string, onStatus func(Status)) error {
	rt, err := openRuntime(ctx, cfg, false)
	if err != nil {
		return err
	}
	defer rt.offsets.Close()
	if err := rt.checkNoRehearsal(ctx); err != nil {
		return err
	}

	// Validate first, so that a mistake in the config does not cost the user the offsets that Config.ResetOffsets
	// deletes.
	p, err := rt.prepare(connectorConfig)
	if err != nil {
		return err
	}
	rt.validate(ctx, p)
	if err := connect.Errors(p.Problems); err != nil {
		return fmt.Errorf("invalid connector config: %w", err)
	}
	// Warn if the offsets topic has lost records since the previous run.
	if !p.IsSink() {
		defer rt.keepWitnessWithoutGroup(ctx, p)()
	}
	if err := task.Protect(func() error { return rt.startingOffsets(ctx, p) }); err != nil {
		return fmt.Errorf("cannot reset the offsets: %s", p.redact(err.Error()))
	}

	f := &foreground{runtime: rt, raw: connectorConfig, changed: wakeup.New()}
	closers, err := rt.register(nil, f.runners)
	if err != nil {
		return err
	}
	for _, unregister := range closers {
		defer unregister()
	}
	for _, warning := range p.warnings() {
		rt.log.Warn("connector property "+warning, "connector", p.name)
	}

	// The connector's runner starts the tasks. This goroutine only reports their status until it is time to stop.
	connector := rt.start(store.Unit{Connector: p.name, Task: store.NoTask}, store.Running, f.notify, f.runConnector)
	report := func() (finished bool) {
		status := Status{
			Name:      p.name,
			Connector: connector.status(),
			Tasks:     []TaskStatus{},
			Type:      rt.kind(connectorConfig),
		}
		for i, r := range f.runners() {
			status.Tasks = append(status.Tasks, TaskStatus{ID: i, State: r.status()})
		}
		if onStatus != nil {
			onStatus(status)
		}
		return len(status.Tasks) > 0 &&
			!slices.ContainsFunc(status.Tasks, func(t TaskStatus) bool { return !t.Details.Finished })
	}

	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for ctx.Err() == nil && rt.offsets.Err() == nil && !report() {
		select {
		case <-ctx.Done():
		case <-f.changed:
		case <-tick.C:
		}
	}

	// Stop the connector before its tasks, so that it cannot start new tasks.
	defer report()
	ctx = context.WithoutCancel(ctx) // each runner has its own timeout for stopping
	if err := stopAll(ctx, []*runner{connector}); err != nil {
		return err
	}
	if err := stopAll(ctx, f.runners()); err != nil {
		return err
	}
	stopErrs := []error{rt.offsets.Err()}
	for _, r := range f.runners() {
		stopErrs = append(stopErrs, r.stopErr)
	}
	return errors.Join(stopErrs...)
}

// startingOffsets resets or reports the connector's offsets, as Config requests. Only a reset can fail.
func (rt *runtime) startingOffsets(ctx context.Context, p *prepared) error {
	switch {
	case rt.cfg.ResetOffsets && p.IsSink():
		return rt.withGroup(p, func(admin *kadm.Client, group string) error {
			return alterSink(ctx, admin, group, nil)
		})
	case rt.cfg.ResetOffsets:
		return rt.alterSource(ctx, p, int(p.Common.Int("tasks.max")), nil)
	case rt.cfg.Resuming == nil:
		return nil
	}

	limit := resumingTimeout
	if rt.settings.exactlyOnce() && !p.IsSink() || p.Connector.PrefersTransactions {
		limit = resumingTimeoutExactlyOnce
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if offsets, _ := rt.readOffsets(ctx, p); len(offsets) > 0 { // the tasks report errors
		for i, o := range offsets {
			offsets[i] = Offset{
				Partition: []byte(p.redact(string(o.Partition))),
				Offset:    []byte(p.redact(string(o.Offset))),
			}
		}
		rt.cfg.Resuming(offsets)
	}
	return nil
}

// foreground is the state of Run. It takes the place of the config topic and the group: the
// connector's runner starts the task runners itself.
type foreground struct {
	*runtime
	raw     map[string]string
	changed wakeup.Signal
	configs []map[string]string // the current task configs; used only by the connector's runner

	mu    sync.Mutex
	tasks []*runner
}

func (f *foreground) notify() { f.changed.Raise() }

func (f *foreground) runners() []*runner {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.tasks
}

func (f *foreground) runConnector(ctx context.Context, r *runner) error {
	p, err := r.prepare(httpauth.Actor{}, f.raw)
	if err != nil {
		return err
	}
	for range retry.Every(p.tasksInterval()).Loop(ctx) {
		configs, err := f.divide(ctx, p, f.raw, &r.meter)
		if err == nil && !sameTasks(configs, f.configs) {
			err = f.replaceTasks(ctx, p, configs)
		}
		if err != nil {
			return err
		}
		r.healthy()
		if p.tasksInterval() == 0 {
			break
		}
	}
	return nil
}

// replaceTasks stops all old tasks before it starts any new task, because source partitions may move between tasks.
func (f *foreground) replaceTasks(ctx context.Context, p *prepared, configs []map[string]string) error {
	if err := stopAll(ctx, f.runners()); err != nil {
		return err
	}
	f.configs = nil // if a step below fails, the next attempt must not find the tasks unchanged

	// Nothing records how many tasks an earlier run had, so fence as many as tasks.max allows. A
	// single task fences its predecessor itself.
	if limit := int(p.Common.Int("tasks.max")); f.settings.exactlyOnce() && !p.IsSink() && limit > 1 {
		if err := f.fence(ctx, p, limit); err != nil {
			return err
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	f.configs = configs
	f.tasks = nil

	// Without a group, no other worker can take a task over or replace its config.
	always := func(context.Context) error { return nil }
	for i, config := range configs {
		attempt := func(ctx context.Context, r *runner) error {
			return r.runTask(ctx, httpauth.Actor{}, config, always, always)
		}
		unit := store.Unit{Connector: p.name, Task: i}
		f.tasks = append(f.tasks, f.start(unit, store.Running, f.notify, attempt))
	}
	f.notify()
	return nil
}
