package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
	"ottla.dev/ottla/internal/worker/store"
	"ottla.dev/ottla/internal/worker/task"
)

const (
	// abandonDelay is how long after a task's grace period its runner still waits. It lets a task
	// that has given up at the end of that period return its own error.
	abandonDelay = time.Second

	// These limit the characters of a text in a status, which must fit into a record of the status topic.
	maxTrace  = 8000
	maxDetail = 1000
)

// runner keeps one unit, a connector or a task, running with one config. Say a sink's database is down for a minute. In
// Kafka Connect, the task would stay FAILED until a user restarted it. A runner starts a new attempt after a growing
// back-off. It shows FAILED until an attempt has proved healthy, so the status does not flip to RUNNING at each
// restart.
//
// Its goroutine lasts until stop is called, even if there is nothing to do, so that the unit keeps
// a status. Each attempt has a goroutine of its own; see try.
type runner struct {
	rt     *runtime
	unit   store.Unit
	meter  task.Meter
	notify func() // called when the state changes or the runner ends
	stop   context.CancelFunc
	done   chan struct{}
	// stopErr is set, before done is closed, if the stop has left work uncommitted.
	stopErr error
	// requests returns the waiting requests. Only the attempts of the task and backOff use it.
	requests func() []store.TaskRequest
	// lastSkip is the expiry time of the latest skip request that has ended a back-off. It keeps the same request from
	// ending the next back-off too.
	lastSkip int64
	// onRequest handles the requests that the source does not handle itself. It is nil outside a group.
	onRequest func(context.Context, *prepared, *task.Capture, store.TaskRequest)
	// watchTables is Worker.watchTables. It is nil outside a group.
	watchTables func(context.Context, *runner, *prepared, <-chan struct{})

	mu           sync.Mutex
	state        string
	healthyState string // the state while it has not failed
	trace        string
	details      store.Details // only the members about failures and finishing
	warnings     []string
	tableWarning string              // of the tableWatch, or ""
	redact       func(string) string // removes the secrets of the latest attempt's config
}

// start runs attempt until the runner is stopped. After attempt returns nil, the runner stays idle.
func (rt *runtime) start(
	unit store.Unit, state string, notify func(), attempt func(context.Context, *runner) error,
) *runner {
	ctx, stop := context.WithCancel(context.Background())
	r := &runner{
		rt:           rt,
		unit:         unit,
		notify:       notify,
		stop:         stop,
		done:         make(chan struct{}),
		requests:     func() []store.TaskRequest { return nil },
		state:        state,
		healthyState: state,
		redact:       func(text string) string { return text },
	}
	if unit.IsTask() && state == store.Running {
		r.state = store.Unassigned // see started
	}
	go func() {
		defer notify() // after done is closed, so that the receiver finds the runner ended
		defer close(r.done)
		r.loop(ctx, attempt)
		<-ctx.Done()
	}()
	return r
}

func (r *runner) ended() bool { return wakeup.IsClosed(r.done) }

func (r *runner) log() *slog.Logger {
	r.mu.Lock()
	defer r.mu.Unlock()
	log := r.rt.logger(r.redact, r.unit.Connector).With("connector", r.unit.Connector)
	if r.unit.IsTask() {
		log = log.With("task", r.unit.Task)
	}
	return log
}

// loop repeats attempt until it succeeds or ctx ends. Unlike in Kafka Connect, FAILED is not final.
func (r *runner) loop(ctx context.Context, attempt func(context.Context, *runner) error) {
	first := r.rt.settings.Millis("ottla.restart.backoff.ms")
	longest := r.rt.settings.Millis("ottla.restart.backoff.max.ms")
	backoff := retry.Backoff{First: first, Max: max(first, longest), Exact: true}
	for {
		started := time.Now()
		err := r.try(ctx, attempt)
		switch {
		case ctx.Err() != nil:
			if errors.As(err, new(*task.StopError)) {
				r.mu.Lock()
				r.stopErr = fmt.Errorf("%s: %s", r.unit, r.redact(err.Error()))
				r.mu.Unlock()
			}
			if r.stopErr != nil || err != nil && !errors.Is(err, context.Canceled) {
				r.log().Warn("error while stopping", "error", err)
			}
			return
		case err == nil:
			r.healthy()
			return
		}

		// The back-off starts over only after an attempt that was healthy and outlasted the longest
		// wait. A task that fails soon after each recovery keeps slowing down.
		if r.status().State != store.Failed && time.Since(started) > longest {
			backoff.Reset()
		}
		wait := backoff.Next()
		r.log().Error("failed; restarting after a back-off", "error", err, "wait", wait)
		r.fail(err, time.Now().Add(wait))
		if r.backOff(ctx, wait) != nil {
			return
		}
	}
}

// try runs one attempt. If the connector ignores the end of its context, try abandons the goroutine after the grace
// period, so that it cannot block the worker. The attempt's Kafka clients have stopped by then.
func (r *runner) try(ctx context.Context, attempt func(context.Context, *runner) error) error {
	result := make(chan error, 1) // buffered, so that an abandoned attempt can still end
	go func() { result <- task.Protect(func() error { return attempt(ctx, r) }) }()
	late, cancel := task.Linger(ctx, r.rt.settings.Millis("task.shutdown.graceful.timeout.ms")+abandonDelay)
	defer cancel()
	select {
	case err := <-result:
		return err
	case <-late.Done():
		return &task.StopError{
			Err: errors.New("the connector did not stop within task.shutdown.graceful.timeout.ms and was abandoned"),
		}
	}
}

// fail enters the state FAILED, which lasts through the next attempts until one calls healthy.
func (r *runner) fail(err error, restart time.Time) {
	defer r.notify()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.state = store.Failed
	r.trace = fmt.Sprintf("%.*s", maxTrace, r.redact(err.Error()))
	r.details.Failures++
	r.details.RestartTime = restart.UnixMilli()
	r.details.FailedRecord = ""
	if record := (*task.RecordError)(nil); errors.As(err, &record) {
		r.details.FailedRecord = fmt.Sprintf("%.*s", maxDetail, r.redact(record.Position))
	}
	r.meter.SetError(r.trace)
}

// started makes a new task RUNNING. As in Kafka Connect, it is UNASSIGNED until then. A task that has failed stays
// FAILED until it calls healthy.
func (r *runner) started() {
	defer r.notify()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state == store.Unassigned {
		r.state = r.healthyState
	}
}

// healthy ends the state FAILED.
func (r *runner) healthy() {
	r.mu.Lock()
	recovered := r.state == store.Failed
	r.state = r.healthyState
	r.trace = ""
	r.details.RestartTime = 0
	r.details.FailedRecord = ""
	r.mu.Unlock()
	if recovered {
		r.log().Info("recovered")
		r.notify()
	}
}

// setTableWarning replaces the warning about new tables. An empty text removes it.
func (r *runner) setTableWarning(text string) {
	defer r.notify()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tableWarning = text
}

// status combines the meter's values with the runner's own. The meter holds texts as the connector
// wrote them, so they are redacted here.
func (r *runner) status() store.State {
	d := r.meter.Details()
	r.mu.Lock()
	defer r.mu.Unlock()
	d.Failures = r.details.Failures
	d.RestartTime = r.details.RestartTime
	d.FailedRecord = r.details.FailedRecord
	d.Finished = r.details.Finished
	d.LastError = fmt.Sprintf("%.*s", maxDetail, r.redact(d.LastError))
	d.Activity = r.redact(d.Activity)
	d.Warnings = slices.Concat(r.warnings, d.Warnings)
	if r.tableWarning != "" {
		d.Warnings = append(d.Warnings, r.tableWarning)
	}
	for i := range d.Warnings {
		d.Warnings[i] = r.redact(d.Warnings[i])
	}
	d.Findings = slices.Clone(d.Findings)
	for i, f := range d.Findings {
		d.Findings[i].Subject = r.redact(f.Subject)
		d.Findings[i].What = r.redact(f.What)
		d.Findings[i].Fix = r.redact(f.Fix)
	}
	d.Tables = slices.Clone(d.Tables)
	for i := range d.Tables {
		d.Tables[i].Detail = fmt.Sprintf("%.*s", maxDetail, r.redact(d.Tables[i].Detail))
	}
	// Warn about each topic that a sink cannot write, unless the trace already describes the only such topic.
	if isInTrace := r.state == store.Failed && len(d.Tables) == 1; !isInTrace {
		d.Warnings = append(heldWarnings(d.Tables), d.Warnings...)
	}
	return store.State{
		State:    r.state,
		Trace:    r.trace,
		WorkerID: r.rt.cfg.WorkerID,
		Version:  r.rt.cfg.Version,
		Details:  d,
	}
}

// prepare resolves a config for an attempt, so that a restart picks up rotated secrets.
func (r *runner) prepare(owner httpauth.Actor, raw map[string]string) (*prepared, error) {
	p, err := r.rt.prepare(raw)
	if err != nil {
		return nil, err
	}
	p.owner = owner
	r.mu.Lock()
	defer r.mu.Unlock()
	r.redact = p.redact
	if !r.unit.IsTask() {
		r.warnings = p.warnings()
	}
	if err := connect.Errors(p.Problems); err != nil {
		return nil, fmt.Errorf("invalid connector config: %w", err)
	}
	return p, nil
}

// runTask is one attempt of a task. See task.Config for confirm and fenced.
func (r *runner) runTask(
	ctx context.Context, owner httpauth.Actor, raw map[string]string, confirm, fenced func(context.Context) error,
) error {
	p, err := r.prepare(owner, raw)
	if err != nil {
		return err
	}
	// The worker may have lost its group membership during a back-off, and another worker may run the task.
	if err := confirm(ctx); err != nil {
		return err
	}
	return p.failIfAnonymous(ctx, func(ctx context.Context) error { return r.runPrepared(ctx, p, confirm, fenced) })
}

// runPrepared builds the task.Config of an attempt, and runs the task.
func (r *runner) runPrepared(
	ctx context.Context, p *prepared, confirm, fenced func(context.Context) error,
) (err error) {
	rt := r.rt
	s := r.rt.settings
	r.meter.Report(connect.Progress{}) // the meter outlives attempts, so clear the last activity
	cfg := task.Config{
		Spec:           p.Spec,
		Env:            rt.env(p, r.unit.Task, &r.meter),
		Meter:          &r.meter,
		Redact:         p.redact,
		CommitInterval: s.Millis("offset.flush.interval.ms"),
		Session:        s.Millis("session.timeout.ms"),
		Grace:          s.Millis("task.shutdown.graceful.timeout.ms"),
		CreateTopics:   s.Bool("topic.creation.enable"),
		Confirm:        confirm,
		Fenced:         fenced,
		Started:        r.started,
		Healthy:        r.healthy,
		Requests:       r.requests,
		Responded:      r.notify,
	}
	if onRequest := r.onRequest; onRequest != nil {
		cfg.OnRequest = func(ctx context.Context, c *task.Capture, sent store.TaskRequest) {
			onRequest(ctx, p, c, sent)
		}
	}
	if watch := r.watchTables; watch != nil && p.WatchesTables() {
		cfg.WatchTables = func(ctx context.Context, changed <-chan struct{}) { watch(ctx, r, p, changed) }
	}
	for kind, c := range map[string]*task.Client{
		"producer": &cfg.Producer, "consumer": &cfg.Consumer, "admin": &cfg.Admin,
	} {
		if *c, err = rt.client(p, kind, r.unit.Task); err != nil {
			return err
		}
	}

	if err := rt.skipSecretTopics(ctx, p, cfg.Consumer); err != nil {
		return err
	}

	// A sink needs the connections that it shares while it is idle, and a source needs its offsets topic.
	var release func()
	if p.IsSink() {
		cfg.Shared, release, err = rt.shared(p, cfg.Consumer)
	} else {
		cfg.Offsets, release, err = rt.witnessedOffsets(ctx, p)
	}
	if err != nil {
		return err
	}
	defer release()
	cfg.OptionalTransactions = rt.prefersTransactions(p, cfg.Producer.Config)
	if cfg.OptionalTransactions || !p.IsSink() && s.exactlyOnce() {
		cfg.TransactionalID = rt.transactionalID(p.name, r.unit.Task)
	}

	cfg.Env.Log.Info("task starting")
	if err := task.Run(ctx, cfg); err != nil || ctx.Err() != nil {
		return err
	}

	// Only a source that has reached the end of its data returns nil without being stopped.
	cfg.Env.Log.Info("task finished")
	defer r.notify()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.details.Finished = true
	return nil
}
