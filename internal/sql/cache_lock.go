package sql

import (
	"context"
	"sync"
	"time"
)

const (
	// stalledUpdate is how long an update may make no progress before the queries behind it scan. A broker may be down,
	// or its user throttled.
	stalledUpdate = 3 * time.Second
	// maxUpdateWait is how long a query waits behind updates that make progress. It is longer, because scans would add
	// to the load that has made them slow.
	maxUpdateWait = 10 * time.Second
)

// updateLock lets one query at a time update a cached table. That takes requests to brokers, so the others do not wait
// for it indefinitely.
type updateLock struct {
	held  chan struct{}
	stall *time.Timer // closes stalled; only the holder uses it

	mu      sync.Mutex
	stalled chan struct{} // is closed from a stall of the holder until it releases the lock
}

func newUpdateLock() *updateLock {
	return &updateLock{held: make(chan struct{}, 1), stalled: make(chan struct{})}
}

// acquire returns false if the caller should scan instead of waiting.
func (l *updateLock) acquire(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, maxUpdateWait)
	defer cancel()
	select {
	case l.held <- struct{}{}:
	case <-l.stallSignal():
		return false
	case <-ctx.Done():
		return false
	}
	stalled := l.stallSignal()
	l.stall = time.AfterFunc(stalledUpdate, func() { close(stalled) })
	return true
}

// noteProgress is called by the holder, so that the others keep waiting.
func (l *updateLock) noteProgress() {
	if l.stall.Stop() {
		l.stall.Reset(stalledUpdate)
	}
}

func (l *updateLock) release() {
	if !l.stall.Stop() {
		l.mu.Lock()
		l.stalled = make(chan struct{})
		l.mu.Unlock()
	}
	<-l.held
}

func (l *updateLock) stallSignal() chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stalled
}
