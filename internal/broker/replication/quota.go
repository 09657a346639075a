package replication

import "time"

// A reassignment that copies a large partition at full speed can take all of a broker's bandwidth from its clients.
// Operators limit it with leader.replication.throttled.rate and follower.replication.throttled.rate, and the broker
// enforces each of these with a Quota.

// A Quota measures the rate of throttled replication and reports when it exceeds the limit, like
// Kafka's replication quotas (KIP-73). Bytes are counted after they are sent, and later requests
// wait while the rate is too high. So a large response may exceed the limit briefly, and the
// following delay compensates.
//
// The rate is measured over the most recent windows, one second each by default:
//
//	 window  window  window ... current window
//	|  9 MB |  0 MB |  4 MB ... | 1 MB   now      rate = sum / (now - start of the oldest)
//
// The first window counts as a full one, so that the first response does not yield an infinite
// rate. A Quota is not safe for concurrent use.
type Quota struct {
	bound   float64 // limit in bytes per second, inclusive
	size    time.Duration
	keep    int      // number of windows that the rate covers
	windows []window // oldest first; at most keep+1
	total   float64  // total bytes in all windows
}

// window counts the bytes of one interval. Record starts a window on demand, so an idle period has none.
type window struct {
	start time.Time
	bytes float64
}

// NewQuota returns an unlimited quota that measures the rate over the given number of windows of
// the given size.
func NewQuota(windows int, size time.Duration) *Quota {
	return &Quota{bound: unbounded, size: max(size, time.Millisecond), keep: max(windows, 1)}
}

// unbounded is Kafka's default throttle rate, the maximum int64.
const unbounded = 1<<63 - 1

// Set sets the limit in bytes per second.
func (q *Quota) Set(bytesPerSecond int64) { q.bound = float64(bytesPerSecond) }

// Bounded reports whether a limit is set.
func (q *Quota) Bounded() bool { return q.bound < unbounded }

// Record counts bytes that were sent or received, even if they exceed the limit.
func (q *Quota) Record(bytes int64, now time.Time) {
	q.expire(now)
	if n := len(q.windows); n == 0 || now.Sub(q.windows[n-1].start) >= q.size {
		q.windows = append(q.windows, window{start: now})
	}
	q.windows[len(q.windows)-1].bytes += float64(bytes)
	q.total += float64(bytes)
}

// Rate returns the recorded rate in bytes per second.
func (q *Quota) Rate(now time.Time) float64 {
	q.expire(now)
	if len(q.windows) == 0 {
		return 0
	}
	return q.total / max(now.Sub(q.windows[0].start), q.size).Seconds()
}

// Exceeded reports whether the rate is above the limit.
func (q *Quota) Exceeded(now time.Time) bool { return q.Bounded() && q.Rate(now) > q.bound }

// expire drops windows that are too old.
func (q *Quota) expire(now time.Time) {
	old := 0
	for old < len(q.windows) && now.Sub(q.windows[old].start) >= time.Duration(q.keep)*q.size {
		q.total -= q.windows[old].bytes
		old++
	}
	q.windows = append(q.windows[:0], q.windows[old:]...)
	if len(q.windows) == 0 {
		q.total = 0 // discard accumulated rounding error
	}
}
