// Package iolock provides the locks that may be held across disk I/O.
//
// The fake time of a testing/synctest bubble stands still while a goroutine waits for a sync.Mutex.
// If the holder of that mutex waits for a simulated slow or hung disk, the test never ends. The
// locks of this package wait on a sync.Cond, which lets fake time advance. Use them for every lock
// that is held across I/O, or while waiting for such a lock, and package sync for all others.
//
// The zero value of each lock is unlocked. Without contention a lock does not allocate, and each
// call costs two atomic operations.
package iolock

import "sync"

// monitor guards the state of a lock, and lets goroutines wait for that state to change.
type monitor struct {
	mu      sync.Mutex // never held while waiting
	changed *sync.Cond // nil until a goroutine has to wait
}

func (m *monitor) waitLocked() {
	if m.changed == nil {
		m.changed = sync.NewCond(&m.mu)
	}
	m.changed.Wait()
}

func (m *monitor) wakeLocked() {
	if m.changed != nil {
		m.changed.Broadcast()
	}
}

// Mutex is a mutual exclusion lock. Goroutines acquire it in the order of their calls.
type Mutex struct {
	monitor
	users int // the goroutine that holds the lock, and those that wait for it
}

// Lock waits until m is available, and locks it.
func (m *Mutex) Lock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.users++
	if m.users > 1 {
		m.waitLocked() // a Cond has no spurious wake-ups, so Unlock has passed the lock on
	}
}

// TryLock locks m if that needs no waiting, and reports whether it did.
func (m *Mutex) TryLock() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.users > 0 {
		return false
	}
	m.users++
	return true
}

// Unlock unlocks m. It panics if m is not locked.
func (m *Mutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.users == 0 {
		panic("BUG: iolock: Unlock of an unlocked Mutex")
	}
	m.users--
	if m.users > 0 {
		// This wakes the longest waiter. To wake all would take quadratic time, and there can be one for each partition.
		m.changed.Signal()
	}
}

// RWMutex is a lock for one writer or many readers. As with sync.RWMutex, a waiting writer blocks
// new readers, so a reader must not lock it twice.
type RWMutex struct {
	monitor
	holders int32 // the number of readers, or exclusive
	writers int32 // the number of writers that wait for the lock or hold it
}

// exclusive is the value of RWMutex.holders while a writer holds the lock.
const exclusive = -1

// Lock waits until m has no holder, and locks it for writing.
func (m *RWMutex) Lock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.writers++
	for m.holders != 0 {
		m.waitLocked()
	}
	m.holders = exclusive
}

// Unlock undoes Lock. It panics if m is not locked for writing.
func (m *RWMutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.holders != exclusive {
		panic("BUG: iolock: Unlock of an RWMutex that is not locked for writing")
	}
	m.holders = 0
	m.writers--
	m.wakeLocked()
}

// RLock waits until m has no writer, and locks it for reading.
func (m *RWMutex) RLock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.writers > 0 {
		m.waitLocked()
	}
	m.holders++
}

// RUnlock undoes RLock. It panics if m is not locked for reading.
func (m *RWMutex) RUnlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.holders <= 0 {
		panic("BUG: iolock: RUnlock of an RWMutex that is not locked for reading")
	}
	m.holders--
	if m.holders == 0 {
		m.wakeLocked()
	}
}
