package quota

import (
	"math"
	"time"
)

// Windows sums events over a fixed number of recent time windows, like Kafka's SampledStat:
//
//	 a window starts at the first event after the previous one has ended
//	 ▼
//	| 9 MB |    | 4 MB |     ...    | 1 MB ▒▒▒ now
//	        ▲
//	        no events, so no window
//
// A window counts while its last event is within the span, so one extra window may overlap the
// start of the span.
type Windows struct {
	size time.Duration // duration of one window
	span time.Duration // size × number of windows; older events expire
	base time.Time     // time of the first event; window times are relative to it
	ring []window      // the number of windows plus one
	cur  int           // index of the current window in ring
	used int           // number of entries of ring that have been used
}

type window struct {
	start, last time.Duration // times of the window's first and last event
	sum         float64
}

// NewWindows returns empty Windows. number is raised to at least 1, and size to at least 1 ms.
func NewWindows(number int, size time.Duration) Windows {
	number = max(number, 1)
	size = max(size, time.Millisecond)
	return Windows{size: size, span: time.Duration(number) * size, ring: make([]window, number+1)}
}

// Add records an event. A negative amount undoes an earlier one.
func (w *Windows) Add(amount float64, now time.Time) {
	if w.used == 0 {
		w.base = now
		w.used = 1
		w.cur = 0
		w.ring[0] = window{}
	}
	at := now.Sub(w.base)
	c := &w.ring[w.cur]
	if at-c.start >= w.size {
		w.cur = (w.cur + 1) % len(w.ring)
		w.used = max(w.used, w.cur+1)
		c = &w.ring[w.cur]
		*c = window{start: at}
	}
	c.sum += amount
	c.last = max(c.last, at)
}

// Total returns the sum of the unexpired windows and the age of the oldest.
func (w *Windows) Total(now time.Time) (sum float64, since time.Duration) {
	at := now.Sub(w.base)
	for i := range w.ring[:w.used] {
		if x := &w.ring[i]; at-x.last < w.span {
			sum += x.sum
			since = max(since, at-x.start)
		}
	}
	return sum, since
}

// Idle reports whether all events have expired, so that w is equivalent to new Windows.
func (w *Windows) Idle(now time.Time) bool {
	return w.used == 0 || now.Sub(w.base)-w.ring[w.cur].last >= w.span
}

// A Rate measures events per second over Windows. It always averages over at least all but one of
// the windows, treating missing ones as empty. A new client may therefore use the quota of all
// those windows in its first second.
type Rate struct{ Windows }

// NewRate returns a Rate with no events.
func NewRate(cfg Config) Rate {
	cfg = cfg.withDefaults()
	return Rate{NewWindows(cfg.Windows, cfg.Size)}
}

// over returns the duration that the rate is averaged over.
func (r *Rate) over(since time.Duration) time.Duration {
	if full, least := since/r.size, r.span/r.size-1; full < least {
		since += (least - full) * r.size
	}
	return max(since, time.Millisecond)
}

// Wait returns how long the rate takes to fall to limit per second if there are no more events, or
// 0 if it is within the limit. The result is rounded to milliseconds, the unit of throttle times in
// responses.
func (r *Rate) Wait(limit float64, now time.Time) time.Duration {
	sum, since := r.Total(now)
	over := r.over(since)
	excess := sum/limit - over.Seconds()
	if sum/over.Seconds() <= limit || math.IsNaN(excess) {
		return 0
	}
	return millis(excess)
}

// millis converts seconds to a Duration in whole milliseconds, capped at the largest throttle time
// that a response can carry.
func millis(seconds float64) time.Duration {
	return time.Duration(min(math.Round(seconds*1e3), math.MaxInt32)) * time.Millisecond
}

// A Bucket is a token bucket that refills at a constant rate up to a burst size. Its balance can go
// negative, and must then recover before a strict Take succeeds.
type Bucket struct {
	tokens float64
	last   time.Time // time of the last refill; zero for a new, full bucket
}

// refill adds the tokens that have accrued since the last refill.
func (b *Bucket) refill(limit, burst float64, now time.Time) {
	if b.last.IsZero() {
		b.tokens = burst
	} else {
		b.tokens += limit * max(now.Sub(b.last), 0).Seconds()
	}
	b.tokens = min(b.tokens, burst)
	b.last = now
}

// Take removes n tokens, even if the balance goes negative, and returns the time until it is back
// at zero. In strict mode, it removes nothing and returns false if the balance is already negative.
func (b *Bucket) Take(n, limit, burst float64, strict bool, now time.Time) (wait time.Duration, ok bool) {
	b.refill(limit, burst, now)
	if ok = !strict || b.tokens >= 0; ok {
		b.tokens -= n
	}
	if b.tokens >= 0 || strict && ok { // in strict mode an admitted request is not throttled
		return 0, ok
	}
	return millis(-b.tokens / limit), ok
}

// full reports whether the bucket has refilled completely.
func (b *Bucket) full(limit, burst float64, now time.Time) bool {
	return b.tokens+limit*now.Sub(b.last).Seconds() >= burst
}
