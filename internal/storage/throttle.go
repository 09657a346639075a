package storage

import (
	"context"
	"math"
	"sync"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// minThrottleWait lets short waits add up, because waking an idle process costs as much as the scrub of a small
	// segment.
	minThrottleWait = 50 * time.Millisecond
	// maxThrottleSleep is how soon a waiting user notices a new rate. An operator who typed 50 for 50 MB would otherwise
	// wait hours for the correction to take effect.
	maxThrottleSleep = 5 * time.Second
)

// Throttle limits the combined bytes per second of all its users.
type Throttle struct {
	mu   sync.Mutex
	rate float64
	// charged is the sum of the bytes that users have taken, and covered is how many of them the rate had allowed at
	// the time updated.
	charged, covered float64
	updated          time.Time
}

// NewThrottle creates a Throttle with the given rate. A rate of 0 or less is unlimited.
func NewThrottle(bytesPerSecond float64) *Throttle { return &Throttle{rate: bytesPerSecond} }

// Set changes the rate, also for the users that are waiting.
func (p *Throttle) Set(bytesPerSecond float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.updateLocked()
	p.rate = bytesPerSecond
}

// take charges n bytes, and waits until the rate has covered the bytes before them, or until ctx is done.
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

func (p *Throttle) charge(n int64) (before float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.updateLocked()
	before = p.charged
	p.charged += float64(n)
	return before
}

// nextSleep returns the time until the rate has covered a sum of bytes, but at most maxThrottleSleep.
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

// updateLocked brings covered up to date. An idle time saves nothing up for later.
func (p *Throttle) updateLocked() {
	now := time.Now()
	p.covered = min(p.charged, p.covered+now.Sub(p.updated).Seconds()*p.rate)
	if p.rate <= 0 || p.rate >= math.MaxInt64 {
		p.covered = p.charged
	}
	p.updated = now
}
