// Package clockwatch notices when a node's wall clock jumps, also while the node is down. A clock that is a year ahead
// would make retention delete every record. Package clock decides how long such a time is not trusted; this package
// runs its checks, logs the jumps, and stores the time of the last run.
//
// To run the main tests of this package:
//
//	go test ./internal/node -run Clock
package clockwatch

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/clock"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	checkInterval = 5 * time.Second
	saveInterval  = 5 * time.Minute // rare, because an idle node should leave its disk alone
	warnInterval  = 10 * time.Minute
	maxClockFile  = 4 << 10
)

// Config configures a Watch.
type Config struct {
	Clock   *clock.Clock
	MaxWait func() time.Duration // the current value of ottla.clock.jump.wait.ms
	FS      vfs.FS
	Dir     *storage.LogDir // holds the file
	Path    string
	Metrics *metric.Registry
	Log     *slog.Logger
	Go      func(f func()) // runs f in the background; the node's shutdown waits for it
}

// A Watch checks a node's clock, and keeps its state across restarts.
type Watch struct {
	cfg     Config
	resumed bool
}

// savedClock is the content of format.ClockFile: the durable part of a clock.State.
type savedClock struct {
	ExpectedMs int64 `json:"expected_ms"`
	PendingMs  int64 `json:"pending_ms"`
	WaitedMs   int64 `json:"waited_ms"`
}

// Resume continues from the time at which the node last ran, so that a start with a wrong clock
// counts as a jump.
func Resume(cfg Config) *Watch {
	w := &Watch{cfg: cfg}
	cfg.Metrics.GaugeFunc("ottla_clock_jump_seconds",
		"Size of a jump of the wall clock that delays retention and expiry; negative if the clock was set back.",
		func() float64 {
			jump, _ := w.cfg.Clock.Jump()
			return jump.Lead.Seconds()
		})
	var saved savedClock
	text, err := vfs.ReadFile(w.cfg.FS, w.cfg.Path, maxClockFile)
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			w.cfg.Log.Warn("cannot read the time of the last run", "file", w.cfg.Path, "error", err)
		}
		return w
	}
	w.cfg.Clock.Resume(clock.State{
		Expected: time.UnixMilli(saved.ExpectedMs),
		Pending:  config.Span(saved.PendingMs, time.Millisecond),
		Waited:   config.Span(saved.WaitedMs, time.Millisecond),
	})
	w.resumed = true
	return w
}

// Resumed reports whether the time of the last run is known.
func (w *Watch) Resumed() bool { return w.resumed }

// ResumeFromCluster gives a new broker the active controller's time in place of the time of a
// last run. Otherwise a broker that joins with a wrong clock would delete the partitions that it
// comes to lead. The broker has just registered, so the last metadata batch is recent.
func (w *Watch) ResumeFromCluster(log *quorum.MetadataLog) {
	if w.resumed {
		return
	}
	data, err := log.Read(log.Image().Offset(), 1)
	if err != nil {
		return
	}
	b, err := batch.First(data)
	if err != nil {
		return
	}
	// A controller whose clock is ahead is no reason to change this node's timestamps.
	if stamp := time.UnixMilli(b.MaxTimestamp()); stamp.Before(w.cfg.Clock.Earliest()) {
		w.cfg.Clock.Resume(clock.State{Expected: stamp})
	}
}

// Run checks the wall clock and logs its jumps, until ctx ends. It also stores the clock's
// state.
func (w *Watch) Run(ctx context.Context) error {
	var saving atomic.Bool
	var logged clock.Jump
	var loggedAt, savedAt time.Time
	for range retry.Every(checkInterval).Loop(ctx) {
		s := w.cfg.Clock.Check(w.cfg.MaxWait())
		jump := s.Jump()
		changed := (jump.Lead - logged.Lead).Abs() > checkInterval
		if _, alarming := w.cfg.Clock.Jump(); changed || alarming && time.Since(loggedAt) >= warnInterval {
			w.logJump(jump)
			logged = jump
			loggedAt = time.Now()
		}
		if changed {
			savedAt = time.Time{}
		}
		if time.Since(savedAt) >= saveInterval && saving.CompareAndSwap(false, true) {
			savedAt = time.Now()
			w.cfg.Go(func() { // a stalled disk must not delay the checks
				defer saving.Store(false)
				w.save(s)
			})
		}
	}
	return nil
}

func (w *Watch) logJump(jump clock.Jump) {
	log := w.cfg.Log
	if jump.Lead == 0 {
		log.Info("wall clock accepted; retention and expiry follow it again")
		return
	}
	what := "wall clock jumped"
	if jump.AtStart {
		what = "node was down, or its wall clock jumped"
	}
	log.Warn(what+"; retention and expiry use the earlier time until the wait ends. "+
		"Correct the clock if it is wrong, or set ottla.clock.jump.wait.ms=0 to accept it now",
		"jump", jump.Lead.Round(time.Second), "wait", jump.Remaining.Round(time.Second))
}

// Save checks the wall clock and stores the result, for the next run.
func (w *Watch) Save() { w.save(w.cfg.Clock.Check(w.cfg.MaxWait())) }

func (w *Watch) save(s clock.State) {
	if w.cfg.Dir.Failed() != nil {
		return
	}
	text, err := json.Marshal(savedClock{
		ExpectedMs: s.Expected.UnixMilli(),
		PendingMs:  s.Pending.Milliseconds(),
		WaitedMs:   s.Waited.Milliseconds(),
	})
	if err == nil {
		err = vfs.WriteFileSync(w.cfg.FS, w.cfg.Path, text, 0o644)
	}
	if err != nil { // an older time only makes the next start wait longer
		w.cfg.Log.Debug("cannot record the time", "file", w.cfg.Path, "error", err)
	}
}
