package storage

import (
	"cmp"
	"context"
	"errors"
	"slices"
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

	// A checkpoint takes checkpointShare of the time until the next is due, so segments are written back at little more
	// than the producers' rate. In half of that time, a load of 41 MB/s would already saturate a volume of 125 MB/s.
	checkpointShare = 0.875

	// A checkpoint need not be slower than gentleRate bytes per second, or than one segment per gentleStep, whichever
	// takes longer. It ends within maxCheckpointSpan, because the checkpoint that a sweep requests waits for it.
	gentleRate        = 8 << 20
	gentleStep        = 10 * time.Millisecond
	maxCheckpointSpan = sweepEvery / 4
)

// checkpointSpan returns the time over which to spread the syncs for a file that has taken so many bytes of so many logs
// during inUse.
func checkpointSpan(inUse time.Duration, bytes int64, logs int) time.Duration {
	gentle := max(time.Duration(bytes)*time.Second/gentleRate, time.Duration(logs)*gentleStep)
	return min(time.Duration(checkpointShare*float64(inUse)), gentle, maxCheckpointSpan)
}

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
	// The load may have risen since the checkpoint chose its pace. It must be done before the current file is due.
	j.pace.advance(end, int64(checkpointShare*float64(limit)))
	if end > j.capacity {
		j.blocked = j.checkpointing
	}
	return end <= j.capacity
}

// rotate switches to the other file and starts the checkpoint of the current one. It returns false if
// the other file is not reusable yet; an aged file then has its turn as soon as that one is.
func (j *journal) rotate(aged bool) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.checkpointing || j.closed {
		j.overdue = j.overdue || aged
		return false
	}
	file := j.current()
	span := checkpointSpan(time.Since(j.switched), file.end, len(file.logs))
	j.active = (j.active + 1) % len(j.files)
	j.switched = time.Now()
	j.sequence++
	sequence := j.sequence
	pace := newCheckpointPace(len(file.logs), span)
	j.checkpointing = true
	j.pace = pace
	if j.blocked {
		j.hurryLocked()
	}
	j.tasks.Go(func() { j.checkpoint(file, sequence, pace) })
	return true
}

// checkpoint syncs the segments that a file covers, and then empties the file (invariant J1).
func (j *journal) checkpoint(file *journalFile, sequence uint64, pace checkpointPace) {
	// Every checkpoint uses the same order. A log that moved from the first place to the last would have twice as much to sync.
	slices.SortFunc(file.logs, func(a, b *Log) int {
		return cmp.Or(cmp.Compare(a.tp.Topic, b.tp.Topic), cmp.Compare(a.tp.Partition, b.tp.Partition))
	})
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
		j.checkpointing = false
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
	starts   []chan struct{} // one for each sync, closed to release it
	released int             // the number of closed starts
}

func newCheckpointPace(syncs int, span time.Duration) checkpointPace {
	starts := make([]chan struct{}, syncs)
	for i := range starts {
		starts[i] = make(chan struct{})
	}
	step := span / time.Duration(max(syncs, 1))
	return checkpointPace{began: time.Now(), step: step, starts: starts}
}

// await waits until the i-th sync is due.
func (p *checkpointPace) await(i int) {
	select {
	case <-time.After(time.Until(p.began.Add(time.Duration(i) * p.step))):
	case <-p.starts[i]:
	}
}

// advance releases the first part/whole of the syncs.
func (p *checkpointPace) advance(part, whole int64) {
	due := len(p.starts)
	if part < whole {
		due = int(int64(due) * part / whole)
	}
	for ; p.released < due; p.released++ {
		close(p.starts[p.released])
	}
}
