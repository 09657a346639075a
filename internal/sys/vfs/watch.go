package vfs

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// watchTicks is the number of samples that a Watch takes per stall timeout.
	watchTicks = 20
	// probeTicks is the number of samples without progress after which a Watch probes the disk.
	probeTicks = watchTicks / 5
	// hungTicks is the age at which one operation counts as a stall although others complete.
	hungTicks = 3 * watchTicks
)

// WatchConfig configures a Watch.
type WatchConfig struct {
	// Timeout is how long the disk may make no progress before it counts as stalled. It must be
	// positive.
	Timeout time.Duration
	// Probe writes and syncs a small file on the disk, through a file system that Wrap returned.
	Probe func()
	// Changed is called when a stall starts or ends. It must not block.
	Changed func(stalled bool)
}

// A Watch detects that a disk has stopped completing operations without returning errors.
//
// The disk is stalled if an operation has been in flight for the timeout, and no sync has completed
// in that time. Only syncs show progress, because the page cache serves reads and writes of a dead
// device. A slow disk is therefore not stalled, however long its queue is. If there is no sync to
// observe, as during one large fsync on an otherwise idle disk, the Watch makes one with a probe.
// An operation that takes three timeouts is a stall in any case, since a fault may affect one file.
//
// Time is counted in samples, not read from a clock, so a pause of the process or a clock jump adds
// at most one sample. An idle disk needs no timer.
type Watch struct {
	cfg WatchConfig

	// Each operation is counted in one of two generations. New operations join the current one,
	// and sample switches generations whenever the older one is empty. This bounds the age of the
	// oldest operation without a timestamp for each.
	inFlight [2]atomic.Int64
	current  atomic.Uint32

	synced   atomic.Bool  // a sync has completed since the last sample
	sampling atomic.Bool  // a sample is scheduled or running
	probing  atomic.Bool  // a probe is running
	stalled  atomic.Int64 // the result of Stalled

	// mu guards the following fields.
	mu     sync.Mutex
	timer  *time.Timer
	age    int // samples that the older generation has outlived
	quiet  int // samples since a sync completed
	closed bool
	probes sync.WaitGroup
}

// NewWatch returns a Watch. It observes the file systems that its Wrap method returns.
func NewWatch(cfg WatchConfig) *Watch { return &Watch{cfg: cfg} }

// Stalled returns how long the disk has been stalled, including the timeout, or 0 if it is not
// stalled. It never blocks. A nil Watch returns 0.
func (w *Watch) Stalled() time.Duration {
	if w == nil {
		return 0
	}
	return time.Duration(w.stalled.Load())
}

// Close stops the sampling and waits for a running probe. The wrapped file systems remain usable.
func (w *Watch) Close() {
	if w == nil {
		return
	}
	w.mu.Lock()
	w.closed = true
	if w.timer != nil {
		w.timer.Stop()
	}
	w.mu.Unlock()
	w.probes.Wait()

	// The runtime may keep a stopped timer for a while. It must not keep the owner reachable.
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cfg.Probe = nil
	w.cfg.Changed = nil
}

// Probe starts a probe unless one is running, so that the stall of an idle disk is detected too. It
// does not block.
func (w *Watch) Probe() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.probeLocked()
}

func (w *Watch) probeLocked() {
	if w.closed || w.probing.Swap(true) {
		return
	}
	w.probes.Go(func() {
		w.cfg.Probe()
		w.probing.Store(false)
	})
}

// operation is an operation in flight.
type operation struct{ generation *atomic.Int64 }

// start records the start of an operation. The caller must call end on the result.
func (w *Watch) start() operation {
	generation := &w.inFlight[w.current.Load()]
	generation.Add(1)
	if !w.sampling.Load() && w.sampling.CompareAndSwap(false, true) {
		w.mu.Lock()
		w.scheduleLocked()
		w.mu.Unlock()
	}
	return operation{generation}
}

func (o operation) end() { o.generation.Add(-1) }

// endSync is end for a sync. A sync that fails is progress too: the disk has responded.
func (w *Watch) endSync(o operation) {
	w.synced.Store(true)
	o.end()
}

func (w *Watch) interval() time.Duration { return max(w.cfg.Timeout/watchTicks, time.Millisecond) }

func (w *Watch) scheduleLocked() {
	if !w.closed {
		w.timer = time.AfterFunc(w.interval(), w.sample)
	}
}

// sample updates the stall state, and schedules the next sample unless the disk is idle.
func (w *Watch) sample() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return
	}
	older := 1 - w.current.Load()
	if w.inFlight[older].Load() == 0 {
		w.current.Store(older)
		w.age = 0
	} else {
		w.age++
	}
	w.quiet++
	if w.synced.Swap(false) {
		w.quiet = 0
	}
	w.judgeLocked()

	// Clear the flag first. An operation that starts after the check then schedules the sample.
	w.sampling.Store(false)
	busy := w.inFlight[0].Load() > 0 || w.inFlight[1].Load() > 0
	if (busy || w.age > 0) && w.sampling.CompareAndSwap(false, true) {
		w.scheduleLocked()
	}
}

// judgeLocked starts a probe if one is due, and publishes whether the disk is stalled.
func (w *Watch) judgeLocked() {
	blocked := min(w.age, w.quiet)
	if blocked >= probeTicks {
		w.probeLocked()
	}
	was := w.Stalled() > 0
	// A stall ends only when the operations that were blocked have completed.
	is := blocked >= watchTicks || w.age >= hungTicks || was && w.age > 0
	if is {
		w.stalled.Store(int64(w.age) * int64(w.interval()))
	} else {
		w.stalled.Store(0)
	}
	if is != was {
		w.cfg.Changed(is)
	}
}
