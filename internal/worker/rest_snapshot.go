package worker

import (
	"context"
	"crypto/rand"
	"net/http"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/repair"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/errcode"
	"ottla.dev/ottla/internal/worker/spec"
	"ottla.dev/ottla/internal/worker/store"
)

// This file serves POST /connectors/NAME/snapshot, which makes a change capture source read tables again, and has the
// code that sends any request to a task. The HTTP request may reach worker A while the task runs on worker B, and
// workers never call each other. So A writes the request with a random ID to the config topic, waits for the ID to
// appear in the task's status, and then removes the request.

const (
	// responseTimeout is how long a task may take to respond. It leaves time within requestTimeout to report that.
	responseTimeout = time.Minute
	responsePoll    = 25 * time.Millisecond
	// requestLifetime ends a request whose sender has crashed. It is well above responseTimeout, because the workers'
	// clocks may differ.
	requestLifetime = 5 * time.Minute
	// maxWaitingRequests is below the number of responses that a task keeps in its status, so that each sender finds
	// its response.
	maxWaitingRequests = 4
)

// SnapshotRequest is the body of POST /connectors/NAME/snapshot, which is optional.
type SnapshotRequest struct {
	Tables []string `json:"tables"` // empty for all tables
}

func (w *Worker) postSnapshot(r request) (int, any, error) {
	var body SnapshotRequest
	if err := r.decodeOptional(&body); err != nil {
		return 0, nil, err
	}
	response, err := w.sendRequest(r, store.TaskRequest{Kind: store.SnapshotRequest, Tables: body.Tables})
	return http.StatusAccepted, response, err
}

// postStarts serves POST /connectors/NAME/starts. The response follows once the source has caught up with its database,
// and has a connectstatus.Start for each table that the request names.
func (w *Worker) postStarts(r request) (int, any, error) {
	var body SnapshotRequest
	if err := r.decode(&body); err != nil {
		return 0, nil, err
	}
	response, err := w.sendRequest(r, store.TaskRequest{Kind: store.StartRequest, Tables: body.Tables})
	return http.StatusAccepted, response, err
}

// sendRequest passes a request to the task of the connector that the path names, and returns its response.
func (w *Worker) sendRequest(r request, sent store.TaskRequest) (connectstatus.Request, error) {
	id, withdraw, err := w.storeRequest(r, sent, w.checkTakesRequests)
	if err != nil {
		return connectstatus.Request{}, err
	}
	defer withdraw()
	response, err := w.awaitResponse(r, id)
	if response.Error != "" {
		err = rejectAs(response.Code, http.StatusBadRequest, "%s", response.Error)
	}
	return response, err
}

// storeRequest writes a request to the config topic, unless check fails. The caller must call withdraw afterwards. A
// task could otherwise act on the request again after a reset of its offsets, or after the sender has seen an error.
func (w *Worker) storeRequest(
	r request, sent store.TaskRequest, check func(store.Connector) error,
) (id string, withdraw func(), _ error) {
	sent.ID = rand.Text()
	sent.Expires = time.Now().Add(requestLifetime).UnixMilli()
	others := func(c store.Connector) []store.TaskRequest {
		return slices.DeleteFunc(waitingRequests(c), func(other store.TaskRequest) bool { return other.ID == sent.ID })
	}
	err := w.change(r, func(c store.Connector, b *store.Batch) error {
		if len(others(c)) >= maxWaitingRequests {
			return reject(http.StatusConflict, "connector %s has too many waiting requests; try again later", c.Name)
		}
		b.PutRequests(c.Name, append(others(c), sent))
		return check(c)
	})
	withdraw = func() {
		name := r.PathValue("name")
		err := w.update(context.WithoutCancel(r.Context()), func(_ context.Context, b *store.Batch) error {
			if c, exists := w.configs.Get(name); exists {
				b.PutRequests(c.Name, others(c))
			}
			return nil
		})
		if err != nil {
			w.log.Warn("cannot remove a request from the config topic", "connector", name, "error", err)
		}
	}
	return sent.ID, withdraw, err
}

// waitingRequests returns a copy of a connector's unexpired requests.
func waitingRequests(c store.Connector) []store.TaskRequest {
	return slices.DeleteFunc(slices.Clone(c.Requests), func(r store.TaskRequest) bool {
		return r.Expires < time.Now().UnixMilli()
	})
}

// checkTakesRequests returns an error if the connector has no task that could respond, so that the sender need not wait
// for the timeout.
func (w *Worker) checkTakesRequests(c store.Connector) error {
	class, err := spec.FindConnector(w.cfg.Plugins.Connectors, c.Config["connector.class"])
	if err != nil {
		return reject(http.StatusBadRequest, "%v", err)
	}
	if _, captures := class.Config.Lookup(repair.ModeProperty); !captures {
		return reject(http.StatusBadRequest,
			"connector %s does not capture the changes of tables, so it cannot read one again", c.Name)
	}
	status := w.status(c)
	switch total := status.Total(); {
	case c.Target == store.Paused, total.State == store.Paused && w.rehearsal.Load():
		return reject(http.StatusConflict, "connector %s is paused; resume it first", c.Name)
	case c.Target == store.Stopped:
		return reject(http.StatusConflict, "connector %s is stopped; resume it first", c.Name)
	case total.State == store.Failed:
		return reject(http.StatusConflict, "connector %s has failed: %s", c.Name, total.Detail)
	case len(status.Tasks) > 0 && status.Tasks[0].Details.Finished:
		return reject(http.StatusConflict, "connector %s has finished its snapshot, and follows no changes", c.Name)
	}
	return nil
}

// awaitResponse polls the status of task 0, the only task of a change capture source, for the response to a request.
func (w *Worker) awaitResponse(r request, id string) (connectstatus.Request, error) {
	for attempt := range retry.Every(responsePoll).Within(responseTimeout).Loop(r.Context()) {
		c, err := w.connector(r)
		if err != nil {
			return connectstatus.Request{}, err
		}
		state := w.state(c, 0)
		for _, response := range state.Details.Requests {
			if response.ID == id {
				return response, nil
			}
		}
		// The connector may have failed or been paused since the request was stored.
		if err := w.checkTakesRequests(c); err != nil {
			return connectstatus.Request{}, err
		}
		if attempt.IsLast() {
			return connectstatus.Request{}, rejectAs(errcode.TaskTimeout, http.StatusConflict,
				"timeout waiting for the task of connector %s, which takes requests only while it follows the "+
					"database's log; it is %s: %s", c.Name, state.State, state.Detail())
		}
	}
	return connectstatus.Request{}, r.Context().Err()
}
