package storage

import (
	"context"
	"sync"
)

// The journal makes a small write durable, so no producer waits for the write's segment. Producers do wait for the
// journal's next sync, however, and that sync queues up behind everything else that the disk is writing. This file
// keeps that queue short.
//
// A checkpoint spreads its syncs over time (journal_checkpoint.go). With only six busy partitions, each of these syncs
// would still write 10 MB. A log therefore asks for a write-back after every writebackBytes. The partitions of an
// evenly loaded topic all ask at the same moment, so a log directory serves one of them at a time.

// writebackBytes is the size of a log's journaled writes after which it asks for a write-back. The checkpoints come
// first if a hundred logs or more share the load. A smaller size would add syncs for these logs.
const writebackBytes = 1 << 20

// writeback holds the logs that wait for a sync of their journaled writes. It has a goroutine only while there are any.
type writeback struct {
	mu        sync.Mutex
	logs      []*Log // each has inWriteback set
	isRunning bool
}

// writeBack adds a log to the queue, unless it is already waiting there.
func (s *Syncer) writeBack(l *Log) {
	w := &s.writeback
	w.mu.Lock()
	defer w.mu.Unlock()
	if l.inWriteback {
		return
	}
	l.inWriteback = true
	w.logs = append(w.logs, l)
	if !w.isRunning {
		w.isRunning = true
		s.scheduler.start(w.run)
	}
}

// run syncs one log after another, until none is waiting.
func (w *writeback) run() {
	for l := w.take(); l != nil; l = w.take() {
		// A truncation can block a log's sync, which must not hold up the other logs.
		ctx, cancel := context.WithTimeout(context.Background(), longestRound)
		_ = l.await(ctx, l.wantWriteback()) // the job itself reports a failure to the log's owner
		cancel()
	}
}

// take removes and returns the log that has waited longest. If it returns nil, the caller must stop.
func (w *writeback) take() *Log {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.logs) == 0 {
		w.logs = nil
		w.isRunning = false
		return nil
	}
	l := w.logs[0]
	w.logs = w.logs[1:]
	l.inWriteback = false
	return l
}
