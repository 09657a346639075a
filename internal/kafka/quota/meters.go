package quota

import (
	"cmp"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Config sets the sample windows over which rates are measured. Zero values mean Kafka's defaults.
type Config struct {
	Windows int           // quota.window.num, 0 means 11
	Size    time.Duration // quota.window.size.seconds, 0 means 1 s
}

// withDefaults returns c with zero values replaced by Kafka's defaults.
func (c Config) withDefaults() Config {
	c.Windows = cmp.Or(c.Windows, 11)
	c.Size = cmp.Or(c.Size, time.Second)
	return c
}

// Meters measures clients' usage and computes throttle times from the current Limits.
type Meters struct {
	cfg    Config
	limits atomic.Pointer[Limits]

	mu      sync.RWMutex
	live    map[meterKey]*meter
	sweepAt time.Time // earliest time of the next sweep of live
}

type meterKey struct {
	kind Kind
	entity
}

// meter records the usage of one entity.
type meter struct {
	mu     sync.Mutex
	rate   Rate
	bucket Bucket  // used instead of rate for Mutation
	limit  float64 // the bucket's most recent refill rate
}

const (
	// maxLive is the number of entities that are measured individually, which takes about 5 MB.
	maxLive = 10000
	// maxName is the number of leading bytes of a name that identify an entity. Longer names with
	// the same prefix share a meter. The limit exists because clients choose their IDs.
	maxName = 256
)

// NewMeters returns Meters with no limits set.
func NewMeters(cfg Config) *Meters {
	m := &Meters{cfg: cfg.withDefaults(), live: make(map[meterKey]*meter)}
	m.limits.Store(&Limits{})
	return m
}

// Set replaces the limits and keeps the recorded usage.
func (m *Meters) Set(l *Limits) { m.limits.Store(l) }

// On reports whether any limit of kind k is set. If not, callers can skip measuring that kind.
func (m *Meters) On(k Kind) bool { return m.limits.Load().Any(k) }

// Take records a client's usage, even above its limit, and returns the throttle time. For Request,
// amount is in percent of one second and the throttle time is at most one window. A negative amount
// undoes earlier usage.
func (m *Meters) Take(k Kind, user, client string, amount float64, now time.Time) time.Duration {
	who, limit, ok := m.limits.Load().find(k, user, client)
	if !ok {
		return 0
	}
	t := m.meter(k, who, now)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rate.Add(amount, now)
	return m.bound(k, t.rate.Wait(limit, now))
}

// Wait returns a client's current throttle time without recording usage.
func (m *Meters) Wait(k Kind, user, client string, now time.Time) time.Duration {
	who, limit, ok := m.limits.Load().find(k, user, client)
	if !ok {
		return 0
	}
	t := m.known(meterKey{k, who.short()})
	if t == nil {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return m.bound(k, t.rate.Wait(limit, now))
}

// bound caps a throttle time as Kafka does: at one window for request time and connections, and not
// at all for bytes.
func (m *Meters) bound(k Kind, wait time.Duration) time.Duration {
	if k == Request || k == Connect {
		return min(wait, m.cfg.Size)
	}
	return wait
}

// MaxBurst returns the largest amount that a client can use at once; anything larger exceeds its
// limit regardless of earlier usage. Without a limit, it returns +Inf and false.
func (m *Meters) MaxBurst(k Kind, user, client string) (most float64, ok bool) {
	_, limit, ok := m.limits.Load().find(k, user, client)
	if !ok {
		return math.Inf(1), false
	}
	return limit * float64(m.cfg.Windows-1) * m.cfg.Size.Seconds(), true
}

// Admit requests n partition mutations (KIP-599). In strict mode, a client that is still throttled
// for earlier mutations is rejected: ok is false and nothing is recorded. Otherwise the mutations
// are admitted and recorded, and the client is throttled afterwards.
func (m *Meters) Admit(user, client string, n int, strict bool, now time.Time) (wait time.Duration, ok bool) {
	who, limit, found := m.limits.Load().find(Mutation, user, client)
	if !found {
		return 0, true
	}
	t := m.meter(Mutation, who, now)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limit = limit
	return t.bucket.Take(float64(n), limit, m.burst(limit), strict, now)
}

// burst returns how many mutations a previously idle client may request at once.
func (m *Meters) burst(limit float64) float64 {
	return limit * float64(m.cfg.Windows) * m.cfg.Size.Seconds()
}

// Connected records a connection from an address. If the address is over its limit, the connection
// is not recorded, and the caller must close it after the returned delay.
func (m *Meters) Connected(addr string, now time.Time) time.Duration {
	l := m.limits.Load()
	if !l.Any(Connect) {
		return 0
	}
	limit, ok := l.ip(addr)
	if !ok {
		return 0
	}
	t := m.meter(Connect, entity{client: addr}, now)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rate.Add(1, now)
	wait := m.bound(Connect, t.rate.Wait(limit, now))
	if wait > 0 {
		t.rate.Add(-1, now)
	}
	return wait
}

// known returns an entity's meter, or nil if it has none.
func (m *Meters) known(key meterKey) *meter {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.live[key]
}

// meter returns an entity's meter, creating it if necessary.
func (m *Meters) meter(k Kind, who entity, now time.Time) *meter {
	key := meterKey{k, who.short()}
	if t := m.known(key); t != nil {
		return t
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.live) >= maxLive {
		m.sweepLocked(now)
	}
	if len(m.live) >= maxLive {
		// too many entities are being measured, so use the meter that all further entities share
		key.user = ""
		key.client = ""
	}
	if t := m.live[key]; t != nil {
		return t
	}
	t := &meter{}
	if k != Mutation {
		t.rate = NewRate(m.cfg)
	}
	key.user = strings.Clone(key.user)
	key.client = strings.Clone(key.client)
	m.live[key] = t
	return t
}

// short returns e with its names truncated to maxName.
func (e entity) short() entity {
	e.user = e.user[:min(len(e.user), maxName)]
	e.client = e.client[:min(len(e.client), maxName)]
	return e
}

// sweepLocked removes idle meters. It visits all meters, so it runs at most once per window.
func (m *Meters) sweepLocked(now time.Time) {
	if now.Before(m.sweepAt) {
		return
	}
	m.sweepAt = now.Add(m.cfg.Size)
	for key, t := range m.live {
		t.mu.Lock()
		idle := t.rate.Idle(now)
		if key.kind == Mutation {
			idle = t.bucket.full(t.limit, m.burst(t.limit), now)
		}
		t.mu.Unlock()
		if idle {
			delete(m.live, key)
		}
	}
}
