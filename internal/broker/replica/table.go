package replica

import (
	"maps"
	"sync"
	"weak"
)

// Key identifies a replica without keeping it in memory.
type Key interface{ collected() bool }

type weakKey[T any] struct{ to weak.Pointer[T] }

func (k weakKey[T]) collected() bool { return k.to.Value() == nil }

// KeyOf returns the key of the replica at an address.
func KeyOf[T any](p *T) Key { return weakKey[T]{weak.Make(p)} }

// Table holds a feature's state for the replicas that have any, so that all other replicas spend no memory on it. The
// zero value is empty. A Table is safe for concurrent use, but does not guard the states themselves.
//
// Say a replica is reassigned while a goroutine still works on it. If its state were removed at once, that goroutine
// would conclude that no rewind is pending, or that no other goroutine patches the log. A state therefore stays for as
// long as anything refers to its replica. For that reason a T must not refer to the replica.
type Table[T any] struct {
	mu      sync.Mutex
	states  map[Key]*T
	sweepAt int // the size at which the states of collected replicas are removed
}

// Find returns the state of a replica, or nil if Of has never been called for it.
func (t *Table[T]) Find(p Replica) *T {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.states) == 0 { // the usual case, in which the replica's key need not be allocated
		return nil
	}
	return t.states[p.Key()]
}

// Of returns the state of a replica, which starts as the zero value.
func (t *Table[T]) Of(p Replica) *T {
	key := p.Key()
	t.mu.Lock()
	defer t.mu.Unlock()
	if state := t.states[key]; state != nil {
		return state
	}
	if t.states == nil {
		t.states = make(map[Key]*T)
	}
	// Sweep only when the table has doubled, so that an insertion takes constant time on average.
	if len(t.states) >= t.sweepAt {
		maps.DeleteFunc(t.states, func(k Key, _ *T) bool { return k.collected() })
		t.sweepAt = 2 * len(t.states)
	}
	state := new(T)
	t.states[key] = state
	return state
}
