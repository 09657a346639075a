package catalog

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/sys/intake"
)

const (
	maxBodyBytes = 16 << 20
	// bodyMemory is what a request of any size may take. It is enough for a table of 30,000 columns.
	bodyMemory = 64 << 20
	// purgeTimeout replaces the timeout of a request that deletes a table's files.
	purgeTimeout = time.Hour
)

// bodyWeights are dominated by an iceberg.Update, the largest struct that an object decodes to, and by the copies of
// a table's metadata that are encoded for its file and for the response.
func bodyWeights() intake.Weights {
	return intake.Weights{Bytes: 12, Objects: 600, Elements: 350, Members: 400}
}

// members is a JSON object.
type members = map[string]any

// A request is an authenticated request to an available catalog.
type request struct {
	*http.Request
	session  *session
	by       caller
	response http.Header
	ticket   *intake.Ticket
}

// An endpoint returns the body of the response, or nil for a response without one.
type endpoint func(r request) (any, error)

// withBody returns an endpoint that decodes the request's body for handle.
func withBody[Body any](handle func(request, Body) (any, error)) endpoint {
	return func(r request) (any, error) {
		var body Body
		if err := r.decode(&body); err != nil {
			return nil, err
		}
		return handle(r, body)
	}
}

// notModified is the body of a response with status 304.
type notModified struct{}

// Routes returns the patterns of all routes, as http.ServeMux takes them.
func Routes() []string { return slices.Sorted(maps.Keys(new(Catalog).handlers())) }

func (c *Catalog) handlers() map[string]http.HandlerFunc {
	handlers := map[string]http.HandlerFunc{"POST /v1/oauth/tokens": c.serveToken, "GET /health": c.serveHealth}
	var supported []string
	for _, route := range routes() {
		// The specification's paths have a prefix, which this catalog does not use.
		handlers[strings.Replace(route.pattern, "/{prefix}", "", 1)] = c.serve(route.endpoint)
		supported = append(supported, route.pattern)
	}
	for _, route := range unsupportedRoutes() {
		handlers[route.pattern] = c.serve(route.endpoint)
	}
	handlers["GET /v1/config"] = c.serve(func(r request) (any, error) {
		defaults := r.session.warehouse.clientProperties()
		return members{"defaults": defaults, "overrides": members{}, "endpoints": supported}, nil
	})
	return handlers
}

// Handler returns the REST interface. It authenticates requests itself.
func (c *Catalog) Handler() http.Handler {
	mux := http.NewServeMux()
	for pattern, handler := range c.handlers() {
		mux.Handle(pattern, handler)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		timeout := c.cfg.Timeout
		if isPurge(r) {
			timeout = purgeTimeout
			// The listener's own deadline is shorter. Without a listener, there is none to extend.
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(purgeTimeout + time.Minute))
		}
		ctx, cancel := c.limitTo(r.Context(), timeout)
		defer cancel()
		mux.ServeHTTP(w, withSpaces(r.WithContext(ctx)))
	})
}

func isPurge(r *http.Request) bool {
	return r.Method == http.MethodDelete && strings.EqualFold(r.URL.Query().Get("purgeRequested"), "true")
}

// withSpaces corrects the path of Iceberg's Java client, whose earlier versions encode a space as a plus sign. All of
// them escape a real plus sign, which other clients need not do.
func withSpaces(r *http.Request) *http.Request {
	escaped := r.URL.EscapedPath()
	if !strings.HasPrefix(r.Header.Get("X-Client-Version"), "Apache Iceberg") || !strings.Contains(escaped, "+") {
		return r
	}
	corrected := *r.URL
	corrected.RawPath = strings.ReplaceAll(escaped, "+", "%20")
	corrected.Path, _ = url.PathUnescape(corrected.RawPath) // it was valid before
	r.URL = &corrected
	return r
}

func (c *Catalog) serve(handle endpoint) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		q := request{Request: r, response: w.Header(), ticket: c.gate.Enter()}
		defer q.ticket.Release()
		var body any
		var err error
		q.by, err = c.authenticate(r)
		if err == nil {
			q.session, err = c.sessionInTime(r.Context())
		}
		if err == nil {
			body, err = handle(q)
		}
		if err != nil {
			c.respondError(w, r, err)
			return
		}
		switch body.(type) {
		case nil:
			w.WriteHeader(http.StatusNoContent)
		case notModified:
			w.WriteHeader(http.StatusNotModified)
		default:
			respond(w, http.StatusOK, body)
		}
	}
}

// sessionInTime is session for a context that may last longer than the timeout of a request.
func (c *Catalog) sessionInTime(ctx context.Context) (*session, error) {
	ctx, cancel := c.limit(ctx)
	defer cancel()
	return c.session(ctx)
}

// serveHealth needs no password, but only a user learns the cause of a failure.
func (c *Catalog) serveHealth(w http.ResponseWriter, r *http.Request) {
	err := c.Check(r.Context())
	if err == nil {
		respond(w, http.StatusOK, members{"status": "healthy"})
		return
	}
	if _, rejected := c.authenticate(r); rejected != nil {
		err = fail(iceberg.ErrUnavailable, "the catalog is unavailable; the server's log has the cause")
	}
	c.respondError(w, r, err)
}

func respond(w http.ResponseWriter, code int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(body) // fails only if the client has disconnected
}

func (c *Catalog) respondError(w http.ResponseWriter, r *http.Request, err error) {
	s, _ := statusOf(err)
	switch s.code {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Bearer realm="ottla"`)
	case http.StatusForbidden:
		c.cfg.Log.Info("HTTP request denied", "client", r.RemoteAddr, "method", r.Method, "error", err)
	case http.StatusInternalServerError:
		c.cfg.Log.Warn("a request to the Iceberg catalog has failed", "method", r.Method, "error", err)
	}
	respond(w, s.code, members{"error": members{"message": err.Error(), "type": s.exception, "code": s.code}})
}

func (r request) decode(body any) error {
	data, err := r.ticket.ReadJSON(r.Request, bodyWeights())
	switch intake.StatusOf(err) {
	case http.StatusRequestEntityTooLarge:
		return fail(errTooLarge, "%w", err)
	case http.StatusServiceUnavailable:
		return fail(iceberg.ErrUnavailable, "%w", err)
	}
	if err == nil {
		err = json.Unmarshal(data, body)
	}
	if err != nil {
		return invalid("invalid request body: %w", err)
	}
	return nil
}

func (r request) namespace() []string { return strings.Split(r.PathValue("namespace"), separator) }

func (r request) table() iceberg.Identifier {
	return iceberg.Identifier{Namespace: r.namespace(), Name: r.PathValue("table")}
}

// page returns the requested part of sorted paths, and the token of the next part or nil. A token is the last path of
// its page, so changes between two requests neither repeat nor skip other entries.
func (r request) page(paths []string) (_ []string, next *string, _ error) {
	query := r.URL.Query()
	if !query.Has("pageToken") {
		return paths, nil, nil
	}
	last, err := base64.RawURLEncoding.DecodeString(query.Get("pageToken"))
	if err != nil {
		return nil, nil, invalid("invalid pageToken")
	}
	start, found := slices.BinarySearch(paths, string(last))
	if found {
		start++
	}
	paths = paths[start:]
	if !query.Has("pageSize") {
		return paths, nil, nil
	}
	size, err := strconv.Atoi(query.Get("pageSize"))
	if err != nil || size < 1 {
		return nil, nil, invalid("invalid pageSize: it must be a positive integer")
	}
	if len(paths) <= size {
		return paths, nil, nil
	}
	return paths[:size], new(base64.RawURLEncoding.EncodeToString([]byte(paths[size-1]))), nil
}
