package replica

import (
	"iter"
	"log/slog"
	"sync/atomic"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/iolock"
)

// diskSlots limits how many logs of a directory are truncated, or skip offsets, at the same time. A failover does that
// to all partitions at once. Each operation occupies a thread while it waits for the disk, and Go ends a process that
// has 10,000 threads.
const diskSlots = 256

// Disks paces the disk work that many replicas do at the same moment, as in a standby's failover.
type Disks struct {
	logger *slog.Logger
	highs  func(*storage.LogDir) iter.Seq2[model.TopicPartition, model.Offset]
	dirs   map[*storage.LogDir]*disk // immutable, with an entry for each log directory
}

// disk is the state that the replicas in a log directory share.
type disk struct {
	slots chan struct{} // a semaphore

	begun atomic.Int64 // number of writes of the high watermark checkpoint
	mu    iolock.Mutex // held during such a write
}

// NewDisks returns the Disks of some log directories. highs yields the high watermarks of a directory's replicas.
func NewDisks(
	logDirs []*storage.LogDir, highs func(*storage.LogDir) iter.Seq2[model.TopicPartition, model.Offset],
	logger *slog.Logger,
) *Disks {
	d := &Disks{logger: logger, highs: highs, dirs: make(map[*storage.LogDir]*disk)}
	for _, dir := range logDirs {
		d.dirs[dir] = &disk{slots: make(chan struct{}, diskSlots)}
	}
	return d
}

// AcquireSlot waits for one of a directory's diskSlots.
func (d *Disks) AcquireSlot(dir *storage.LogDir) (release func()) {
	slots := d.dirs[dir].slots
	slots <- struct{}{}
	return func() { <-slots }
}

// CheckpointHighs saves the high watermarks of a log directory. If a crash brought back a high watermark from before a
// truncation, new records at the same offsets would count as committed.
func (d *Disks) CheckpointHighs(f *storage.LogDir) {
	c := d.dirs[f]
	before := c.begun.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	// Concurrent callers share a write. If another write has begun and ended since this call, it has saved this
	// caller's high watermark too.
	if !c.begun.CompareAndSwap(before, before+1) {
		return
	}
	if err := f.CheckpointHighWatermarks(d.highs(f)); err != nil { // a full disk must not stop a failover
		d.logger.Warn("cannot checkpoint high watermarks", "log_dir", f.Path(), "error", err)
	}
}
