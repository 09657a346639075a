package storage

import (
	"context"
	"errors"
	"time"
)

const (
	// A file is checkpointed at checkpointPerLog bytes for each of its logs, so that enough data shares
	// the cost of a segment's sync, but not before minCheckpoint bytes.
	checkpointPerLog = 256 << 10
	minCheckpoint    = 64 << 20

	// checkpointSyncs is the maximum number of segments that a checkpoint syncs concurrently. More would
	// delay the syncs for which producers are waiting.
	checkpointSyncs = 4

	// maxCheckpointStep is the longest pause of a checkpoint between two segments, and maxCheckpointSpan
	// the limit of their sum, because the checkpoint that a sweep requests waits for the running one.
	maxCheckpointSpan = sweepEvery / 4
	maxCheckpointStep = 10 * time.Millisecond
)

// checkpointSize returns the size at which a file with entries of so many logs is checkpointed.
func checkpointSize(logs int) int64 { return max(minCheckpoint, checkpointPerLog*int64(logs)) }

// makeRoom switches files if the current one is due for a checkpoint, and reports whether n more bytes
// then fit. While the other file is not reusable, the current one may grow to its capacity.
func (j *journal) makeRoom(n int64) bool {
	end := j.current().end + n
	limit := min(j.checkpointAt(len(j.current().logs)), j.capacity)
	if end > limit && j.rotate(false) {
		return true
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	// The load may have risen since the checkpoint chose its pace. It must be done when the current file
	// is halfway to its own.
	j.pace.advance(2*end, limit)
	if end > j.capacity {
		j.blocked = j.cleaning
	}
	return end <= j.capacity
}

// rotate switches to the other file and starts the checkpoint of the current one. It returns false if
// the other file is not reusable yet; an aged file then has its turn as soon as that one is.
func (j *journal) rotate(aged bool) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.cleaning || j.closed {
		j.overdue = j.overdue || aged
		return false
	}
	file := j.current()
	span := min(time.Since(j.switched)/2, maxCheckpointSpan)
	j.active = (j.active + 1) % len(j.files)
	j.switched = time.Now()
	j.sequence++
	sequence := j.sequence
	pace := newCheckpointPace(len(file.logs), span)
	j.cleaning = true
	j.pace = pace
	if j.blocked {
		j.hurryLocked()
	}
	j.tasks.Go(func() { j.checkpoint(file, sequence, pace) })
	return true
}

// checkpoint syncs the segments that a file covers, and then empties the file (invariant J1).
func (j *journal) checkpoint(file *journalFile, sequence uint64, pace checkpointPace) {
	errs := make([]error, len(file.logs))
	each(checkpointSyncs, len(file.logs), func(i int) {
		if l := file.logs[i]; l.needsJournal() {
			pace.await(i)
			errs[i] = l.await(context.Background(), l.wantSync(false))
		}
	})
	err := errors.Join(append(errs, j.disk.Failed())...)
	if err == nil {
		if err = j.renew(file, sequence); err != nil {
			err = j.disk.writeError(err)
		}
	}
	if err == nil {
		j.checkpoints.Inc()
		j.mu.Lock()
		j.cleaning = false
		j.blocked = false
		if j.overdue {
			j.aged = true
			j.overdue = false
			j.wakeLocked()
		}
		j.mu.Unlock()
		return
	}
	if j.disk.Failed() != nil {
		return
	}
	j.disk.scheduler.after(retryEvery, func() { // the disk is full, or a log is being recovered
		j.mu.Lock()
		defer j.mu.Unlock()
		if !j.closed {
			j.tasks.Go(func() { j.checkpoint(file, sequence, newCheckpointPace(len(file.logs), 0)) })
		}
	})
}

// hurryLocked makes a running checkpoint finish without further pauses.
func (j *journal) hurryLocked() { j.pace.advance(1, 1) }

// checkpointPace spreads the syncs of a checkpoint, because many at once would delay the journal's frames.
// A sync starts at its scheduled time, or when advance releases it.
type checkpointPace struct {
	began    time.Time
	step     time.Duration
	turns    []chan struct{} // one for each sync, closed to release it
	released int             // the number of closed turns
}

func newCheckpointPace(syncs int, span time.Duration) checkpointPace {
	turns := make([]chan struct{}, syncs)
	for i := range turns {
		turns[i] = make(chan struct{})
	}
	step := min(span/time.Duration(max(syncs, 1)), maxCheckpointStep)
	return checkpointPace{began: time.Now(), step: step, turns: turns}
}

// await waits until the i-th sync is due.
func (p *checkpointPace) await(i int) {
	select {
	case <-time.After(time.Until(p.began.Add(time.Duration(i) * p.step))):
	case <-p.turns[i]:
	}
}

// advance releases the first part/whole of the syncs.
func (p *checkpointPace) advance(part, whole int64) {
	due := len(p.turns)
	if part < whole {
		due = int(int64(due) * part / whole)
	}
	for ; p.released < due; p.released++ {
		close(p.turns[p.released])
	}
}
