package worker

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/worker/spec"
	"ottla.dev/ottla/internal/worker/store"
)

// This file serves /connectors/NAME/verify. A verification compares a connector's tables with its topics, which can
// take long, so POST only starts it, GET shows its progress and result, and DELETE cancels it. Its state is in the
// status topic, so the three requests may reach different workers.
//
// A sink is verified on the worker that gets the POST. A source is verified where its task runs, because only the task
// can read rows that are consistent with its stream of changes.

// verifyKind is the kind of the store.TaskRequest that starts the verification of a source.
const verifyKind = "verify"

// VerifyRequest is the body of POST /connectors/NAME/verify, which is optional.
type VerifyRequest struct {
	Repair bool `json:"repair"`
}

// verifyOptions is the options of a request of verifyKind.
type verifyOptions struct {
	ID string `json:"id"` // of the run
	VerifyRequest
}

func (w *Worker) verifyEndpoints() map[string]endpoint {
	java := rejectJava("cannot verify it")
	return map[string]endpoint{
		"GET":    w.either(w.getVerify, java),
		"POST":   w.either(w.postVerify, java),
		"DELETE": w.either(w.deleteVerify, java),
	}
}

// verifications returns the connector that the path names, with its latest run and result.
func (w *Worker) verifications(r request) (c store.Connector, v connectstatus.Verifications, err error) {
	if c, err = w.connector(r); err != nil {
		return c, v, err
	}
	if err := w.statuses.Sync(r.Context()); err != nil {
		return c, v, err
	}
	stored := w.statuses.Verifications(c.Name)
	v.Result = stored.Result
	if stored.Run == nil {
		return c, v, nil
	}
	v.Latest = new(stored.Run.Verification)
	w.mu.Lock()
	defer w.mu.Unlock()
	// A worker that crashes leaves its run as "running", which would block all later runs. Only a worker that is in the
	// group itself knows the members.
	_, isMember := w.plan.Workers[stored.Run.Member]
	if v.Latest.State == connectstatus.VerifyRunning && !isMember && w.plan.Member != "" {
		v.Latest.State = connectstatus.VerifyFailed
		v.Latest.Error = "its worker has left the group"
	}
	return c, v, nil
}

// settledVerifications is like verifications, but waits for the end of a run that has its result. A job stores the
// result first, so `verify` can return, and a script's `verify --repair` arrive, before the job has stored its end.
func (w *Worker) settledVerifications(r request) (c store.Connector, v connectstatus.Verifications, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), verifyStoreTimeout)
	defer cancel()
	retry.Every(10*time.Millisecond).Until(ctx, func() bool {
		c, v, err = w.verifications(r)
		isEnding := v.Latest != nil && v.Result != nil && v.Latest.ID == v.Result.ID &&
			v.Latest.State == connectstatus.VerifyRunning
		return err != nil || !isEnding
	})
	return c, v, err
}

func (w *Worker) getVerify(r request) (int, any, error) {
	_, v, err := w.verifications(r)
	return http.StatusOK, v, err
}

func (w *Worker) deleteVerify(r request) (int, any, error) {
	c, v, err := w.verifications(r)
	if err == nil && v.Latest != nil && v.Latest.State == connectstatus.VerifyRunning {
		err = w.statuses.CancelVerifyRun(r.Context(), c.Name, v.Latest.ID)
	}
	return http.StatusNoContent, nil, err
}

func (w *Worker) postVerify(r request) (int, any, error) {
	var body VerifyRequest
	if err := r.decodeOptional(&body); err != nil {
		return 0, nil, err
	}
	c, earlier, err := w.settledVerifications(r)
	if err != nil {
		return 0, nil, err
	}
	isSink, err := w.checkVerifiable(c, body)
	if err != nil {
		return 0, nil, err
	}
	// A canceled run may take a moment to stop, but does not block a new run.
	if latest := earlier.Latest; latest != nil && latest.State == connectstatus.VerifyRunning &&
		latest.ID != w.statuses.Verifications(c.Name).Canceled {
		return 0, nil, reject(http.StatusConflict, "connector %s is being verified (%s); wait for that, or stop it "+
			"with `ottla connect verify --cancel`", c.Name, latest.Progress())
	}

	job := &verifyJob{w: w, connector: c.Name}
	job.run.Verification = connectstatus.Verification{
		ID:      rand.Text(),
		State:   connectstatus.VerifyRunning,
		Repair:  body.Repair,
		Started: time.Now().UnixMilli(),
	}
	started := job.run.Verification
	if err = job.publish(r.Context()); err == nil {
		err = w.statuses.Sync(r.Context()) // a job that does not find its own record stops
	}
	switch {
	case err != nil:
	case isSink:
		err = w.startSinkVerification(r.Context(), c, job)
	default:
		options, _ := json.Marshal(verifyOptions{started.ID, body}) // strings and booleans always encode
		_, err = w.sendRequest(r, store.TaskRequest{Kind: verifyKind, Options: options})
	}
	// The run may be stored already, and must not stay "running".
	if err != nil {
		job.finish(r.Context(), nil, err)
	}
	return http.StatusAccepted, started, err
}

func (w *Worker) checkVerifiable(c store.Connector, body VerifyRequest) (isSink bool, _ error) {
	class, err := spec.FindConnector(w.cfg.Plugins.Connectors, c.Config["connector.class"])
	switch {
	case err != nil:
		return false, reject(http.StatusBadRequest, "%v", err)
	case class.Verify == nil:
		return false, reject(http.StatusBadRequest, "connector %s cannot be verified, because %s keeps no copy of a "+
			"table that it can compare; change capture and the JDBC and Iceberg sinks do", c.Name, class.Class)
	case body.Repair && w.rehearsal.Load():
		return false, reject(http.StatusConflict, "a rehearsal of a restore must not write to other systems")
	}
	return class.Sink != nil, nil
}

func (w *Worker) startSinkVerification(ctx context.Context, c store.Connector, job *verifyJob) error {
	select {
	case w.verifyJobs <- func(ctx context.Context) { job.runSink(ctx, c) }:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// verifyLoop runs the verifications and cut-overs of sinks, which outlast their requests but not the worker.
func (w *Worker) verifyLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case run := <-w.verifyJobs:
			w.background.Go(func() { run(ctx) })
		}
	}
}
