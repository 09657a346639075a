package worker

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/worker/remote"
	"ottla.dev/ottla/internal/worker/store"
)

// A worker can hand connectors whose plugins are not built in to a Kafka Connect cluster, the Java cluster. Users still
// need only one REST interface: for PUT /connectors/orders/pause, the worker looks up which of the two runtimes has
// "orders", and forwards the request if it is Java. While the Java cluster is down, its connectors stay in lists and
// statuses, marked as unreachable, so that they do not appear to be deleted.

// either returns an endpoint that calls ottla or java, depending on which runtime has the connector in the path.
func (w *Worker) either(ottla, java endpoint) endpoint {
	return func(r request) (int, any, error) {
		w.catchUp(r)
		r.caughtUp = true
		name := r.PathValue("name")
		owner := w.owner(name)
		reads := r.Method == http.MethodGet || r.Method == http.MethodHead
		retired := owner == connectstatus.Java && w.java.cluster == nil // see deleteJavaConnector
		if err := w.checkNotMoving(name); err != nil && !reads && !retired {
			return 0, nil, err
		}
		// The connector may have been created directly on the Java cluster since the last listing.
		if owner == "" {
			owner = w.locate(r.Context(), name)
		}
		switch {
		case owner != connectstatus.Java:
			return ottla(r)
		case !remote.Addressable(name) && !retired:
			return 0, nil, badJavaName()
		}
		return java(r)
	}
}

// rejectJava is the Java endpoint of a request that only Ottla has. limit says what Kafka Connect lacks, and remedies
// are what the user can do other than to move the connector.
func rejectJava(limit string, remedies ...string) endpoint {
	remedy := strings.Join(append(remedies, "move it with `ottla connect move`"), ", or ")
	return func(r request) (int, any, error) {
		return 0, nil, reject(http.StatusBadRequest, "connector %s runs on Kafka Connect, which %s; %s",
			r.PathValue("name"), limit, remedy)
	}
}

// orForward is like either, for a request that can be forwarded to the Java cluster unchanged.
func (w *Worker) orForward(ottla endpoint, resource string) endpoint {
	return w.either(ottla, func(r request) (int, any, error) { return w.forward(r, resource) })
}

// withJavaConnector calls f with the connector in the path, and removes its secrets from the error.
func (w *Worker) withJavaConnector(r request, f func(*remote.Session, remote.Info) error) error {
	s, err := w.java.open(r.Context())
	if err != nil {
		return err
	}
	info, err := s.Info(r.Context(), r.PathValue("name"))
	if err == nil {
		err = f(s, info)
	}
	return s.RedactError(r.Context(), info.Config, err)
}

// forward repeats a request for a resource of the connector in the path on the Java cluster.
func (w *Worker) forward(r request, resource string) (code int, response any, err error) {
	method := r.Method
	var body any
	switch method {
	case http.MethodHead:
		method = http.MethodGet
	case http.MethodPatch:
		var sent json.RawMessage
		if err := r.decode(&sent); err != nil {
			return 0, nil, err
		}
		body = sent
	}
	err = w.withJavaConnector(r, func(s *remote.Session, info remote.Info) (err error) {
		var result json.RawMessage
		code, err = s.Do(r.Context(), method, remote.ConnectorPath(info.Name, resource), body, &result)
		if result != nil {
			response = result
		}
		return err
	})
	return code, response, err
}

func (w *Worker) getJavaInfo(r request) (code int, response any, err error) {
	err = w.java.read(r.Context(), func(ctx context.Context, s *remote.Session) (err error) {
		response, err = s.Info(ctx, r.PathValue("name"))
		return err
	})
	return http.StatusOK, response, err
}

func (w *Worker) javaStatus(ctx context.Context, name string) (status Status, _ error) {
	err := w.java.read(ctx, func(ctx context.Context, s *remote.Session) error {
		info, err := s.Info(ctx, name)
		if err == nil {
			status, err = s.Status(ctx, info)
		}
		return err
	})
	return status, err
}

func (w *Worker) getJavaStatus(r request) (int, any, error) {
	name := r.PathValue("name")
	status, err := w.javaStatus(r.Context(), name)
	if errors.As(err, new(remote.Unavailable)) {
		record, _ := w.configs.JavaName(name)
		return http.StatusOK, w.withWarnings(unreachable(name, record, err).Status), nil
	}
	return http.StatusOK, w.withWarnings(status), err
}

func (w *Worker) getJavaTaskStatus(r request) (int, any, error) {
	status, err := w.javaStatus(r.Context(), r.PathValue("name"))
	if err != nil {
		return 0, nil, err
	}
	for _, task := range status.Tasks {
		if strconv.Itoa(task.ID) == r.PathValue("task") {
			return http.StatusOK, task, nil
		}
	}
	return 0, nil, taskNotFound(r)
}

func (w *Worker) restartJavaTask(r request) (int, any, error) {
	id, err := strconv.Atoi(r.PathValue("task"))
	if err != nil || id < 0 {
		return 0, nil, taskNotFound(r)
	}
	return w.forward(r, "/tasks/"+strconv.Itoa(id)+"/restart")
}

func (w *Worker) restartJavaConnector(r request) (code int, response any, err error) {
	query := url.Values{}
	for _, name := range []string{"includeTasks", "onlyFailed"} {
		query.Set(name, strconv.FormatBool(r.flag(name, false)))
	}
	err = w.withJavaConnector(r, func(s *remote.Session, info remote.Info) (err error) {
		var status Status
		path := remote.ConnectorPath(info.Name, "/restart?"+query.Encode())
		code, err = s.Do(r.Context(), http.MethodPost, path, nil, &status)
		if status.Name != "" {
			response = s.Present(r.Context(), info, status)
		}
		return err
	})
	return code, response, err
}

func (w *Worker) deleteJavaConnector(r request) (int, any, error) {
	name := r.PathValue("name")
	before, _ := w.configs.JavaName(name)
	forget := func(_ context.Context, b *store.Batch) error {
		// If the record has changed, another request is using the name again.
		if now, recorded := w.configs.JavaName(name); recorded && now == before {
			b.DeleteJavaName(name)
		}
		return nil
	}

	// The Java cluster has been removed from the worker's properties. Deleting its connectors then only frees their
	// names.
	if w.java.cluster == nil {
		r.response.Set(NoticeHeader, "only the name was released, because this worker has no "+JavaPrefix+"url")
		return http.StatusNoContent, nil, w.update(r.Context(), forget)
	}

	if _, _, err := w.forward(r, ""); err != nil {
		return 0, nil, err
	}
	if err := w.update(r.Context(), forget); err != nil { // the next listing removes the record
		w.log.Warn("cannot record the connectors of the Java cluster", "error", err)
	}
	return http.StatusNoContent, nil, nil
}

// unreachable describes a connector of a Java cluster that is down. It uses the state UNASSIGNED, because some clients
// reject a whole list if it has a state that Kafka Connect does not define.
func unreachable(name string, record store.JavaName, cause error) remote.Connector {
	return remote.Connector{
		Info: remote.Info{
			Name:        name,
			Config:      map[string]string{},
			Tasks:       []json.RawMessage{},
			Type:        record.Type,
			Runtime:     connectstatus.Java,
			Unreachable: true,
		},
		Status: Status{
			Name:      name,
			Connector: State{State: store.Unassigned, Trace: cause.Error(), Details: Details{Unreachable: true}},
			Tasks:     []TaskStatus{},
			Type:      record.Type,
			Runtime:   connectstatus.Java,
		},
	}
}

// unreachableConnectors returns the connectors that the config topic has for a Java cluster that is down.
func (w *Worker) unreachableConnectors(cause error) map[string]remote.Connector {
	all := map[string]remote.Connector{}
	for name, record := range w.configs.JavaNames() {
		if w.owner(name) == connectstatus.Java {
			all[name] = unreachable(name, record, cause)
		}
	}
	return all
}

// javaConnectors returns the connectors of the Java cluster for a list. If that cluster is down, they come from the
// config topic, and the response gets a notice.
func (w *Worker) javaConnectors(r request, withStatus bool) map[string]remote.Connector {
	all, err := w.listJava(r.Context(), withStatus)
	if err == nil {
		return all
	}
	all = w.unreachableConnectors(err)
	if w.java.cluster != nil || len(all) > 0 {
		r.notice(err.Error())
	}
	return all
}

// ownRuntime returns the value of "runtime" for Ottla's connectors and plugins. It is empty without a Java cluster, so
// that responses omit the member.
func (w *Worker) ownRuntime() string {
	if w.java.cluster == nil {
		return ""
	}
	return connectstatus.Ottla
}

// withWarnings adds a warning to a status if the connector is being moved, or if both runtimes have its name.
func (w *Worker) withWarnings(s Status) Status {
	var warning string
	if record, _ := w.configs.JavaName(s.Name); record.Moving() {
		warning = w.describeMove(s.Name, record.Move)
	} else if s.Runtime != connectstatus.Java && w.java.isDuplicate(s.Name) {
		warning = "a connector with the same name was created directly on the Java cluster, and is not shown here; " +
			"delete one of them, because two sinks with one name each receive only a part of the records"
	}
	if warning != "" {
		s.Connector.Details.Warnings = append([]string{warning}, s.Connector.Details.Warnings...)
	}
	return s
}

// javaHealth returns the member "java" of the response to GET /, without contacting the cluster.
func (w *Worker) javaHealth() *connectstatus.JavaCluster {
	if w.java.cluster == nil {
		return nil
	}
	health := &connectstatus.JavaCluster{URLs: w.java.cluster.URLs()}
	if outage, down := w.java.cluster.Outage(); down {
		health.Error = outage.Error()
	}
	return health
}
