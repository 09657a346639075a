package registry

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sys/intake"
)

const (
	contentType     = "application/vnd.schemaregistry.v1+json"
	maxSubjectBytes = 1024
)

// A request is an HTTP request with its common parts decoded.
type request struct {
	*http.Request
	subjectName        // of the path
	context     string // of the path prefix /contexts/NAME, or ""
	query       url.Values
	version     int // 0 if the path has none
	body        []byte
	// anonymous is set if the response about an ID must not name the subject that has it.
	anonymous bool
}

func (q *request) flag(name string) bool { return strings.EqualFold(q.query.Get(name), "true") }

func (q *request) decode(v any) error {
	if err := json.Unmarshal(q.body, v); err != nil {
		return fail(codeBadRequest, "Invalid request body: %v", err)
	}
	return nil
}

// plainText is a response that is sent without JSON encoding.
type plainText string

type (
	handler func(*request) (any, error)
	query   func(*state, *request) (any, error)
)

// Routes returns the patterns of all routes, as http.ServeMux takes them. Each may follow /contexts/NAME.
func Routes() []string { return slices.Sorted(maps.Keys(new(Registry).handlers(""))) }

// Identity returns the response to GET /v1/metadata/id.
func Identity(clusterID string) any {
	return members{"id": clusterID, "scope": members{
		"path":     []string{},
		"clusters": members{"kafka-cluster": clusterID, "schema-registry-cluster": "schema-registry"},
	}}
}

func (r *Registry) handlers(clusterID string) map[string]handler {
	constant := func(v any) handler { return func(*request) (any, error) { return v, nil } }
	handlers := map[string]handler{
		"/{$}":                           constant(members{}),
		"GET /health":                    r.health,
		"POST /restore":                  r.restore,
		"GET /schemas/types":             constant([]string{"JSON", "PROTOBUF", "AVRO"}),
		"GET /v1/metadata/id":            constant(Identity(clusterID)),
		"GET /contexts":                  r.read(everySubject, listContexts),
		"GET /schemas":                   r.read(everySubject, listSchemas),
		"GET /schemas/ids/{id}":          r.readImmutable(getSchema),
		"GET /schemas/guids/{guid}":      r.readImmutable(getSchema),
		"GET /schemas/ids/{id}/schema":   r.readImmutable(textOf(getSchema)),
		"GET /schemas/ids/{id}/subjects": r.read(subjectsWithID, schemaSubjects),
		"GET /schemas/ids/{id}/versions": r.read(subjectsWithID, schemaVersions),
		"GET /schemas/guids/{guid}/ids":  r.read(subjectsWithID, schemaIDs),

		"GET /subjects":                                             r.read(everySubject, listSubjects),
		"POST /subjects/{subject}":                                  r.read(presentedSchema, lookupSchema),
		"GET /subjects/{subject}/versions":                          r.read(namedSubject, listVersions),
		"GET /subjects/{subject}/versions/{version}":                r.read(namedSubject, getVersion),
		"GET /subjects/{subject}/versions/{version}/schema":         r.read(namedSubject, textOf(getVersion)),
		"GET /subjects/{subject}/versions/{version}/referencedby":   r.read(referrersOfSubject, referencedBy),
		"POST /compatibility/subjects/{subject}/versions":           r.read(comparedSubject, checkCompatibility),
		"POST /compatibility/subjects/{subject}/versions/{version}": r.read(comparedSubject, checkCompatibility),
		"POST /subjects/{subject}/versions":                         r.write(r.registerAllowed),
		"DELETE /subjects/{subject}": r.write(func(s *state, q *request) (any, []*kgo.Record, error) {
			return s.deleteSubject(q.subject, q.flag("permanent"))
		}),
		"DELETE /subjects/{subject}/versions/{version}": r.write(
			func(s *state, q *request) (any, []*kgo.Record, error) {
				return s.deleteVersion(q.subject, q.version, q.flag("permanent"))
			}),
	}
	for _, scope := range []string{"", "/{subject}"} {
		handlers["GET /config"+scope] = r.read(namedSubject, func(s *state, q *request) (any, error) {
			return s.config(q.subject, q.flag("defaultToGlobal"))
		})
		handlers["PUT /config"+scope] = r.write(putConfig)
		handlers["DELETE /config"+scope] = r.write(func(s *state, q *request) (any, []*kgo.Record, error) {
			return s.deleteConfig(q.subject)
		})
		handlers["GET /mode"+scope] = r.read(namedSubject, getMode)
		handlers["PUT /mode"+scope] = r.write(r.changeMode)
		handlers["DELETE /mode"+scope] = r.write(r.changeMode)
	}
	return handlers
}

func (r *Registry) routes() http.Handler {
	mux := http.NewServeMux()
	gate := intake.NewGate(r.settings.limits())
	for pattern, h := range r.handlers(r.store().clusterID) {
		mux.Handle(pattern, r.serve(gate, h))
	}
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if escaped := req.URL.EscapedPath(); len(escaped) > 1 && strings.HasSuffix(escaped, "/") {
			req = req.Clone(req.Context())
			req.URL.Path = strings.TrimSuffix(req.URL.Path, "/")
			req.URL.RawPath = strings.TrimSuffix(escaped, "/")
		}
		req = withoutContextPrefix(req)
		if _, pattern := mux.Handler(req); pattern == "" {
			r.respond(w, nil, unrouted(mux, req))
			return
		}
		mux.ServeHTTP(w, req)
	})
}

// contextKey is the key of the request's registry context in its context.Context.
type contextKey struct{}

// withoutContextPrefix moves the path prefix /contexts/NAME, with which a client's URL selects a context, to
// contextKey. A path with an invalid name stays as it is, and so has no route.
func withoutContextPrefix(req *http.Request) *http.Request {
	rest, ok := strings.CutPrefix(req.URL.EscapedPath(), "/contexts/")
	escaped, rest, _ := strings.Cut(rest, "/")
	segment, err := url.PathUnescape(escaped)
	name := strings.TrimPrefix(strings.Trim(segment, ":"), ".")
	if !ok || err != nil || rest == "" || strings.Contains(name, ":") {
		return req
	}
	// ServeMux redirects a path such as //subjects to its clean form, which would be in the default context.
	if path.Clean("/"+rest) != "/"+rest {
		return req
	}
	req = req.Clone(context.WithValue(req.Context(), contextKey{}, contextOf(":."+name+":")))
	req.URL.Path = strings.TrimPrefix(req.URL.Path, "/contexts/"+segment)
	req.URL.RawPath = "/" + rest
	return req
}

func unrouted(mux *http.ServeMux, req *http.Request) error {
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		other := *req
		other.Method = method
		if _, pattern := mux.Handler(&other); pattern != "" {
			return fail(http.StatusMethodNotAllowed, "HTTP 405 Method Not Allowed")
		}
	}
	return fail(http.StatusNotFound, "HTTP 404 Not Found: the path is unknown or not supported")
}

func (r *Registry) serve(gate *intake.Gate, h handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		ticket := gate.Enter()
		defer ticket.Release()
		var response any
		q, err := parseRequest(req, ticket)
		if err == nil {
			response, err = h(q)
		}
		r.respond(w, response, err)
	})
}

func parseRequest(req *http.Request, ticket *intake.Ticket) (q *request, err error) {
	q = &request{Request: req, query: req.URL.Query()}
	q.context, _ = req.Context().Value(contextKey{}).(string)
	q.subjectName = parseSubject(req.PathValue("subject"), q.context)
	if len(q.subject) > maxSubjectBytes || !utf8.ValidString(q.subject) ||
		strings.ContainsFunc(q.subject, unicode.IsControl) ||
		q.subject == contextOf(q.subject)+idsSubject {
		return nil, fail(codeInvalidSubject,
			"Invalid subject: it must be UTF-8 of at most %d bytes without control characters, and not %s",
			maxSubjectBytes, idsSubject)
	}
	if text := req.PathValue("version"); strings.EqualFold(text, "latest") {
		q.version = latest
	} else if text != "" {
		n, err := strconv.ParseInt(text, 10, 32)
		q.version = int(n)
		if err != nil || n < 1 && n != latest {
			return nil, fail(codeInvalidVersion,
				"Invalid version '%s'. Allowed values are between [1, 2^31-1] and the string \"latest\"", text)
		}
	}
	q.body, err = readBody(req, ticket)
	if err != nil {
		return nil, fail(intake.StatusOf(err), "Cannot accept the request: %v", err)
	}
	return q, nil
}

func (r *Registry) respond(w http.ResponseWriter, response any, err error) {
	status := http.StatusOK
	if err != nil {
		var e *apiError
		if !errors.As(err, &e) {
			r.log.Warn("schema registry request failed", "topic", r.settings.topic, "error", err)
			e = (&apiError{codeStore, "Error in the backend data store: " + err.Error()})
			if errors.Is(err, context.DeadlineExceeded) {
				e.Code = codeTimeout
			}
		}
		status = e.status()
		response = e
	}
	r.requests.WithLabelValues(strconv.Itoa(status)).Inc()
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	text, ok := response.(plainText)
	if !ok {
		text = plainText(marshal(response))
	}
	_, _ = io.WriteString(w, string(text)) // fails only if the client has left
}

func (s *store) evaluate(f query, q *request) (any, error) {
	current := s.snapshot()
	defer current.release()
	response, err := f(current.state, q)
	if err != nil || len(current.subjects) == 0 { // an empty list would also claim that nothing exists
		err = cmp.Or(current.loss, err)
	}
	return response, err
}

var errNotFinal = errors.New("a newer state may have another result")

// evaluateFinal evaluates a query for an ID or GUID. If that succeeds, a newer state has the same result.
func (s *store) evaluateFinal(f query, q *request) (any, error) {
	current := s.snapshot()
	defer current.release()
	if !isFinal(current.state, q) {
		return nil, errNotFinal
	}
	return f(current.state, q)
}

// read evaluates a query on the current state. While the cluster is unreachable or the topic is lost,
// it serves what it has, but never claims that something does not exist.
func (r *Registry) read(check accessRule, f query) handler {
	f = r.guarded(check, f)
	return func(q *request) (any, error) {
		s := r.store()
		stale := s.refresh(q.Context())
		response, err := s.evaluate(f, q)
		if err != nil && stale != nil {
			return nil, cmp.Or(s.loss(), stale)
		}
		return response, err
	}
}

// readImmutable is read for a schema by its ID or GUID. That never changes, and so needs the cluster only on
// a miss, or if the context is in doubt.
func (r *Registry) readImmutable(f query) handler {
	current := r.read(schemaWithID, f)
	f = r.guarded(schemaWithID, f)
	return func(q *request) (any, error) {
		response, err := r.store().evaluateFinal(f, q)
		if e, ok := errors.AsType[*apiError](err); err == nil || ok && e.Code == codeSearching {
			return response, err
		}
		return current(q)
	}
}

// write commits a change. While the topic is lost, only a request that changes nothing succeeds, such as
// a producer's registration of a schema that its subject already has.
func (r *Registry) write(f func(*state, *request) (any, []*kgo.Record, error)) handler {
	return func(q *request) (any, error) {
		s := r.store()
		response, err := s.update(q.Context(), func(current snapshot) (any, []*kgo.Record, error) {
			response, records, err := f(current.state, q)
			if err != nil || len(records) > 0 {
				err = cmp.Or(current.loss, err)
			}
			return response, records, err
		})
		if err != nil {
			return nil, cmp.Or(s.loss(), err)
		}
		return response, nil
	}
}
