package node

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/clock"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	clockCheckInterval = 5 * time.Second
	clockSaveInterval  = 5 * time.Minute // rare, because an idle node should leave its disk alone
	clockWarnInterval  = 10 * time.Minute
	maxClockFile       = 4 << 10
)

// savedClock is the content of format.ClockFile: the durable part of a clock.State.
type savedClock struct {
	ExpectedMs int64 `json:"expected_ms"`
	PendingMs  int64 `json:"pending_ms"`
	WaitedMs   int64 `json:"waited_ms"`
}

func (n *Node) clockPath() string { return filepath.Join(n.metaDir, format.ClockFile) }

// resumeClock continues from the time at which the node last ran, so that a start with a wrong clock
// counts as a jump.
func (n *Node) resumeClock(context.Context) error {
	n.metrics.GaugeFunc("ottla_clock_jump_seconds",
		"Size of a jump of the wall clock that delays retention and expiry; negative if the clock was set back.",
		func() float64 {
			jump, _ := n.clock.Jump()
			return jump.Lead.Seconds()
		})
	var saved savedClock
	text, err := vfs.ReadFile(n.cfg.FS, n.clockPath(), maxClockFile)
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			n.log(nodeLogger).Warn("cannot read the time of the last run", "file", n.clockPath(), "error", err)
		}
		return nil
	}
	n.clock.Resume(clock.State{
		Expected: time.UnixMilli(saved.ExpectedMs),
		Pending:  config.Span(saved.PendingMs, time.Millisecond),
		Waited:   config.Span(saved.WaitedMs, time.Millisecond),
	})
	n.clockResumed = true
	return nil
}

// resumeClockFromCluster gives a new broker the active controller's time in place of the time of a
// last run. Otherwise a broker that joins with a wrong clock would delete the partitions that it
// comes to lead. The broker has just registered, so the last metadata batch is recent.
func (n *Node) resumeClockFromCluster() {
	if n.clockResumed {
		return
	}
	log := n.metadata()
	data, err := log.Read(log.Image().Offset(), 1)
	if err != nil {
		return
	}
	b, err := batch.First(data)
	if err != nil {
		return
	}
	// A controller whose clock is ahead is no reason to change this node's timestamps.
	if stamp := time.UnixMilli(b.MaxTimestamp()); stamp.Before(n.clock.Earliest()) {
		n.clock.Resume(clock.State{Expected: stamp})
	}
}

// watchClock checks the wall clock and logs its jumps, until ctx ends. It also stores the clock's
// state.
func (n *Node) watchClock(ctx context.Context) error {
	var saving atomic.Bool
	var logged clock.Jump
	var loggedAt, savedAt time.Time
	for ctx.Err() == nil {
		s := n.clock.Check(n.maxClockWait())
		jump := s.Jump()
		changed := (jump.Lead - logged.Lead).Abs() > clockCheckInterval
		if _, alarming := n.clock.Jump(); changed || alarming && time.Since(loggedAt) >= clockWarnInterval {
			n.logClock(jump)
			logged = jump
			loggedAt = time.Now()
		}
		if changed {
			savedAt = time.Time{}
		}
		if time.Since(savedAt) >= clockSaveInterval && saving.CompareAndSwap(false, true) {
			savedAt = time.Now()
			n.runs.Go(func() { // a stalled disk must not delay the checks
				defer saving.Store(false)
				n.saveClock(s)
			})
		}
		_ = retry.Sleep(ctx, clockCheckInterval)
	}
	return nil
}

// maxClockWait returns the current value of ottla.clock.jump.wait.ms.
func (n *Node) maxClockWait() time.Duration {
	s := n.settings()
	if n.broker == nil {
		s = n.dynamic.settings(n.cfg.Settings, n.Image())
	}
	return config.Span(s.Long(config.OttlaClockJumpWaitMs), time.Millisecond)
}

func (n *Node) logClock(jump clock.Jump) {
	log := n.log(nodeLogger)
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

func (n *Node) saveClock(s clock.State) {
	if n.meta.Failed() != nil {
		return
	}
	text, err := json.Marshal(savedClock{
		ExpectedMs: s.Expected.UnixMilli(),
		PendingMs:  s.Pending.Milliseconds(),
		WaitedMs:   s.Waited.Milliseconds(),
	})
	if err == nil {
		err = vfs.WriteFileSync(n.cfg.FS, n.clockPath(), text, 0o644)
	}
	if err != nil { // an older time only makes the next start wait longer
		n.log(nodeLogger).Debug("cannot record the time", "file", n.clockPath(), "error", err)
	}
}
