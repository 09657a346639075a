// Package pin tracks the replicas whose records a backup still has to copy. Compaction, retention and DeleteRecords
// remove no record of a pinned replica.
//
// To run the main tests of this package:
//
//	go test ./internal/tier/backup
package pin

import (
	"context"
	"sync/atomic"

	"ottla.dev/ottla/internal/broker/replica"
)

// Set has the pins of one broker's replicas. The zero value is empty. A Set is safe for concurrent use.
type Set struct {
	current replica.Table[atomic.Pointer[Pin]]
}

// Pin is one backup's claim on a replica's records.
type Pin struct {
	current  *atomic.Pointer[Pin] // the replica's entry in the Set
	released chan struct{}
	awaited  atomic.Bool
}

// Add pins a replica, and releases an earlier pin. A compaction or deletion that has already begun goes on. It chose
// its records before the pin, and so before any cut that the caller takes afterwards.
func (s *Set) Add(p replica.Replica) *Pin {
	pin := &Pin{current: s.current.Of(p), released: make(chan struct{})}
	if old := pin.current.Swap(pin); old != nil {
		close(old.released)
	}
	return pin
}

// Release ends the pin. It may be called more than once.
func (pin *Pin) Release() {
	if pin.current.CompareAndSwap(pin, nil) {
		close(pin.released)
	}
}

// Awaited reports whether a request waits for Release.
func (pin *Pin) Awaited() bool { return pin.awaited.Load() }

// Holds reports whether a replica's records must stay.
func (s *Set) Holds(p replica.Replica) bool { return s.inEffect(p) != nil }

// inEffect returns the pin that holds a replica's records, or nil. A full disk overrides a pin, because producers come
// before a backup.
func (s *Set) inEffect(p replica.Replica) *Pin {
	current := s.current.Find(p)
	if current == nil || p.Log().LogDir().Full() {
		return nil
	}
	return current.Load()
}

// Await waits for the release of the pin that holds a replica's records, if there is one. It returns false if ctx ends
// first.
func (s *Set) Await(ctx context.Context, p replica.Replica) bool {
	pin := s.inEffect(p)
	if pin == nil {
		return true
	}
	pin.awaited.Store(true)
	select {
	case <-pin.released:
		return true
	case <-ctx.Done():
		return false
	}
}
