package storage

import (
	"context"
	"sync"
	"time"

	"ottla.dev/ottla/internal/sys/vfs"
)

// This file groups the syncs of many logs into rounds, to save disk bandwidth. Rounds are used for the writes that
// bypass the write-ahead journal because the disk is short of bandwidth (journal_limit.go).
//
// Besides the new records, the sync of a segment writes the last page of the previous batch again, and up to three
// blocks of the file system's journal. For a batch of 16 KB, that adds about 50%. A round therefore waits a few
// milliseconds for the requests that producers have in flight, so that each sync covers several batches of its log. It
// then starts the write-back of all its files before it waits for any, so that they share their commits of the file
// system's journal. A batch is still acknowledged only after its sync.

const (
	// A round begins when the writes have paused for a time between shortestGap and longestGap (see roundGap). If they
	// never pause, it begins after gatherGaps times that time.
	shortestGap = 3 * time.Millisecond
	longestGap  = 8 * time.Millisecond
	gatherGaps  = 6

	// longestRound limits how long the next round waits for the current round. One log's sync may be blocked by a
	// truncation, which must not hold up all other logs.
	longestRound = 100 * time.Millisecond
)

// rounds holds the logs that wait for the next round of syncs. It has a goroutine only while there are any.
type rounds struct {
	mu      sync.Mutex
	logs    []*Log // each has inRound set
	writes  int    // counts the calls of syncInRound
	running bool

	lastRound time.Duration // duration of the latest round's syncs; owned by the running goroutine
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
	// If descriptors are scarce, sync the indexes too. An unsynced index file cannot be closed, and on a busy log it
	// would stay open until the segment rolls.
	l.wantSync(scarce)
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

	// Sync the last file first. Its data reaches the disk after the other files' data, so the file system commit that
	// its sync causes includes the sizes and extents of all files. Syncing another file first would commit them half
	// done, and again later.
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
	vfs.StartWriteback(h.f.File)
}
