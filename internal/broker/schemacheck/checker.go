// Package schemacheck provides the schema IDs that a broker accepts in the topics with schema validation.
//
// A Checker caches all IDs of each subject, and batch.Validate compares every record with them. If a record has another
// ID, its Produce request waits for a lookup of the subject that starts after the request has arrived. A schema that was
// just registered is therefore accepted at once.
//
// The unit of a lookup is the subject, and not the ID. A producer that sends a million random IDs thus takes no memory,
// causes one lookup per lookupInterval, and shares that lookup with the other producers instead of delaying theirs.
//
// A topic whose subjects are named after records can have any number of subjects. There the unit of a lookup is the
// topic's keys or values, and the lookup requests a limited number of IDs (records.go).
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
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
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
	// Rules returns the rules of all validating topics, without I/O.
	Rules   func() []config.SchemaRule
	Metrics *metric.Registry // may be nil
	Log     *slog.Logger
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
	subjects map[config.SchemaRule]*subject
}

// subject is the cache of the subjects of one rule.
type subject struct {
	rule   config.SchemaRule
	name   string                   // for messages
	latest atomic.Pointer[snapshot] // never nil; replaced only by Checker.run

	mu      sync.Mutex
	running bool                    // a goroutine is in Checker.run
	next    chan struct{}           // closed after the lookup that starts next; nil if none is requested
	wanted  map[batch.SchemaID]bool // the IDs for the next lookup, with a strategy of record names
}

// snapshot is the immutable state of a subject after a lookup.
type snapshot struct {
	ids      map[batch.SchemaID]bool    // never nil
	versions map[string]map[int]version // by subject, with TopicNameStrategy
	asked    map[batch.SchemaID]bool    // what the lookup has taken from subject.wanted
	loaded   time.Time                  // when all versions were last read
	started  time.Time                  // when the lookup started
	err      error                      // why the lookup failed; the other fields are then from earlier lookups
}

// New returns a Checker. It starts no goroutine until a lookup is needed.
func New(ctx context.Context, cfg Config) *Checker {
	c := &Checker{cfg: cfg, ctx: ctx, subjects: make(map[config.SchemaRule]*subject)}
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

func (c *Checker) subject(key config.SchemaRule) *subject {
	c.mu.RLock()
	s := c.subjects[key]
	c.mu.RUnlock()
	if s != nil {
		return s
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.subjects[key] == nil {
		s = &subject{rule: key, name: key.Subject()}
		s.latest.Store(&snapshot{ids: map[batch.SchemaID]bool{}})
		c.subjects[key] = s
	}
	return c.subjects[key]
}

// refresh returns a channel that is closed after a lookup that has not started yet. A running lookup may have missed
// the caller's schema. The lookup includes as many of the IDs as it has room for.
func (c *Checker) refresh(s *subject, ids ...batch.SchemaID) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.wanted == nil {
		s.wanted = map[batch.SchemaID]bool{}
	}
	for _, id := range ids[:min(len(ids), maxWanted-len(s.wanted))] {
		s.wanted[id] = true
	}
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
		wanted := s.wanted
		s.next = nil
		s.wanted = nil
		s.running = done != nil
		s.mu.Unlock()
		if done == nil {
			return
		}
		s.latest.Store(c.lookUp(s.rule, *s.latest.Load(), wanted))
		close(done)
		_ = retry.Sleep(c.ctx, lookupInterval) // after the end of ctx, the remaining lookups fail at once
	}
}

// lookUp returns the successor of a snapshot.
func (c *Checker) lookUp(rule config.SchemaRule, s snapshot, wanted map[batch.SchemaID]bool) *snapshot {
	s.started = time.Now()
	s.asked = wanted
	isOld := s.started.Sub(s.loaded) >= maxAge
	known := s.versions
	if isOld {
		known = nil
	}
	var versions map[string]map[int]version
	var ids map[batch.SchemaID]bool
	var err error
	if rule.Strategy == config.TopicName {
		versions, err = c.registry.Load().versionsOfTopic(c.ctx, rule, known)
		ids = idsOf(slices.Collect(maps.Values(versions))...)
	} else {
		ids, err = c.registry.Load().idsOfRecords(c.ctx, rule, s.ids, wanted, isOld)
	}
	if err != nil {
		if s.err == nil && c.ctx.Err() == nil {
			c.cfg.Log.Warn("schema validation cannot read a subject; accepting only its cached schema IDs",
				"subject", rule.Subject(), "error", err)
		}
		c.lookups.WithLabelValues("error").Inc()
		s.err = err
		return &s
	}
	c.lookups.WithLabelValues("ok").Inc()
	c.hanging.Store(false)
	c.probed.Store(new(error))
	if isOld {
		s.loaded = s.started
	}
	s.err = nil
	s.versions = versions
	s.ids = ids
	return &s
}
