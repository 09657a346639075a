// Package remote is a worker's client of the Java cluster: the group of Apache Kafka Connect workers
// that runs the connectors whose plugins are not built in.
//
// Every exchange starts with a health check that selects one of the cluster's URLs, and continues in a
// Session with that Java worker. Requests are built from scratch, so no header or credential of the
// worker's own client reaches the cluster. An error is an Unavailable or a Rejection. A Cluster is safe
// for concurrent use; a Session is not.
//
// To run the main tests of this package:
//
//	go test ./internal/worker/remote ./internal/worker
//	./test full ./internal/worker
package remote

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/httptransport"
)

// ForwardedHeader marks every request to the Java cluster. An Ottla worker rejects a request that has
// it, so a URL that leads back to Ottla causes an error and not a loop.
const ForwardedHeader = "Ottla-Forwarded"

// idleTimeout is shorter than a Java worker's idle timeout of 30 seconds, so that no request is sent on a connection
// that the other side is closing.
const idleTimeout = 20 * time.Second

// Config describes the Java cluster.
type Config struct {
	URLs           []string // without a trailing slash or credentials
	User, Password string
	TLS            *cert.Store   // nil for the system's roots
	Timeout        time.Duration // how long Read may take for each URL
}

// Cluster is a client of the Java cluster.
type Cluster struct {
	cfg       Config
	transport *http.Transport

	mu        sync.Mutex
	preferred int         // the index of the URL that worked last
	outage    Unavailable // the error of the last Read; zero if it reached a worker
}

// Unavailable is the error for a cluster that gives no usable response.
type Unavailable struct {
	Cause    string
	TimedOut bool
}

func (e Unavailable) Error() string { return "the Java cluster is unreachable: " + e.Cause }

// Rejection is an error response of the cluster. Its message may hold secrets; see Session.RedactError.
type Rejection struct {
	Code    int
	Message string
}

func (e Rejection) Error() string { return e.Message }

// IsNotFound reports whether the cluster has responded that something does not exist.
func IsNotFound(err error) bool {
	var rejection Rejection
	return errors.As(err, &rejection) && rejection.Code == http.StatusNotFound
}

// HadNoEffect reports whether a failed request is known to have changed nothing. After a 5xx response that is unknown,
// with one exception: Kafka Connect 3 reports an unknown connector class as a server error.
func HadNoEffect(err error) bool {
	var rejection Rejection
	if !errors.As(err, &rejection) {
		return false
	}
	return rejection.Code < http.StatusInternalServerError ||
		strings.HasPrefix(rejection.Message, "Failed to find any class")
}

// New returns a client. It opens no connection yet.
func New(cfg Config) *Cluster {
	options := httptransport.Options{Proxy: httptransport.Direct, IdleTimeout: idleTimeout}
	if cfg.TLS != nil {
		options.TLS = cfg.TLS
	}
	return &Cluster{cfg: cfg, transport: httptransport.New(options)}
}

// Close closes the idle connections.
func (c *Cluster) Close() { c.transport.CloseIdleConnections() }

// URLs returns the addresses of the cluster.
func (c *Cluster) URLs() []string { return c.cfg.URLs }

// Outage returns the error of the last Read, if it found the cluster unavailable.
func (c *Cluster) Outage() (_ Unavailable, down bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.outage, c.outage != Unavailable{}
}

// Read calls read with a healthy Java worker, within the timeout. If that worker turns out to be unavailable, Read
// calls read again with the next URL, so read must change nothing.
func (c *Cluster) Read(ctx context.Context, read func(context.Context, *Session) error) error {
	c.mu.Lock()
	first := c.preferred
	c.mu.Unlock()

	var outage Unavailable
	var causes []string
	// Start with the URL that worked last, so that a dead worker does not delay every request.
	for i := range c.cfg.URLs {
		index := (first + i) % len(c.cfg.URLs)
		err := c.readAt(ctx, c.cfg.URLs[index], read)
		if ctx.Err() != nil { // the caller has given up, which tells nothing about the cluster
			return err
		}
		var failure Unavailable
		if !errors.As(err, &failure) {
			c.remember(index, Unavailable{})
			return err
		}
		causes = append(causes, failure.Cause)
		outage.TimedOut = outage.TimedOut || failure.TimedOut
	}
	outage.Cause = strings.Join(causes, "; ")
	c.remember(first, outage)
	return outage
}

func (c *Cluster) remember(preferred int, outage Unavailable) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.preferred = preferred
	c.outage = outage
}

func (c *Cluster) readAt(ctx context.Context, url string, read func(context.Context, *Session) error) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()

	// A Java worker that is starting, or has lost its connection to Kafka, still serves lists and statuses, but they
	// are empty or stale. A 404 is accepted, because workers before Kafka 3.9 have no health check.
	s := &Session{cluster: c, url: url}
	err := s.Get(ctx, "/health", nil)
	var rejection Rejection
	if errors.As(err, &rejection) && rejection.Code != http.StatusNotFound {
		return s.unavailable("it is not healthy: %.300s", rejection.Message)
	} else if err != nil && !IsNotFound(err) {
		return err
	}

	err = read(ctx, s)
	if errors.As(err, &rejection) && rejection.Code != http.StatusNotFound {
		// Leave out the message. It may quote a config, and an outage is shown to users who may not read configs.
		return s.unavailable("it responded with HTTP %d; see its log", rejection.Code)
	}
	return err
}

// Open returns a session with a healthy worker, for requests that change something or may take long.
func (c *Cluster) Open(ctx context.Context) (session *Session, _ error) {
	err := c.Read(ctx, func(_ context.Context, s *Session) error {
		session = s
		return nil
	})
	return session, err
}

func (s *Session) unavailable(format string, args ...any) Unavailable {
	return Unavailable{Cause: s.url + ": " + fmt.Sprintf(format, args...)}
}
