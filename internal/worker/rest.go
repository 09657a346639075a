package worker

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"mime"
	"net/http"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/sys/intake"
	"ottla.dev/ottla/internal/text/errcode"
	"ottla.dev/ottla/internal/worker/remote"
	"ottla.dev/ottla/internal/worker/store"
)

// This file has the routes of the REST interface, and the code that all endpoints share. Tools written for Kafka
// Connect must work unchanged, so paths, status codes and the JSON of errors follow Java's. An endpoint only returns a
// status code, a body and an error, and serve writes the response. Routes that are wrapped in either or orForward also
// serve the connectors that run on a Kafka Connect cluster; see rest_java.go.

const (
	// requestTimeout limits a REST request, as in Kafka Connect.
	requestTimeout = 90 * time.Second
	// maxBody keeps a config within the size of a Kafka record.
	maxBody = 512 << 10
	// bodyMemory is the memory that handling a request's body may take, however small the body is.
	bodyMemory = intake.Ratio * maxBody
)

// restError is the body of an error response. An endpoint returns a restError to choose the status code; see
// asRestError for other errors.
type restError struct {
	Status  int    `json:"error_code"`
	Message string `json:"message"`
	// Code is "" if the message is from the Java cluster. The client then reads it.
	Code errcode.Code `json:"-"`
}

func (e restError) Error() string { return e.Message }

// asRestError returns the response for an error. The default is a 500.
func asRestError(err error) restError {
	e := restError{Status: http.StatusInternalServerError, Code: errcode.Of(err)}
	var rejection remote.Rejection
	switch {
	case errors.As(err, &e):
	case errors.As(err, &rejection):
		e = restError{Status: rejection.Code}
	case errors.As(err, new(remote.Unavailable)):
		e.Status = http.StatusServiceUnavailable
	}
	e.Message = err.Error()
	return e
}

func reject(status int, format string, args ...any) error {
	return rejectAs(errcode.Other, status, format, args...)
}

// rejectAs is reject for a failure that a client must tell from others with the same status.
func rejectAs(code errcode.Code, status int, format string, args ...any) error {
	return restError{status, fmt.Sprintf(format, args...), code}
}

// request is an HTTP request with the headers of its response.
type request struct {
	*http.Request
	response http.Header
	ticket   *intake.Ticket // the request's reservation of memory
	caughtUp bool           // catchUp has run
}

// notice sets NoticeHeader.
func (r request) notice(text string) {
	r.response.Set(NoticeHeader, strings.Join(strings.Fields(text), " ")) // a header has one line
}

// endpoint returns a status code and a body, which is nil if there is none. With an error, both are
// ignored, so an endpoint may return all three from one statement.
type endpoint func(r request) (int, any, error)

// Routes returns the patterns of all routes, as http.ServeMux takes them.
func Routes() (patterns []string) {
	for path, methods := range new(Worker).endpoints() {
		if methods == nil {
			patterns = append(patterns, path)
		}
		for method := range methods {
			patterns = append(patterns, method+" "+path)
		}
	}
	slices.Sort(patterns)
	return patterns
}

// endpoints returns the endpoints by path and method.
func (w *Worker) endpoints() map[string]map[string]endpoint {
	const connector = "/connectors/{name}"
	rejectJavaSnapshot := rejectJava("has no such request", "send it an execute-snapshot signal")
	rejectJavaSkip := rejectJava("cannot skip a record", "set errors.tolerance=all")
	return map[string]map[string]endpoint{
		"/":           nil, // any other path: a 404 in JSON
		"/{$}":        {"GET": w.getRoot},
		"/health":     {"GET": w.getHealth},
		"/connectors": {"GET": w.listConnectors, "POST": w.createConnector},
		connector: {
			"GET":    w.either(w.view(w.info), w.getJavaInfo),
			"DELETE": w.either(w.deleteConnector, w.deleteJavaConnector),
		},
		connector + "/config": {
			"GET":   w.orForward(w.view(func(c store.Connector) any { return c.Config }), "/config"),
			"PUT":   w.putConfig,
			"PATCH": w.either(w.patchConfig, w.patchJavaConfig),
		},
		connector + "/status":               {"GET": w.either(w.getStatus, w.getJavaStatus)},
		connector + "/tasks":                {"GET": w.orForward(w.view(taskConfigs), "/tasks")},
		connector + "/tasks/{task}/status":  {"GET": w.either(w.getTaskStatus, w.getJavaTaskStatus)},
		connector + "/tasks/{task}/restart": {"POST": w.either(w.restartTask, w.restartJavaTask)},
		connector + "/restart":              {"POST": w.either(w.restartConnector, w.restartJavaConnector)},
		connector + "/pause": {
			"PUT": w.orForward(w.setTarget(store.Paused, http.StatusAccepted), "/pause"),
		},
		connector + "/resume": {
			"PUT": w.orForward(w.setTarget(store.Started, http.StatusAccepted), "/resume"),
		},
		connector + "/stop": {
			"PUT": w.orForward(w.setTarget(store.Stopped, http.StatusNoContent), "/stop"),
		},
		connector + "/snapshot":     {"POST": w.either(w.postSnapshot, rejectJavaSnapshot)},
		connector + "/starts":       {"POST": w.either(w.postStarts, rejectJavaSnapshot)},
		connector + "/move":         {"POST": w.moveConnector},
		connector + "/topics":       {"GET": w.orForward(w.getTopics, "/topics")},
		connector + "/topics/reset": {"PUT": w.orForward(w.resetTopics, "/topics/reset")},
		connector + "/offsets": {
			"GET":    w.orForward(w.getOffsets, "/offsets"),
			"PATCH":  w.orForward(w.alterOffsets, "/offsets"),
			"DELETE": w.orForward(w.alterOffsets, "/offsets"),
		},
		connector + "/skip":                          {"POST": w.either(w.postSkip, rejectJavaSkip)},
		connector + "/verify":                        w.verifyEndpoints(),
		connector + "/tables":                        w.tableEndpoints(),
		connector + "/erasures/{topic}":              w.erasureEndpoints(),
		connector + "/cutover":                       w.cutoverEndpoint("POST", w.postCutover),
		connector + "/cutover/mark":                  w.cutoverEndpoint("POST", w.postMark),
		connector + "/cutover/drain":                 w.cutoverEndpoint("POST", w.postDrain),
		connector + "/cutover/slot":                  w.cutoverEndpoint("DELETE", w.deleteSlot),
		connector + "/cutover/state":                 w.cutoverEndpoint("DELETE", w.deleteSinkState),
		"/connector-plugins":                         {"GET": w.listPlugins},
		"/connector-plugins/{class}/config":          {"GET": w.getPluginConfig},
		"/connector-plugins/{class}/config/validate": {"PUT": w.validateConfig},
		"/iceberg/topics":                            {"GET": w.listTableTopics},
		"/iceberg/topics/{topic}":                    {"GET": w.getTables},
		"/admin/loggers":                             {"GET": w.listLoggers},
		"/admin/loggers/{logger}":                    {"GET": w.getLogger, "PUT": w.putLogger},
	}
}

// Handler returns Kafka Connect's REST interface. It does not authenticate: the caller must.
func (w *Worker) Handler() http.Handler {
	mux := http.NewServeMux()
	gate := intake.NewGate(intake.Limits{Size: maxBody, Memory: bodyMemory})
	for path, methods := range w.endpoints() {
		mux.Handle(path, serve(gate, methods))

		// Kafka Connect also accepts a trailing slash.
		if path != "/" && path != "/{$}" {
			mux.Handle(path+"/{$}", serve(gate, methods))
		}
	}
	return mux
}

// serve returns the handler of one path. It dispatches on the method itself, because ServeMux would reject a wrong
// method in plain text, and clients expect a restError.
func serve(gate *intake.Gate, methods map[string]endpoint) http.HandlerFunc {
	return func(rw http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		ticket := gate.Enter()
		defer ticket.Release()

		code := 0
		body := any(nil)
		err := rejectAs(errcode.UnknownRoute, http.StatusNotFound, "HTTP 404 Not Found")
		// An Ottla worker has forwarded this request, so its ottla.connect.java.url points here by mistake.
		if r.Header.Get(remote.ForwardedHeader) != "" {
			err = reject(http.StatusLoopDetected, "an Ottla worker cannot be the Java cluster of another")
		} else if e := methods[strings.Replace(r.Method, "HEAD", "GET", 1)]; e != nil {
			code, body, err = e(request{Request: r.WithContext(ctx), response: rw.Header(), ticket: ticket})
		} else if methods != nil {
			rw.Header().Set("Allow", strings.Join(slices.Sorted(maps.Keys(methods)), ", "))
			err = reject(http.StatusMethodNotAllowed, "HTTP 405 Method Not Allowed")
		}

		if err != nil {
			e := asRestError(err)
			code = e.Status
			body = e
			if e.Code != "" {
				rw.Header().Set(restclient.CodeHeader, string(e.Code))
			}
		}

		if body == nil {
			rw.WriteHeader(code)
			return
		}
		rw.Header().Set("Content-Type", "application/json")
		rw.Header().Set("X-Content-Type-Options", "nosniff")
		rw.WriteHeader(code)
		enc := json.NewEncoder(rw)
		enc.SetEscapeHTML(false)
		_ = enc.Encode(body) // fails only if the client has disconnected
	}
}

// readBody reads a JSON body, and reserves the memory for it.
func (r request) readBody() ([]byte, error) {
	text, err := r.ticket.ReadBody(r.Request)
	if err != nil {
		return nil, err
	}
	shape, err := intake.Scan(text)
	if err != nil {
		return nil, err
	}
	// Config values are parsed further, into list items and references to config providers. So the estimate also counts
	// the separators inside strings.
	shape.Elements = int64(bytes.Count(text, []byte(",")) + bytes.Count(text, []byte("[")))
	shape.Objects = int64(bytes.Count(text, []byte("{")))
	// Members weigh the most, because the response to a validation has an entry for each property.
	weights := intake.Weights{Bytes: 12, Objects: 600, Elements: 100, Members: 1800}
	return text, r.ticket.Admit(r.Context(), weights.Memory(shape))
}

// decode reads a JSON body. Its errors do not quote the body, which may hold secrets.
func (r request) decode(v any) error {
	// This prevents cross-site request forgery: a page of another site can make a browser send a form or plain text,
	// but not application/json.
	if header := r.Header.Get("Content-Type"); header != "" {
		if kind, _, _ := mime.ParseMediaType(header); kind != "application/json" {
			return reject(http.StatusUnsupportedMediaType,
				"HTTP 415 Unsupported Media Type: send Content-Type: application/json")
		}
	}

	text, err := r.readBody()
	if err != nil {
		return reject(intake.StatusOf(err), "%v", err)
	}
	err = json.Unmarshal(text, v)

	var syntax *json.SyntaxError
	var mismatch *json.UnmarshalTypeError
	switch {
	case errors.As(err, &syntax):
		return reject(http.StatusBadRequest, "the request body is not valid JSON: syntax error at byte %d",
			syntax.Offset)
	case errors.As(err, &mismatch):
		// Value may be "number 123", of which only the first word is safe to show.
		return reject(http.StatusBadRequest, "the request body has an unexpected JSON %s at byte %d",
			strings.Fields(mismatch.Value)[0], mismatch.Offset)
	case err != nil:
		return reject(http.StatusBadRequest, "cannot read the request body: %v", err)
	}
	return nil
}

// decodeOptional is decode for a request that may have no body.
func (r request) decodeOptional(v any) error {
	if r.ContentLength == 0 {
		return nil
	}
	return r.decode(v)
}

// flag returns a boolean query parameter. As in Java, any value other than "true" is false.
func (r request) flag(name string, otherwise bool) bool {
	if !r.URL.Query().Has(name) {
		return otherwise
	}
	return strings.EqualFold(r.URL.Query().Get(name), "true")
}

func (w *Worker) getRoot(request) (int, any, error) {
	root := map[string]any{"version": w.cfg.Version, "commit": "unknown", "kafka_cluster_id": w.clusterID}
	if java := w.javaHealth(); java != nil {
		root["java"] = java
	}
	return http.StatusOK, root, nil
}

// getHealth sends a heartbeat, so it fails if the worker cannot reach its group's coordinator.
func (w *Worker) getHealth(r request) (int, any, error) {
	if err := w.member.Confirm(r.Context()); err != nil {
		return http.StatusInternalServerError, map[string]string{"status": "unhealthy", "message": err.Error()}, nil
	}
	return http.StatusOK, map[string]string{
		"status": "healthy", "message": "Worker has completed startup and is ready to handle requests.",
	}, nil
}

func (w *Worker) listLoggers(r request) (int, any, error) {
	all := map[string]loggerLevel{"root": w.defaultLevel(r.Context())}
	maps.Copy(all, w.levels.all())
	return http.StatusOK, all, nil
}

// defaultLevel finds the level of Config.Log by trying each, because slog does not expose it.
func (w *Worker) defaultLevel(ctx context.Context) loggerLevel {
	for _, name := range []string{"DEBUG", "INFO", "WARN", "ERROR"} {
		if level, _ := parseLevel(name); w.cfg.Log.Enabled(ctx, level) {
			return loggerLevel{Level: name}
		}
	}
	return loggerLevel{Level: "OFF"}
}

func (w *Worker) getLogger(r request) (int, any, error) {
	level, ok := w.levels.find([]string{r.PathValue("logger")})
	if !ok {
		level = w.defaultLevel(r.Context())
	}
	return http.StatusOK, level, nil
}

func (w *Worker) putLogger(r request) (int, any, error) {
	var body struct{ Level string }
	if err := r.decode(&body); err != nil {
		return 0, nil, err
	}
	logger := r.PathValue("logger")
	level := strings.ToUpper(body.Level)
	if level == "" {
		return 0, nil, reject(http.StatusBadRequest, "the request body has no level")
	}
	if _, ok := parseLevel(level); !ok {
		return 0, nil, reject(http.StatusNotFound,
			"invalid log level %.50q: use TRACE, DEBUG, INFO, WARN, ERROR or OFF", body.Level)
	}

	// KIP-976: every worker, including this one, applies the level when it reads the record.
	if strings.EqualFold(r.URL.Query().Get("scope"), "cluster") {
		return http.StatusNoContent, nil, w.update(r.Context(), func(_ context.Context, b *store.Batch) error {
			b.PutLevel(logger, level)
			return nil
		})
	}
	w.levels.put(logger, level)
	return http.StatusOK, []string{logger}, nil
}
