package coord

import (
	"container/heap"
	"time"
)

// timers holds a state machine's timers in a heap ordered by time, with an index by key. A deadline
// that moves often, such as on every heartbeat, should be tracked by the state machine itself,
// which then rarely needs to reset the timer.
type timers struct {
	heap  timerHeap
	byKey map[string]*timer
}

type timer struct {
	Timer
	at int // index in the heap
}

type timerHeap []*timer

func (h timerHeap) Len() int           { return len(h) }
func (h timerHeap) Less(i, j int) bool { return h[i].At.Before(h[j].At) }
func (h timerHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].at = i
	h[j].at = j
}

func (h *timerHeap) Push(x any) {
	t := x.(*timer)
	t.at = len(*h)
	*h = append(*h, t)
}

func (h *timerHeap) Pop() any {
	old := *h
	t := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	return t
}

// set sets, moves or (zero At) cancels a timer.
func (ts *timers) set(t Timer) {
	if ts.byKey == nil {
		ts.byKey = make(map[string]*timer)
	}
	have := ts.byKey[t.Key]
	switch {
	case t.At.IsZero():
		if have != nil {
			heap.Remove(&ts.heap, have.at)
			delete(ts.byKey, t.Key)
		}
	case have != nil:
		have.At = t.At
		heap.Fix(&ts.heap, have.at)
	default:
		have = &timer{Timer: t}
		ts.byKey[t.Key] = have
		heap.Push(&ts.heap, have)
	}
}

// due reports whether the timer is set and has expired, and removes it if so.
func (ts *timers) due(key string, now time.Time) bool {
	t := ts.byKey[key]
	if t == nil || t.At.After(now) {
		return false
	}
	heap.Remove(&ts.heap, t.at)
	delete(ts.byKey, key)
	return true
}

// next returns when the earliest timer expires, or the zero time if there is none.
func (ts *timers) next() time.Time {
	if len(ts.heap) == 0 {
		return time.Time{}
	}
	return ts.heap[0].At
}

// keysDue returns the keys of the expired timers, earliest first.
func (ts *timers) keysDue(now time.Time) []string {
	var keys []string
	var rest []*timer
	for len(ts.heap) > 0 && !ts.heap[0].At.After(now) {
		t := heap.Pop(&ts.heap).(*timer)
		keys = append(keys, t.Key)
		rest = append(rest, t)
	}
	for _, t := range rest {
		heap.Push(&ts.heap, t)
	}
	return keys
}

// wakeAtLocked arms the alarm for the earliest timer. It is called just before the worker goroutine
// exits.
func (s *Shard) wakeAtLocked() {
	at := s.timers.next()
	if at.IsZero() {
		if s.alarm != nil {
			s.alarm.Stop()
		}
		return
	}
	wait := max(0, at.Sub(s.cfg.Now()))
	if s.alarm == nil {
		s.alarm = time.AfterFunc(wait, s.onAlarm)
		return
	}
	s.alarm.Reset(wait)
}

// onAlarm starts the worker goroutine, which then handles the expired timers.
func (s *Shard) onAlarm() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy || s.closed != nil {
		return // a running worker checks the timers before it exits
	}
	s.busy = true
	go s.run()
}
