package storage

import "sync"

// queue holds the appends and operations that are waiting for a log, and decides which goroutine runs them. A goroutine
// for each of 50,000 mostly idle logs would be wasteful, so there is none. Instead, a goroutine that pushes to an idle
// queue becomes the log's writer, and must call take until the queue is empty. Goroutines that push in the meantime
// return at once, and the writer handles their entries together. This technique is called flat combining.
type queue struct {
	mu         sync.Mutex
	head, tail *Append
	busy       bool // a goroutine is draining the queue
	next       *Log // if not nil, the log to which all appends are redirected
}

// push enqueues a linked list of appends, given by its first and last entry, and reports whether
// the caller must drain the queue. If next is not nil, nothing was enqueued and the caller must
// push the list to that log.
func (q *queue) push(first, last *Append) (drain bool, next *Log) {
	last.next = nil
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.next != nil {
		return false, q.next
	}
	if q.tail == nil {
		q.head = first
	} else {
		q.tail.next = first
	}
	q.tail = last
	drain = !q.busy
	q.busy = true
	return drain, nil
}

// claim makes the caller the writer if the queue is idle and not redirected, and reports whether it
// did.
func (q *queue) claim() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	free := !q.busy && q.next == nil
	q.busy = q.busy || free
	return free
}

// forward redirects appends to the Log that has replaced this queue's log after a move or a repair: first list, then
// the queued appends, then all later appends.
func (q *queue) forward(list *Append, to *Log) {
	q.mu.Lock()
	defer q.mu.Unlock() // holding the lock orders concurrent pushes after the queued appends
	q.next = to
	for _, list := range []*Append{list, q.head} {
		if list == nil {
			continue
		}
		last := list
		for last.next != nil {
			last = last.next
		}
		// Draining does I/O and runs callbacks, which must not happen under q.mu.
		if drain, _ := to.queue.push(list, last); drain {
			go to.drain()
		}
	}
	q.head = nil
	q.tail = nil
}

// take removes and returns all queued appends. If it returns nil, the caller is no longer the
// writer.
func (q *queue) take() *Append {
	q.mu.Lock()
	defer q.mu.Unlock()
	list := q.head
	q.head = nil
	q.tail = nil
	// The writer resigns under the same lock under which it found the queue empty, so no entry is left without a
	// writer.
	if list == nil {
		q.busy = false
	}
	return list
}
