package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/worker/store"
	"ottla.dev/ottla/internal/worker/task"
)

const (
	// verifyInterval is how often a verification publishes its progress, and checks whether it should stop.
	verifyInterval = 500 * time.Millisecond
	// verifyStoreTimeout limits the write of a verification's outcome, because a worker that shuts down waits for it.
	verifyStoreTimeout = 10 * time.Second
)

var errVerifyCanceled = errors.New("the verification was canceled")

// A verifyJob is one run of `ottla connect verify`, which compares a connector's tables with its topics and can repair
// them. That can take far longer than a REST request, so the job runs in the background. It publishes its progress and
// result in the status topic, where it also finds a request to cancel.
//
// A sink's job starts in runSink, and needs no task. A source's job starts in onTaskRequest, because it reads the
// tables through the running task. After a repair the job compares again, so the result shows what the repair has
// really achieved.
type verifyJob struct {
	w         *Worker
	connector string
	run       store.VerifyRun
	meter     task.Meter
	redact    func(string) string // nil until the config is resolved
}

// onTaskRequest commits, or runs a verification with the task of a source. ctx ends with the task's attempt.
func (w *Worker) onTaskRequest(ctx context.Context, p *prepared, capture *task.Capture, request store.TaskRequest) {
	if request.Kind == commitKind {
		commitOnRequest(ctx, capture, request)
		return
	}
	var options verifyOptions
	if request.Kind != verifyKind || json.Unmarshal(request.Options, &options) != nil || p.Connector.Verify == nil {
		capture.Acknowledge(request.ID, nil, fmt.Errorf("the task does not support the request %.50q", request.Kind))
		return
	}
	// The worker that got the REST request has stored the run, and this worker may not have read it yet.
	err := w.statuses.Sync(ctx)
	stored := w.statuses.Verifications(p.name).Run
	if err == nil && (stored == nil || stored.ID != options.ID) {
		err = errors.New("another verification has replaced this one")
	}
	capture.Acknowledge(request.ID, nil, err)
	// A task that has restarted gets the request again, and must not repeat a run that has begun.
	if err != nil || stored.Taken || stored.State != connectstatus.VerifyRunning {
		return
	}
	job := &verifyJob{w: w, connector: p.name, run: *stored}
	// Whether to repair is taken from the request, because more principals may write to the status topic than to the
	// config topic.
	job.run.Repair = options.Repair
	job.execute(ctx, p, task.VerifyOptions{Capture: capture}, func() error { return nil })
}

// runSink verifies a sink with the rights of its owner. The job stops if the sink's config changes.
func (j *verifyJob) runSink(ctx context.Context, c store.Connector) {
	w := j.w
	p, err := w.prepareConnector(c)
	if err == nil {
		j.redact = p.redact
		p.owner, err = w.configOwner(c)
	}
	if err == nil {
		err = connect.Errors(p.Problems)
	}
	if err != nil {
		j.finish(ctx, nil, err)
		return
	}
	options := task.VerifyOptions{IsRunning: j.isSinkRunning, Held: j.held, OtherWriters: j.otherWriters}
	j.execute(ctx, p, options, func() error {
		if now, _ := w.configs.Get(c.Name); !maps.Equal(now.Config, c.Config) {
			return errors.New("the connector's config has changed")
		}
		return nil
	})
}

func (j *verifyJob) isSinkRunning() bool {
	c, exists := j.w.configs.Get(j.connector)
	if !exists || c.Target != store.Started {
		return false
	}
	state := j.w.status(c).Total().State
	return state != store.Failed && state != store.Paused
}

func (j *verifyJob) held() []connectstatus.Table {
	c, _ := j.w.configs.Get(j.connector)
	return j.w.status(c).Held()
}

// execute runs the job to its end. check returns an error if it should stop.
func (j *verifyJob) execute(lifetime context.Context, p *prepared, options task.VerifyOptions, check func() error) {
	j.redact = p.redact
	j.run.Taken = true
	ctx, stop := context.WithCancelCause(lifetime)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		stop(j.watch(ctx, check))
	}()

	var tables []connectstatus.VerifiedTable
	options.Repair = j.run.Repair
	// failIfAnonymous stores its cancel function in the prepared config. Use a copy, because a source's running task
	// has its own function in the original.
	own := *p
	err := own.failIfAnonymous(ctx, func(ctx context.Context) (err error) {
		tables, err = j.compare(ctx, &own, options)
		return err
	})
	// Replace a bare "context canceled" with the reason.
	switch {
	case err != nil && lifetime.Err() != nil:
		err = errors.New("the connector's task or its worker has stopped")
	case err != nil && ctx.Err() != nil:
		err = context.Cause(ctx)
	}
	stop(nil)
	<-watched
	j.finish(lifetime, tables, err)
}

// compare returns the tables as they are after any repair.
func (j *verifyJob) compare(
	ctx context.Context, p *prepared, options task.VerifyOptions,
) (_ []connectstatus.VerifiedTable, err error) {
	cfg := task.Config{
		Spec:           p.Spec,
		Env:            j.w.env(p, store.NoTask, &j.meter),
		Meter:          &j.meter,
		CommitInterval: j.w.settings.Millis("offset.flush.interval.ms"),
	}
	if cfg.Consumer, err = j.w.client(p, "consumer", store.NoTask); err != nil {
		return nil, err
	}
	if !p.IsSink() { // only a source's producer settings are known to reach its topics
		cfg.Consumer = options.Capture.Producer
	}
	first, err := task.Verify(ctx, cfg, options)
	if err != nil {
		return nil, err
	}
	last := first
	if hasRepaired(first) {
		if last, err = compareRepaired(ctx, cfg, options, first); err != nil {
			return nil, fmt.Errorf("cannot compare again after the repair: %w", err)
		}
	}
	return verifiedTables(first, last, p.IsSink() && !j.isSinkRunning()), nil
}

// compareRepaired compares again after a repair. A sink's repair cannot insert a child row before it has inserted the
// parent into another table, so it is repeated while it reduces the differences.
func compareRepaired(
	ctx context.Context, cfg task.Config, options task.VerifyOptions, before []connect.Comparison,
) ([]connect.Comparison, error) {
	const maxRounds = 10
	options.Repair = cfg.Spec.IsSink()
	for round := 1; ; round++ {
		after, err := task.Verify(ctx, cfg, options)
		if err != nil || !options.Repair || !hasRepaired(after) {
			return after, err
		}
		// Once the repair makes no progress, one last round only compares.
		options.Repair = differences(after) < differences(before) && round < maxRounds
		before = after
	}
}

// watch publishes the progress until ctx ends, or returns why the job must stop.
func (j *verifyJob) watch(ctx context.Context, check func() error) error {
	tick := time.NewTicker(verifyInterval)
	defer tick.Stop()
	var published, member string
	for {
		if j.isReplaced() || j.w.statuses.Verifications(j.connector).Canceled == j.run.ID {
			return errVerifyCanceled
		}
		if err := check(); err != nil {
			return err
		}
		d := j.meter.Details()
		j.run.Activity = j.redact(d.Activity)
		j.run.Done = d.Done
		j.run.Total = d.Total
		j.run.Unit = d.Unit
		// Publish also when the worker has a new member ID, because a run with the old ID counts as failed. After a
		// failed write, the next tick tries again.
		if (j.run.Progress() != published || j.w.memberID() != member) && j.publish(ctx) == nil {
			published = j.run.Progress()
			member = j.run.Member
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// isReplaced reports whether the connector has been deleted, or has a later verification.
func (j *verifyJob) isReplaced() bool {
	_, exists := j.w.configs.Get(j.connector)
	stored := j.w.statuses.Verifications(j.connector).Run
	return !exists || stored == nil || stored.ID != j.run.ID
}

func (w *Worker) memberID() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.plan.Member
}

func (j *verifyJob) publish(ctx context.Context) error {
	j.run.Member = j.w.memberID()
	return j.w.statuses.PutVerifyRun(ctx, j.connector, j.run)
}

// finish stores the outcome, also after ctx has ended.
func (j *verifyJob) finish(ctx context.Context, tables []connectstatus.VerifiedTable, failure error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), verifyStoreTimeout)
	defer cancel()
	// Do not overwrite a later run, or leave records behind for a deleted connector.
	if j.isReplaced() {
		return
	}
	if j.redact == nil {
		j.redact = func(text string) string { return text }
	}
	v := &j.run.Verification
	*v = connectstatus.Verification{ID: v.ID, Repair: v.Repair, Started: v.Started, Finished: time.Now().UnixMilli()}
	if failure == nil && len(tables) == 0 {
		failure = errors.New("the connector has no table to compare")
	}
	if failure == nil {
		summarize(v, tables, j.redact)
		failure = j.w.statuses.PutVerifyResult(ctx, j.connector, *v)
	}
	switch {
	case errors.Is(failure, errVerifyCanceled):
		v.State = connectstatus.VerifyCanceled
	case failure != nil:
		v.State = connectstatus.VerifyFailed
		v.Error = fmt.Sprintf("%.*s", maxTrace, j.redact(failure.Error()))
	}
	j.w.log.Info("verification ended", "connector", j.connector, "state", v.State, "equal", v.Equal,
		"differences", v.Differences(), "repaired", v.Repaired, "error", v.Error)
	if err := j.publish(ctx); err != nil {
		j.w.log.Warn("cannot store the end of a verification", "connector", j.connector, "error", err)
	}
}
