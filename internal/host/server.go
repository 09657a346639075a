package host

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/sql/pgwire"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/worker"
)

const (
	// CloseTimeout limits the time that a service takes to stop.
	CloseTimeout = 30 * time.Second
	// DrainTimeout limits the wait for running requests when a listener closes.
	DrainTimeout = 3 * time.Second

	metricsPath = "/metrics"
)

// runnable is what a server serves: a backend, or the supervisor of one.
type runnable interface {
	Handler() http.Handler
	Failed() <-chan error
	Close(ctx context.Context) error
}

// backend is a worker, a registry, a REST proxy, an Iceberg catalog or a SQL runner.
type backend interface {
	runnable
	// Problem returns why the backend cannot do its work now, or nil. It does no I/O.
	Problem() error
}

// A warner is a backend that can work, but need attention.
type warner interface {
	// Warning returns the cause and the remedy, or two empty strings. It does no I/O.
	Warning() (cause, remedy string)
}

// Server is a backend with its listeners.
type Server struct {
	kind       Kind
	http       *httpauth.Server // nil for a catalog or a SQL runner without a listener
	backend    runnable
	supervisor *supervisor // the backend, or nil outside a node

	ofNode   bool               // a registry that is a client of the node that it runs in
	iceberg  *Server            // a worker's own catalog; nil if it uses that of its node
	files    string             // a worker's default directory; "" for none
	postgres *sqlListener       // nil unless a SQL runner accepts PostgreSQL clients
	cancel   context.CancelFunc // ends a SQL runner's requests to the registry; nil for the others
}

// Launch holds what a server gets from the command or node that starts it.
type Launch struct {
	Protected  Protected
	Log        *slog.Logger
	embedded   bool             // open the backend in the background; see supervisor
	demand     *demand          // nil to start at once
	metrics    *metric.Registry // of the node
	catalog    *Server          // that of the node; nil if it has none
	schemas    *Server          // the registry of the node; nil if it has none
	registry   registryAddress  // the default of a SQL runner
	OpenBucket objstore.Opener  // nil in a program without the clients of the clouds
	node       *local.Node      // nil outside a node
	owners     *nodeOwners      // nil outside a node
}

// opener opens a backend whose first listener is at url. waiting is that of attempt, or nil.
type opener func(ctx context.Context, url string, metrics prometheus.Registerer, waiting func(error)) (backend, error)

// A readerOpener opens the backend of a paused service; see pauser.
type readerOpener func(ctx context.Context, metrics prometheus.Registerer, cause error) (backend, error)

// start binds the listeners, opens the backend, and serves it and /metrics. props are resolved. topics have
// the service's state, and openReader may be nil.
func (k Kind) start(
	ctx context.Context, props Properties, l Launch, topics []string, open opener, openReader readerOpener,
) (*Server, error) {
	log := l.Log
	listeners, err := k.listen(props, l)
	if err != nil {
		return nil, err
	}
	own := prometheus.NewRegistry()
	metrics := metric.New()
	metrics.Collector(own)
	if l.node != nil && k.name == "connect" {
		l.node.Running.SampleConnectors(worker.TaskRecords(own))
	}
	s := &Server{kind: k, http: listeners}
	url := listeners.URLs()[0]
	pauses := l.pauser(props.Under(k.ClientPrefix), topics...)
	if openReader != nil {
		pauses.openReader = func(ctx context.Context, cause error) (backend, error) {
			return openReader(ctx, own, cause)
		}
	}
	err = s.open(ctx, l, pauses, func(ctx context.Context, waiting func(error)) (backend, error) {
		return open(ctx, url, own, waiting)
	})
	if err != nil {
		return nil, errors.Join(err, listeners.Close(ctx))
	}
	rest := k.withSender(props, l.node, listeners.Users(), s.backend.Handler())
	for _, w := range listeners.Warnings() {
		log.Warn(w)
	}
	listeners.Serve(withMetrics(metrics.Handler(), rest))
	return s, nil
}

// withMetrics adds /metrics to a handler, so that a scrape does not start an idle service.
func withMetrics(scrape, rest http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && r.URL.Path == metricsPath {
			scrape.ServeHTTP(w, r)
		} else {
			rest.ServeHTTP(w, r)
		}
	})
}

// open opens the backend or, inside a node, leaves that to a supervisor.
func (s *Server) open(ctx context.Context, l Launch, pauses *pauser, open attempt) error {
	open = pauses.around(open)
	if !l.embedded {
		first, err := open(ctx, nil)
		if err == nil {
			s.backend = superviseTerms(l.Log, first, open)
		}
		return err
	}
	s.supervisor = supervise(l.Log, l.demand, open)
	s.backend = s.supervisor
	return nil
}

// URL returns the address of the server's first listener, or "" if it has none.
func (s *Server) URL() string {
	switch {
	case s.postgres != nil:
		return fmt.Sprintf("postgres://%s/%s", s.postgres.server.Addr(), pgwire.Database)
	case s.http != nil:
		return s.http.URLs()[0]
	}
	return ""
}

// reportedURL is URL with the host name that the listener was given, because a certificate has the name and not the
// address. Commands get it from the node's report.
func (s *Server) reportedURL() string {
	if s.postgres == nil && s.http != nil {
		return s.http.NamedURL()
	}
	return s.URL()
}

// Wait blocks until ctx ends or the server fails, and then closes the server.
func (s *Server) Wait(ctx context.Context) (failed error) {
	var listenerFailed <-chan error
	if s.http != nil {
		listenerFailed = s.http.Failed()
	}
	select {
	case <-ctx.Done():
	case failed = <-s.backend.Failed():
	case failed = <-listenerFailed:
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CloseTimeout)
	defer cancel()
	if err := s.Close(ctx); err != nil && failed == nil {
		return fmt.Errorf("stopping: %w", err)
	}
	return failed
}

// Close stops the listeners, and then the backend. It is safe to call on nil.
func (s *Server) Close(ctx context.Context) error {
	if s == nil {
		return nil
	}
	err := s.closeListeners(ctx)
	if s.cancel != nil {
		s.cancel()
	}
	// The catalog closes last, because sinks commit when they stop.
	return errors.Join(err, s.backend.Close(ctx), s.iceberg.Close(ctx))
}

func (s *Server) closeListeners(ctx context.Context) error {
	err := s.postgres.close()
	if s.http == nil {
		return err
	}
	drain, cancel := context.WithTimeout(ctx, DrainTimeout)
	defer cancel()
	return errors.Join(err, s.http.Close(drain))
}

// PrintAddresses prints the server's lines of a startup summary.
func (s *Server) PrintAddresses(w io.Writer) {
	const runner = "runs persistent queries"
	line := func(text string) { fmt.Fprintf(w, "  %-12s%s\n", s.kind.name, text) }
	switch {
	case s.kind.metricsOnly && s.supervisor != nil && s.supervisor.obstacle() != nil:
		line(s.supervisor.obstacle().Error())
	case s.http != nil && s.kind.metricsOnly:
		line(runner + "; metrics on " + strings.Join(s.http.URLs(), "/metrics, ") + "/metrics")
	case s.http != nil:
		line(strings.Join(s.http.URLs(), ", "))
	case s.kind.metricsOnly && (s.postgres == nil || s.supervisor == nil):
		line(runner)
	}
	s.postgres.printAddress(w)
	if s.iceberg != nil {
		s.iceberg.PrintAddresses(w)
	}
}

// PrintWarnings repeats the warnings in the log, because the log level may hide them there.
func (s *Server) PrintWarnings(w io.Writer) {
	s.postgres.printWarning(w)
	if s.iceberg != nil {
		s.iceberg.PrintWarnings(w)
	}
	if s.http == nil {
		return
	}
	for _, text := range s.http.Warnings() {
		fmt.Fprintf(w, "\nWARNING: %s.\n", text)
	}
}

// Starter starts a server from its properties.
type Starter func(ctx context.Context, props Properties, l Launch) (*Server, error)
