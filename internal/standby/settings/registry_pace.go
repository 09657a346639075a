package settings

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/retry/httpretry"
)

// This file limits the rate of requests to the source's schema registry. A hosted registry has one limit for all its
// clients. If the standby read thousands of subjects at full speed, the production applications would get HTTP 429 too.
//
// So a round, which is one synchronization of the schemas, starts at no more than sourceRate. A rejection pauses all
// requests and halves the rate, and the rate recovers slowly over later rounds.

const (
	// sourceRate is a third of the 75 reads a second that Confluent Cloud allows all clients of a registry together.
	sourceRate rate.Limit = 25
	// minRate keeps a round moving while other clients use up the registry's limit.
	minRate rate.Limit = 5
	// rateRecovery is the factor by which a lowered rate grows after a round without a rejection.
	rateRecovery = 1.1
	// A registry without GET /schemas takes three requests or more for each subject. With thousands of subjects, no
	// round would end before its timeout. So after longRound requests, each further request raises the rate by
	// rateStep, until the registry rejects a request.
	longRound            = 1500
	rateStep  rate.Limit = 0.02

	// throttledAttempts is how often a request is sent before its rejection for the rate becomes an error.
	throttledAttempts = 8
	// maxPause is the longest Retry-After that a round waits for. A longer wait would hold up ACLs and topic configs,
	// so the copy of the schemas fails until that time has passed.
	maxPause = time.Minute
)

// A pacer spaces out the requests to one registry. The zero value only pauses after a rejection; beginRound adds a
// rate. It is safe for concurrent use.
type pacer struct {
	mu      sync.Mutex
	limiter *rate.Limiter
	// pausedUntil applies to all requests, since a registry limits them together. rejection is the error that has
	// caused the pause.
	pausedUntil time.Time
	rejection   error

	// These describe the current round.
	requests     int
	wasThrottled bool
}

// beginRound sets the rate for a new round. It keeps a lowered rate, apart from the recovery, but not the speedup of a
// long round.
func (p *pacer) beginRound() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.limiter = cmp.Or(p.limiter, rate.NewLimiter(sourceRate, parallelReads))
	limit := p.limiter.Limit()
	if !p.wasThrottled {
		limit *= rateRecovery
	}
	p.limiter.SetLimit(min(limit, sourceRate))
	p.requests = 0
	p.wasThrottled = false
}

// paced returns a Call that keeps to the rate, and repeats the requests that the registry throttles.
func (p *pacer) paced(call restclient.Call) restclient.Call {
	return func(ctx context.Context, method, path string, body, result any) (http.Header, error) {
		for attempt := range retry.Doubling(time.Second, requestTimeout).Times(throttledAttempts).Loop(ctx) {
			if err := p.wait(ctx); err != nil {
				return nil, err
			}
			header, err := call(ctx, method, path, body, result)
			requested := httpretry.After(header, time.Now())
			// A 503 with Retry-After is a request to slow down too.
			isBusy := restclient.Status(err) == http.StatusServiceUnavailable && requested > 0
			if !isThrottled(err) && !isBusy {
				return header, err
			}
			// Pause even after the last attempt, because the pause applies to the other requests too.
			p.slowDown(max(requested, attempt.Pause()), err)
			if attempt.IsLast() {
				return header, err
			}
			attempt.SetPause(0) // wait does the pausing
		}
		return nil, ctx.Err()
	}
}

func isThrottled(err error) bool { return restclient.Status(err) == http.StatusTooManyRequests }

// wait blocks until a request may be sent. It fails at once if the registry has asked for a longer pause than the round
// can wait.
func (p *pacer) wait(ctx context.Context) error {
	// Reserve again after a pause, so that the waiting requests are not all sent at its end.
	for attempt := range retry.Every(0).Loop(ctx) {
		if err := retry.Sleep(ctx, p.reserve()); err != nil {
			return err
		}
		pause, rejection := p.pause()
		if pause <= 0 {
			return nil
		}
		deadline, hasDeadline := ctx.Deadline()
		if pause > maxPause || hasDeadline && pause > time.Until(deadline) {
			return fmt.Errorf("%w; the next request must wait for %v", rejection, pause.Round(time.Second))
		}
		attempt.SetPause(pause)
	}
	return ctx.Err()
}

// reserve counts a request, and returns how long the rate delays it.
func (p *pacer) reserve() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	// This cluster's own registry has no rate, because beginRound is called only for the source's.
	if p.limiter == nil {
		return 0
	}
	p.requests++
	if p.requests > longRound && !p.wasThrottled {
		p.limiter.SetLimit(p.limiter.Limit() + rateStep)
	}
	return p.limiter.Reserve().Delay()
}

func (p *pacer) pause() (left time.Duration, rejection error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Until(p.pausedUntil), p.rejection
}

// slowDown pauses all requests, and halves the rate.
func (p *pacer) slowDown(pause time.Duration, rejection error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	left := time.Until(p.pausedUntil)
	// Parallel requests that are rejected together halve the rate only once.
	if p.limiter != nil && left <= 0 {
		p.limiter.SetLimit(max(p.limiter.Limit()/2, minRate))
	}
	// A later rejection never shortens a pause.
	p.pausedUntil = time.Now().Add(max(pause, left))
	p.rejection = rejection
	p.wasThrottled = true
}
