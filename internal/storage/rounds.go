package storage

import (
	"context"
	"sync"
	"time"

	"ottla.dev/ottla/internal/sys/vfs"
)

// Besides its records, the sync of a segment writes a page of the previous batch again, and up to three blocks of the
// file system's journal: half as much again for a batch of 16 KB. On a disk that lacks bandwidth, logs therefore
// sync in rounds. A round waits for the requests that producers have in flight, so that one sync covers several
// batches of a log. It then starts the write-back of all its files before it waits for any, so that they share
// their commits of the file system's journal.

const (
	// A round begins when nothing has been written for a gap, or else after gatherGaps times that gap.
	shortestGap = 3 * time.Millisecond
	longestGap  = 8 * time.Millisecond
	gatherGaps  = 6

	// longestRound limits the wait for a round, because one log's sync may be waiting for its truncation.
	longestRound = 100 * time.Millisecond
)

// rounds holds the logs that wait for the next round of syncs. It has a goroutine only while there are any.
type rounds struct {
	mu      sync.Mutex
	logs    []*Log // each has inRound set
	writes  int    // counts the calls of syncInRound
	running bool

	lastRound time.Duration // what the latest round's syncs took; the running goroutine owns it
}

// roundGap returns the pause in the writes that starts the next round.
//
// A producer needs some milliseconds to send each of its five requests of 1 MB. If a round starts between two of them,
// the later requests change the files during their syncs, and the file system commits its journal again for every few
// files. The slower a round is, the more it pays to wait for them.
func roundGap(lastRound time.Duration) time.Duration {
	return min(max(lastRound/3, shortestGap), longestGap)
}

// syncWrite requests the sync of a write that the journal has not taken. It runs on the writer.
func (l *Log) syncWrite() {
	scarce := l.disk.files.scarce()
	if !scarce && l.cfg.FlushMessages == 1 && l.disk.meter.savesBandwidth(l.writer.typical) {
		l.disk.syncInRound(l)
		return
	}
	l.wantSync(scarce) // unsynced index files also stay open, on a busy log until the segment rolls
}

// syncInRound adds a log to the next round.
func (s *Syncer) syncInRound(l *Log) {
	r := &s.rounds
	r.mu.Lock()
	defer r.mu.Unlock()
	r.writes++
	if !l.inRound {
		l.inRound = true
		r.logs = append(r.logs, l)
	}
	if !r.running {
		r.running = true
		s.scheduler.start(func() { r.run(s.scheduler.stopping) })
	}
}

// run syncs one round after another, until no log is waiting.
func (r *rounds) run(stopping <-chan struct{}) {
	for {
		r.gather(stopping)
		logs := r.take()
		if len(logs) == 0 {
			return
		}
		began := time.Now()
		syncTogether(logs)
		r.lastRound = time.Since(began)
	}
}

// gather waits for a pause in the writes.
func (r *rounds) gather(stopping <-chan struct{}) {
	gap := roundGap(r.lastRound)
	deadline := time.Now().Add(gatherGaps * gap)
	for time.Now().Before(deadline) {
		before := r.countWrites()
		select {
		case <-time.After(gap):
		case <-stopping:
			return
		}
		if r.countWrites() == before {
			return
		}
	}
}

func (r *rounds) countWrites() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.writes
}

// take removes and returns the waiting logs. If there are none, the caller must stop.
func (r *rounds) take() []*Log {
	r.mu.Lock()
	defer r.mu.Unlock()
	logs := r.logs
	for _, l := range logs {
		l.inRound = false
	}
	r.logs = nil
	r.running = len(logs) > 0
	return logs
}

// syncTogether syncs logs, and waits for them so that writes in the meantime join one round.
func syncTogether(logs []*Log) {
	for _, l := range logs {
		l.startWriteback()
	}
	ctx, cancel := context.WithTimeout(context.Background(), longestRound)
	defer cancel()

	// The last file's data reaches the disk after the others', so the commit that its sync causes has the sizes and
	// extents of all. An earlier sync would commit them half done, and again later.
	last := len(logs) - 1
	syncAll(ctx, logs[last:])
	syncAll(ctx, logs[:last])
}

// syncAll requests a sync of each log, and waits for them until ctx ends.
func syncAll(ctx context.Context, logs []*Log) {
	tickets := make([]uint64, len(logs))
	for i, l := range logs {
		tickets[i] = l.wantSync(false)
	}
	for i, l := range logs {
		_ = l.await(ctx, tickets[i]) // the job itself reports a failure to the log's owner
	}
}

// startWriteback starts to write the active segment's unsynced data to the disk.
func (l *Log) startWriteback() {
	var h *handle
	l.mu.Lock()
	if l.alive.Load() && l.active().dirty != nil {
		h = l.active().dirty.share()
	}
	l.mu.Unlock()
	if h == nil {
		return
	}
	defer h.unpin()
	vfs.StartWriteback(h.f)
}
