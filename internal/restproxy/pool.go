package restproxy

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// clientIdleTime is how long the client of a caller without requests stays open.
const clientIdleTime = 5 * time.Minute

type callerKey struct{ identity, scope, credentials string }

// A callerClient is the Kafka client and the caches that the requests of one caller share. Callers share no cache,
// because each may see different topics and subjects.
type callerClient struct {
	kafka     *kgo.Client
	topics    cache[string, *topicLayout]
	keys      cache[string, *keyIndex] // by topic
	schemas   cache[schemaRef, *subjectSchema]
	producers chan *producer // the idle ones
	builders  sync.Pool      // of *batch.Builder

	// The pool's mutex guards these fields.
	requests int
	lastUsed time.Time
}

// A pool keeps a bounded number of clients.
type pool struct {
	limit int

	mu      sync.Mutex
	clients map[callerKey]*callerClient // nil once the pool has closed
}

func newPool(limit int) *pool {
	return &pool{limit: limit, clients: map[callerKey]*callerClient{}}
}

// acquire returns the client of a caller, which stays open until release. A full pool closes the client that has been
// idle longest.
func (p *pool) acquire(caller Caller) (*callerClient, error) {
	var evicted *callerClient
	p.mu.Lock()
	defer func() {
		p.mu.Unlock()
		if evicted != nil {
			evicted.kafka.Close()
		}
	}()
	if p.clients == nil {
		return nil, errorf(http.StatusServiceUnavailable, "the REST proxy is stopping")
	}
	key := callerKey{caller.Identity, caller.Scope, caller.Key}
	c := p.clients[key]
	if c == nil {
		if len(p.clients) >= p.limit {
			if evicted = p.evictLocked(); evicted == nil {
				return nil, errorf(http.StatusServiceUnavailable,
					"too many callers: %d have requests in progress, which is the limit; try again later", p.limit)
			}
		}
		var err error
		if c, err = newCallerClient(caller); err != nil {
			return nil, err
		}
		p.clients[key] = c
	}
	c.requests++
	return c, nil
}

func newCallerClient(caller Caller) (*callerClient, error) {
	kafka, err := kgo.NewClient(caller.Options...)
	return &callerClient{kafka: kafka, producers: make(chan *producer, maxIdleProducers)}, err
}

func (p *pool) evictLocked() (oldest *callerClient) {
	var oldestKey callerKey
	for key, c := range p.clients {
		if c.requests == 0 && (oldest == nil || c.lastUsed.Before(oldest.lastUsed)) {
			oldest = c
			oldestKey = key
		}
	}
	if oldest != nil {
		delete(p.clients, oldestKey)
	}
	return oldest
}

func (p *pool) release(c *callerClient) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c.requests--
	c.lastUsed = time.Now()
}

func (p *pool) size() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.clients)
}

// run closes idle clients, and all clients when ctx ends.
func (p *pool) run(ctx context.Context) {
	ticker := time.NewTicker(time.Minute)
	defer ticker.Stop()
	for {
		select {
		case now := <-ticker.C:
			p.expire(now)
		case <-ctx.Done():
			p.close()
			return
		}
	}
}

func (p *pool) expire(now time.Time) {
	var idle []*callerClient
	p.mu.Lock()
	for key, c := range p.clients {
		if c.requests == 0 && now.Sub(c.lastUsed) >= clientIdleTime {
			idle = append(idle, c)
			delete(p.clients, key)
		}
	}
	p.mu.Unlock()
	for _, c := range idle {
		c.kafka.Close()
	}
}

func (p *pool) close() {
	p.mu.Lock()
	all := p.clients
	p.clients = nil
	p.mu.Unlock()
	for _, c := range all {
		c.kafka.Close()
	}
}
