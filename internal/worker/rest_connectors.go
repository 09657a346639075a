package worker

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/text/secret"
	"ottla.dev/ottla/internal/worker/store"
	"ottla.dev/ottla/internal/worker/task"
)

// This file has the endpoints that create, show, change and delete connectors. They start and stop nothing themselves:
// a change is a record in the config topic, on which every worker then acts (reconcile.go). Any worker can serve any
// request. So if a client creates a connector through worker A and then asks worker B for it, B first reads the topic
// to its end. A write checks its conditions inside a transaction on the topic, after the slow validation.

// NoticeHeader is the response header with a message for the user, such as what a deleted connector has left behind.
const NoticeHeader = restclient.NoticeHeader

// readTimeout is how long a read waits for the latest writes of other workers before it responds from this worker's
// memory. The status must stay available while Kafka is down.
const readTimeout = 5 * time.Second

type taskID struct {
	Connector string `json:"connector"`
	Task      int    `json:"task"`
}

// info returns the body of GET /connectors/NAME. Its slices are never nil, because clients expect
// [] and not null.
func (w *Worker) info(c store.Connector) any {
	tasks := []taskID{}
	for i := range taskCount(c) {
		tasks = append(tasks, taskID{c.Name, i})
	}
	return struct {
		Name    string            `json:"name"`
		Config  map[string]string `json:"config"`
		Tasks   []taskID          `json:"tasks"`
		Type    string            `json:"type"`
		Runtime string            `json:"runtime,omitempty"`
	}{c.Name, c.Config, tasks, w.kind(c.Config), w.ownRuntime()}
}

func taskConfigs(c store.Connector) any {
	all := []map[string]any{}
	for i := range taskCount(c) {
		all = append(all, map[string]any{"id": taskID{c.Name, i}, "config": c.Tasks[i]})
	}
	return all
}

// catchUp reads the config topic to its end, so that a client sees what it has just written through
// another worker.
func (w *Worker) catchUp(r request) {
	if r.caughtUp {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), readTimeout)
	defer cancel()
	_ = w.configs.Sync(ctx) // see readTimeout
}

// connector returns the connector that the path names, as this worker has last read it.
func (w *Worker) connector(r request) (store.Connector, error) {
	c, ok := w.configs.Get(r.PathValue("name"))
	if !ok {
		return c, reject(http.StatusNotFound, "Connector %s not found", r.PathValue("name"))
	}
	return c, nil
}

// view returns an endpoint that responds with a description of the connector that the path names.
func (w *Worker) view(of func(store.Connector) any) endpoint {
	return func(r request) (int, any, error) {
		w.catchUp(r)
		c, err := w.connector(r)
		return http.StatusOK, of(c), err
	}
}

// change updates the connector that the path names.
//
// decide may run several times; see store.Configs.Update.
func (w *Worker) change(r request, decide func(store.Connector, *store.Batch) error) error {
	return w.update(r.Context(), func(_ context.Context, b *store.Batch) error {
		c, err := w.connector(r)
		if err = cmp.Or(err, w.checkNotMoving(c.Name)); err != nil {
			return err
		}
		return decide(c, b)
	})
}

func (w *Worker) listConnectors(r request) (int, any, error) {
	w.catchUp(r)
	expand := r.URL.Query()["expand"]
	withStatus := slices.Contains(expand, "status")
	expanded := map[string]map[string]any{}
	add := func(name string, status func() Status, info func() any) {
		expanded[name] = map[string]any{}
		if withStatus {
			expanded[name]["status"] = status()
		}
		if slices.Contains(expand, "info") {
			expanded[name]["info"] = info()
		}
	}
	for name, c := range w.javaConnectors(r, withStatus) {
		add(name, func() Status { return w.withWarnings(c.Status) }, func() any { return c.Info })
	}

	// During a move both runtimes have the connector, and its owner is shown.
	connectors, _ := w.configs.All()
	for _, c := range connectors {
		if expanded[c.Name] == nil || w.owner(c.Name) != connectstatus.Java {
			add(c.Name, func() Status { return w.status(c) }, func() any { return w.info(c) })
		}
	}
	if len(expand) > 0 {
		return http.StatusOK, expanded, nil
	}
	return http.StatusOK, append([]string{}, slices.Sorted(maps.Keys(expanded))...), nil
}

func (w *Worker) getStatus(r request) (int, any, error) {
	return w.view(func(c store.Connector) any { return w.status(c) })(r)
}

func taskOf(r request, c store.Connector) (int, error) {
	id, err := strconv.Atoi(r.PathValue("task"))
	if err != nil || id < 0 || id >= taskCount(c) {
		return 0, taskNotFound(r)
	}
	return id, nil
}

func taskNotFound(r request) error {
	return reject(http.StatusNotFound, "Task %s-%s not found", r.PathValue("name"), r.PathValue("task"))
}

func (w *Worker) getTaskStatus(r request) (int, any, error) {
	w.catchUp(r)
	c, err := w.connector(r)
	if err != nil {
		return 0, nil, err
	}
	id, err := taskOf(r, c)
	return http.StatusOK, TaskStatus{ID: id, State: w.state(c, id)}, err
}

// rawConfig is a config in a request. Numbers and booleans stand for their text.
type rawConfig map[string]json.RawMessage

// over returns base with the properties of c. In a patch, null removes a property; otherwise it is
// an error.
func (c rawConfig) over(base map[string]string, patch bool) (map[string]string, error) {
	config := map[string]string{}
	maps.Copy(config, base)
	for name, value := range c {
		text := string(value)
		switch {
		case text == "null" && patch:
			delete(config, name)
			continue
		case text == "null" || value[0] == '{' || value[0] == '[':
			return nil, reject(http.StatusBadRequest,
				"the value of property %s must be a string, a number or a boolean", name)
		case value[0] == '"':
			_ = json.Unmarshal(value, &text) // cannot fail, because the text is valid JSON
		}
		if err := secret.CheckUnmasked(name, text); err != nil {
			return nil, reject(http.StatusBadRequest, "%v", err)
		}
		config[name] = text
	}
	return config, nil
}

// setName adds the name to a config.
func setName(name string, config map[string]string) error {
	if own, set := config["name"]; set && own != name {
		return reject(http.StatusBadRequest, "the property name (%s) does not match the connector's name (%s)",
			own, name)
	}
	config["name"] = name
	return nil
}

// accept adds the name to a config, validates it, and returns the signature to store with it.
//
// It may contact the connector's system, so callers run it before the transaction on the config
// topic, not inside.
func (w *Worker) accept(ctx context.Context, name string, config map[string]string) (signature string, _ error) {
	if err := setName(name, config); err != nil {
		return "", err
	}
	// This must be an update, because a new connector would have been sent to the Java cluster.
	if reason := w.needsJava(config); reason != "" {
		return "", changesRuntime(name, connectstatus.Java, reason)
	}

	p, err := w.prepare(config)
	if err != nil {
		return "", reject(http.StatusBadRequest, "%v", err)
	}
	w.validate(ctx, p)
	problems := slices.DeleteFunc(p.Problems, func(p connect.Problem) bool { return p.Warning })
	if len(problems) > 0 {
		return "", reject(http.StatusBadRequest,
			"Connector configuration is invalid and contains the following %d error(s):\n%v",
			len(problems), connect.Errors(problems))
	}
	w.forgetWitnesses(ctx, name)
	return w.signConfig(ctx, name, config)
}

func (w *Worker) created(r request, name string, config map[string]string) (int, any, error) {
	r.response.Set("Location", "/connectors/"+url.PathEscape(name))
	return http.StatusCreated, w.info(store.Connector{Name: name, Config: config}), nil
}

func (w *Worker) createConnector(r request) (int, any, error) {
	var body struct {
		Name         string    `json:"name"`
		Config       rawConfig `json:"config"`
		InitialState string    `json:"initial_state"`
	}
	if err := r.decode(&body); err != nil {
		return 0, nil, err
	}

	name := strings.TrimSpace(body.Name)
	target, ok := map[string]string{
		"RUNNING": store.Started, "PAUSED": store.Paused, "STOPPED": store.Stopped,
	}[strings.ToUpper(cmp.Or(body.InitialState, "RUNNING"))]
	if !ok {
		return 0, nil, reject(http.StatusBadRequest, "initial_state must be RUNNING, PAUSED or STOPPED")
	}

	config, err := body.Config.over(nil, false)
	if err != nil {
		return 0, nil, err
	}

	// The name is checked twice: here, to fail before the slow validation, and in the transaction, which excludes
	// races. The Java cluster checks its own names, so a request for it may be repeated while the name is reserved.
	w.catchUp(r)
	if w.needsJava(config) != "" {
		return w.createOnJava(r, name, config, body.InitialState)
	}
	if owner := w.locate(r.Context(), name); owner != "" {
		return 0, nil, nameTaken(name, owner)
	}
	signature, err := w.accept(r.Context(), name, config)
	if err == nil {
		err = w.update(r.Context(), func(_ context.Context, b *store.Batch) error {
			// The target comes first, so that no worker sees the config without it and starts the
			// connector.
			if target != store.Started {
				b.PutTarget(name, target)
			}
			b.PutConfig(name, w.storedConfig(store.Connector{}, config, signature))
			if owner := w.owner(name); owner != "" {
				return nameTaken(name, owner)
			}
			return nil
		})
	}
	if err != nil {
		return 0, nil, err
	}
	return w.created(r, name, config)
}

// putConfig creates a connector or replaces its config.
func (w *Worker) putConfig(r request) (int, any, error) {
	var body rawConfig
	if err := r.decode(&body); err != nil {
		return 0, nil, err
	}

	name := r.PathValue("name")
	config, err := body.over(nil, false)
	if err != nil {
		return 0, nil, err
	}

	w.catchUp(r)
	if err := w.checkNotMoving(name); err != nil {
		return 0, nil, err
	}
	// An existing connector stays in its runtime. A name that is only reserved may have no connector on the Java
	// cluster, so it counts as new.
	owner := w.locate(r.Context(), name)
	if record, _ := w.configs.JavaName(name); owner == connectstatus.Java && record.ReservedUntil == 0 {
		return w.updateOnJava(r, body)
	}
	if owner != connectstatus.Ottla && w.needsJava(config) != "" {
		return w.createOnJava(r, name, config, "")
	}

	signature, err := w.accept(r.Context(), name, config)
	var c store.Connector
	var existed bool
	if err == nil {
		err = w.update(r.Context(), func(_ context.Context, b *store.Batch) error {
			// Storing the same config again would give it a new revision and restart the tasks. That is needed only if
			// the sender becomes the connector's new owner.
			c, existed = w.configs.Get(name)
			if !maps.Equal(c.Config, config) || !w.isSendersOwn(r.Context(), c) {
				b.PutConfig(name, w.storedConfig(c, config, signature))
			}
			return w.checkOttlaMayWrite(name)
		})
	}
	if err != nil {
		return 0, nil, err
	}

	if !existed {
		return w.created(r, name, config)
	}
	c.Config = config
	return http.StatusOK, w.info(c), nil
}

// patchConfig validates outside the transaction, and starts again if the config changed meanwhile.
func (w *Worker) patchConfig(r request) (int, any, error) {
	var body rawConfig
	if err := r.decode(&body); err != nil {
		return 0, nil, err
	}

	w.catchUp(r)
	for {
		c, err := w.connector(r)
		if err != nil {
			return 0, nil, err
		}
		// Without a valid signature, any writer of the topic may have set the stored properties. A patch would make the
		// sender sign them unseen.
		if _, err := w.configOwner(c); err != nil {
			return 0, nil, reject(http.StatusConflict, "%v", err)
		}
		if c.Config, err = body.over(w.withEarlierDefaults(c, c.Config), true); err != nil {
			return 0, nil, err
		}
		signature, err := w.accept(r.Context(), c.Name, c.Config)
		if err != nil {
			return 0, nil, err
		}

		var current bool
		err = w.change(r, func(now store.Connector, b *store.Batch) error {
			if current = now.Revision == c.Revision; current && !maps.Equal(now.Config, c.Config) {
				b.PutConfig(c.Name, w.storedConfig(now, c.Config, signature))
			}
			return nil
		})
		if err != nil || current {
			return http.StatusOK, w.info(c), err
		}
	}
}

func (w *Worker) deleteConnector(r request) (int, any, error) {
	var deleted store.Connector
	if err := w.change(r, func(c store.Connector, b *store.Batch) error {
		deleted = c
		b.Delete(c)
		return nil
	}); err != nil {
		return 0, nil, err
	}

	// The connector is deleted, so nothing below may fail the request.
	if err := w.markTopicsAsEnded(r.Context(), deleted); err != nil {
		w.log.Warn("cannot mark the topics of a deleted connector, so SQL does not warn that they are not updated; "+
			"the worker needs Write on them", "connector", deleted.Name, "error", err)
	}
	if err := w.statuses.ResetTopics(r.Context(), deleted.Name); err != nil {
		w.log.Warn("cannot reset the topics of a deleted connector", "connector", deleted.Name, "error", err)
	}
	if err := w.statuses.DeleteVerifications(r.Context(), deleted.Name); err != nil {
		w.log.Warn("cannot delete the verifications of a deleted connector", "connector", deleted.Name, "error", err)
	}
	w.forgetWitnesses(r.Context(), deleted.Name)
	// Tell the user what remains in the other system, such as a replication slot.
	if p, err := w.prepareConnector(deleted); err == nil && p.Connector.Leftovers != nil {
		var notice string
		_ = task.Protect(func() error {
			notice = p.redact(p.Connector.Leftovers(p.Config))
			return nil
		})
		if notice != "" {
			w.log.Warn("connector deleted: "+notice, "connector", deleted.Name)
			r.notice(notice)
		}
	}
	return http.StatusNoContent, nil, nil
}

func (w *Worker) setTarget(target string, code int) endpoint {
	return func(r request) (int, any, error) {
		return code, nil, w.change(r, func(c store.Connector, b *store.Batch) error {
			if c.Target != target {
				b.PutTarget(c.Name, target)
			}
			return nil
		})
	}
}

func (w *Worker) restartConnector(r request) (int, any, error) {
	restart := store.Restart{IncludeTasks: r.flag("includeTasks", false), OnlyFailed: r.flag("onlyFailed", false)}
	var status Status
	err := w.change(r, func(c store.Connector, b *store.Batch) error {
		b.PutRestart(c.Name, restart)
		// The response shows RESTARTING for the units that the request selects. Its record has no
		// offset yet, so use a revision that is later than any.
		c.Restart = restart
		c.Restart.Revision = math.MaxInt64
		status = w.status(c)
		return nil
	})

	// KIP-745: a request without options keeps the empty response that it had before they existed.
	if !restart.IncludeTasks && !restart.OnlyFailed {
		return http.StatusNoContent, nil, err
	}
	return http.StatusAccepted, status, err
}

func (w *Worker) restartTask(r request) (int, any, error) {
	return http.StatusNoContent, nil, w.change(r, func(c store.Connector, b *store.Batch) error {
		id, err := taskOf(r, c)
		b.PutTaskRestart(c.Name, id)
		return err // an error discards the batch
	})
}

func (w *Worker) getTopics(r request) (int, any, error) {
	if !w.settings.Bool("topic.tracking.enable") {
		return 0, nil, reject(http.StatusForbidden, "Topic tracking is disabled.")
	}

	// Include the topics that this worker's tasks have used since the last status was published.
	err := w.publishTopics(r.Context(), w.runners())
	if err == nil {
		err = w.statuses.Sync(r.Context())
	}
	name := r.PathValue("name")
	return http.StatusOK, map[string]any{name: map[string]any{"topics": w.statuses.Topics(name)}}, err
}

func (w *Worker) resetTopics(r request) (int, any, error) {
	if !w.settings.Bool("topic.tracking.enable") || !w.settings.Bool("topic.tracking.allow.reset") {
		return 0, nil, reject(http.StatusForbidden, "Topic tracking or its reset is disabled.")
	}

	// Publish the topics that were used before the reset now, or they would reappear after it.
	if err := w.publishTopics(r.Context(), w.runners()); err != nil {
		return 0, nil, err
	}
	return http.StatusAccepted, nil, w.statuses.ResetTopics(r.Context(), r.PathValue("name"))
}
