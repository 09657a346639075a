package node

import (
	"context"
	"path/filepath"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node/clockwatch"
	"ottla.dev/ottla/internal/storage/format"
)

// resumeClock continues from the time at which the node last ran.
func (n *Node) resumeClock(context.Context) error {
	n.clockWatch = clockwatch.Resume(clockwatch.Config{
		Clock: n.clock, MaxWait: n.maxClockWait,
		FS: n.cfg.FS, Dir: n.meta, Path: filepath.Join(n.metaDir, format.ClockFile),
		Metrics: n.metrics, Log: n.log(nodeLogger), Go: n.runs.Go,
	})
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
