package session

import (
	"context"
	"sync"
	"time"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/pgcatalog"
)

// A tool that opens a connection for each statement would read the sample of a topic each time. So a server keeps the
// samples for all sessions, and a SELECT only adds the records that have arrived since. Its columns then include a new
// field at once.

const (
	// sampleLifetime is how long a session lists the columns of a topic without looking for new records.
	sampleLifetime = 30 * time.Second
	// sharedLifetime is how long samples are extended. An odd record widens a type, and must not do so for ever.
	sharedLifetime = 10 * time.Minute
)

// expiring is a map that is emptied from time to time, so that the entries of deleted topics go too. The zero value is
// empty.
type expiring[K comparable, V any] struct {
	mu      sync.Mutex
	entries map[K]V
	expires time.Time
}

func (c *expiring[K, V]) get(key K) V {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().After(c.expires) {
		c.entries = nil
	}
	return c.entries[key]
}

func (c *expiring[K, V]) put(key K, v V, lifetime time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[K]V{}
		c.expires = time.Now().Add(lifetime)
	}
	c.entries[key] = v
}

func (c *expiring[K, V]) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries = nil
}

// Samples has the samples of topics, for the sessions of all users. The zero value is empty.
type Samples struct {
	byID expiring[[16]byte, sql.Sample]
}

// Sample implements sql.Catalog. All uses of a topic in one SELECT get the same columns.
func (c clusterCatalog) Sample(ctx context.Context, topic string) ([]pgcatalog.Column, error) {
	if !c.isSelect || c.Samples == nil {
		return c.recentSample(ctx, topic)
	}
	if columns := c.sampled.get(topic); columns != nil {
		return columns, nil
	}
	columns, err := c.currentSample(ctx, topic)
	c.sampled.put(topic, columns, sharedLifetime)
	return columns, err
}

// recentSample reads a topic without columns again each time, so that its first records count at once.
func (c *call) recentSample(ctx context.Context, topic string) ([]pgcatalog.Column, error) {
	if columns := c.samples.get(topic); len(columns) > 0 {
		return columns, nil
	}
	return c.currentSample(ctx, topic)
}

func (c *call) currentSample(ctx context.Context, topic string) ([]pgcatalog.Column, error) {
	var sample sql.Sample
	var id [16]byte // of the topic, if its sample is shared
	if c.Samples != nil {
		// Without new records nothing is fetched, so no broker would check that the user may read the topic.
		allowed, err := c.access(ctx, topic)
		if err != nil {
			return nil, err
		}
		if allowed.read {
			id = allowed.id
			sample = c.Samples.byID.get(id)
		}
	}
	// The catalog samples topics concurrently, so each needs its own source.
	sample, err := sample.Extended(ctx, topic, sql.Options{Source: c.source(), Registry: c.options.Registry})
	if err != nil {
		return nil, err
	}
	if id != [16]byte{} && sample.IsShareable() {
		c.Samples.byID.put(id, sample, sharedLifetime)
	}
	columns := sample.Columns()
	c.samples.put(topic, columns, sampleLifetime)
	return columns, nil
}
