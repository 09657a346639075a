package broker

import (
	"fmt"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/storage"
)

// A broker whose disk hangs or is full still sends heartbeats. It would keep its leaderships, and producers would be
// stuck although the other replicas are healthy.
//
// Such a log directory is called impaired. The broker reports it in heartbeats, and the controller moves its replicas
// out of the ISRs that can do without them. The fetches of these replicas tell the leaders not to wait for them. When
// the disk recovers, they rejoin like any follower that has caught up. See docs/internals/replication.md.

// A directory that has recovered stays impaired for a probation. The probation doubles each time
// the directory relapses within relapseWindow, which keeps a disk that fails intermittently out of
// the ISRs for most of the time.
const (
	minProbation  = 5 * time.Second
	maxProbation  = time.Minute
	relapseWindow = 5 * time.Minute
)

// errStalled is the error of a write to a stalled log directory.
var errStalled = fmt.Errorf("%w: its disk is stalled", ErrLogDir)

// dirHealth tracks the impairment of one log directory.
type dirHealth struct {
	// impaired is whether the last result of observe was an impairment.
	impaired atomic.Bool

	// The remaining fields are owned by the caller of observe.
	lastFault time.Time // when the directory was last seen stalled or full; zero if never
	probation time.Duration
}

// observe returns the directory's impairment, given its present state.
func (h *dirHealth) observe(now time.Time, stalled, full bool) controller.Impairment {
	if !stalled && !full {
		if h.impaired.Load() && now.Sub(h.lastFault) < h.probation {
			return controller.Unreliable
		}
		h.impaired.Store(false)
		return controller.Unimpaired
	}
	// A new impairment begins: double the probation, or start from the minimum if the last fault was long ago.
	if !h.impaired.Swap(true) {
		if now.Sub(h.lastFault) > relapseWindow {
			h.probation = 0
		}
		h.probation = min(max(2*h.probation, minProbation), maxProbation)
	}
	h.lastFault = now
	if stalled {
		return controller.Stalled
	}
	return controller.Unreliable
}

// ImpairedLogDirs returns the log directories to report as impaired. Package link calls it for each
// heartbeat. It must not be called concurrently.
func (b *Broker) ImpairedLogDirs() controller.Impairments {
	dirs := make(controller.Impairments)
	least := controller.Stalled
	for _, f := range b.cfg.LogDirs {
		if f.Failed() != nil {
			continue
		}
		impairment := b.observe(f)
		least = min(least, impairment)
		if impairment != controller.Unimpaired {
			dirs[f.ID()] = impairment
		}
	}
	// If all directories are impaired, the zero ID covers the replicas whose directory the metadata does not record.
	if len(dirs) > 0 && least != controller.Unimpaired {
		dirs[model.ZeroUUID] = least
	}
	return dirs
}

// observe updates and returns a log directory's impairment, and logs its start and end.
func (b *Broker) observe(f *storage.LogDir) controller.Impairment {
	health := b.dirHealth[f]
	was := health.impaired.Load()
	impairment := health.observe(time.Now(), f.Stalled() > 0, f.Full())
	const action = "handing over the partitions of a log directory where other in-sync replicas can take them"
	switch {
	case was && impairment == controller.Unimpaired:
		b.cfg.Log.Info("log directory has recovered; its replicas may rejoin their ISRs", "log_dir", f.Path())
	case !was && impairment == controller.Stalled:
		b.cfg.Log.Warn("disk stalled; "+action, "log_dir", f.Path())
	case !was && impairment == controller.Unreliable:
		b.cfg.Log.Warn("disk full; "+action, "log_dir", f.Path())
	}
	return impairment
}

// writable returns an error if the broker's lease has expired (see CutOff), or if a write to the partition would block
// on a stalled disk. A blocked write would hold its connection and its request's memory for as long as the stall lasts.
func (p *Partition) writable() error {
	if p.isrs.b.CutOff() {
		return errCutOff
	}
	if p.Log().LogDir().Stalled() > 0 {
		return errStalled
	}
	return nil
}
