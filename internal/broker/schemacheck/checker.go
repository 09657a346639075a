// Package schemacheck provides the schema IDs that a broker accepts in the topics with schema validation.
//
// A Checker caches all IDs of each subject, and batch.Validate compares every record with them. If a record has another
// ID, its Produce request waits for a lookup of the subject that starts after the request has arrived. A schema that was
// just registered is therefore accepted at once.
//
// The unit of a lookup is the subject, and not the ID. A producer that sends a million random IDs thus takes no memory,
// causes one lookup per lookupInterval, and shares that lookup with the other producers instead of delaying theirs.
//
// A failed lookup leaves the cached IDs in place, and fails the waiting batches with the retriable ErrUnavailable.
//
// To run the main tests of this package:
//
//	go test ./internal/node -run SchemaValidation
//	./test full ./compat/validation
package schemacheck

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// lookupInterval is the pause between two lookups of one subject.
	lookupInterval = 100 * time.Millisecond
	// maxWait is how long a Produce request, and with it the connection, waits for all its lookups.
	maxWait = 3 * time.Second
	// maxAge is the time after which all versions of a subject are read again, because a version can be deleted, and a
	// restored registry can reuse an ID.
	maxAge = 5 * time.Minute
)

// ErrUnavailable means that a batch has an ID that is not cached, and that the registry could not be queried.
var ErrUnavailable = errors.New("cannot validate schema IDs")

// Config has the dependencies of a Checker.
type Config struct {
	// Registry is nil if no URL is configured. The Checker then waits for SetDefault.
	Registry *Registry
	// Enabled reports whether the broker validates at all. It is called for each batch of a validating topic.
	Enabled func() bool
	// Subjects returns the subjects of all validating topics, without I/O.
	Subjects func() []string
	Metrics  *metric.Registry // may be nil
	Log      *slog.Logger
}

// Checker is a broker's cache of schema IDs. Its methods are safe for concurrent use.
type Checker struct {
	cfg      Config
	ctx      context.Context // ends the lookups
	registry atomic.Pointer[Registry]
	probed   atomic.Pointer[error] // the result of the latest probe; nil before the first
	// hanging is set from a wait that has timed out until the next successful lookup. Requests do not wait meanwhile,
	// so that they neither hold the node's request memory nor delay their connections' other topics.
	hanging atomic.Bool

	lookups, rejections *prometheus.CounterVec

	mu       sync.RWMutex
	subjects map[subjectKey]*subject
}

// subjectKey names a subject without the allocation of a joined string.
type subjectKey struct{ topic, suffix string }

const (
	keySuffix   = "-key"
	valueSuffix = "-value"
)

// subject is the cache of one subject.
type subject struct {
	name   string
	latest atomic.Pointer[snapshot] // never nil; replaced only by Checker.run

	mu      sync.Mutex
	running bool          // a goroutine is in Checker.run
	next    chan struct{} // closed after the lookup that starts next; nil if none is requested
}

// snapshot is the immutable state of a subject after a lookup.
type snapshot struct {
	ids      map[batch.SchemaID]bool // never nil
	versions map[int]version
	loaded   time.Time // when all versions were last read
	started  time.Time // when the lookup started
	err      error     // why the lookup failed; the other fields are then from earlier lookups
}

// New returns a Checker. It starts no goroutine until a lookup is needed.
func New(ctx context.Context, cfg Config) *Checker {
	c := &Checker{cfg: cfg, ctx: ctx, subjects: make(map[subjectKey]*subject)}
	c.registry.Store(cfg.Registry)
	c.lookups = cfg.Metrics.Counter("ottla_schema_validation_lookups_total",
		"Number of times that the broker has read a subject from the schema registry; result is ok or error.", "result")
	c.rejections = cfg.Metrics.Counter("ottla_schema_validation_failures_total",
		"Number of batches that failed schema validation; reason is no_id, unknown_id or unavailable.", "reason")
	for _, result := range []string{"ok", "error"} {
		c.lookups.WithLabelValues(result)
	}
	for _, reason := range []string{"no_id", "unknown_id", "unavailable"} {
		c.rejections.WithLabelValues(reason)
	}
	return c
}

// SetDefault sets the registry, unless Config has one.
func (c *Checker) SetDefault(r *Registry) { c.registry.CompareAndSwap(nil, r) }

func (c *Checker) subject(topic, suffix string) *subject {
	key := subjectKey{topic, suffix}
	c.mu.RLock()
	s := c.subjects[key]
	c.mu.RUnlock()
	if s != nil {
		return s
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.subjects[key] == nil {
		s = &subject{name: topic + suffix}
		s.latest.Store(&snapshot{ids: map[batch.SchemaID]bool{}})
		c.subjects[key] = s
	}
	return c.subjects[key]
}

// refresh returns a channel that is closed after a lookup that has not started yet. A running lookup may have missed
// the caller's schema.
func (c *Checker) refresh(s *subject) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = make(chan struct{})
	}
	if !s.running {
		s.running = true
		go c.run(s)
	}
	return s.next
}

// run performs the lookups of a subject until none is requested.
func (c *Checker) run(s *subject) {
	for {
		s.mu.Lock()
		done := s.next
		s.next = nil
		s.running = done != nil
		s.mu.Unlock()
		if done == nil {
			return
		}
		s.latest.Store(c.lookUp(s.name, *s.latest.Load()))
		close(done)
		_ = retry.Sleep(c.ctx, lookupInterval) // after the end of ctx, the remaining lookups fail at once
	}
}

// lookUp returns the successor of a snapshot.
func (c *Checker) lookUp(name string, s snapshot) *snapshot {
	s.started = time.Now()
	known := s.versions
	if s.started.Sub(s.loaded) >= maxAge {
		known = nil
	}
	versions, err := c.registry.Load().versions(c.ctx, name, known)
	if err != nil {
		if s.err == nil && c.ctx.Err() == nil {
			c.cfg.Log.Warn("schema validation cannot read a subject; accepting only its cached schema IDs",
				"subject", name, "error", err)
		}
		c.lookups.WithLabelValues("error").Inc()
		s.err = err
		return &s
	}
	c.lookups.WithLabelValues("ok").Inc()
	c.hanging.Store(false)
	c.probed.Store(new(error))
	if known == nil {
		s.loaded = s.started
	}
	s.err = nil
	s.versions = versions
	s.ids = idsOf(versions)
	return &s
}
