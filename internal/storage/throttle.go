package storage

import (
	"context"
	"math"
	"sync"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// A wait below minThrottleWait is skipped, and so adds to the next wait. Waking an idle process costs as much as
	// verifying a small segment.
	minThrottleWait = 50 * time.Millisecond
	// maxThrottleSleep is how soon a waiting goroutine notices a new rate. An operator who typed 50 for 50 MB would
	// otherwise wait hours for the correction to take effect.
	maxThrottleSleep = 5 * time.Second
)

// Throttle limits the combined bytes per second of the goroutines that share it. It keeps background work, namely
// compaction, the scrub and moves between log directories, from taking the disk away from clients.
//
// Each caller waits for the bytes that were charged before its own. At 1 MB/s, a first charge of 2 MB returns at once,
// and the next charge waits two seconds. The backlog is kept in bytes instead of as a deadline, so that a new rate also
// applies to callers that are already waiting.
type Throttle struct {
	mu   sync.Mutex
	rate float64
	// charged is the total of all bytes passed to take. covered is how many of these bytes the rate had allowed by the
	// time in updated.
	charged, covered float64
	updated          time.Time
}

// NewThrottle creates a Throttle with the given rate. A rate of 0 or less is unlimited.
func NewThrottle(bytesPerSecond float64) *Throttle { return &Throttle{rate: bytesPerSecond} }

// Set changes the rate, also for the goroutines that are waiting.
func (p *Throttle) Set(bytesPerSecond float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.updateLocked()
	p.rate = bytesPerSecond
}

// take charges n bytes, and waits until the rate has covered all bytes that were charged earlier, or until ctx is done.
// A nil Throttle never waits.
func (p *Throttle) take(ctx context.Context, n int64) error {
	if p == nil {
		return ctx.Err()
	}
	before := p.charge(n)
	for {
		wait := p.nextSleep(before)
		if wait < minThrottleWait {
			return ctx.Err()
		}
		if err := retry.Sleep(ctx, wait); err != nil {
			return err
		}
	}
}

// charge adds n bytes to the total, and returns the previous total.
func (p *Throttle) charge(n int64) (before float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.updateLocked()
	before = p.charged
	p.charged += float64(n)
	return before
}

// nextSleep returns the time until covered reaches bytes, but at most maxThrottleSleep.
func (p *Throttle) nextSleep(bytes float64) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.updateLocked()
	if p.covered >= bytes {
		return 0
	}
	seconds := min((bytes-p.covered)/p.rate, maxThrottleSleep.Seconds())
	return time.Duration(math.Round(seconds * float64(time.Second)))
}

// updateLocked brings covered up to date. covered never exceeds charged, so an idle period does not allow a burst
// afterwards.
func (p *Throttle) updateLocked() {
	now := time.Now()
	p.covered = min(p.charged, p.covered+now.Sub(p.updated).Seconds()*p.rate)
	if p.rate <= 0 || p.rate >= math.MaxInt64 {
		p.covered = p.charged
	}
	p.updated = now
}
