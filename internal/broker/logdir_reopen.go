package broker

import (
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/retry"
)

// Say a topic is created while the disk is full, so that its log cannot be opened and the replica is offline. Retention
// or an operator may free space a minute later, but no metadata change would make the broker try again. This file
// retries in the background until the log opens, so that no restart is needed.

const (
	reopenPause = time.Second      // between attempts
	reopenMost  = 10 * time.Second // between attempts while a disk is full
)

// unopened holds the partitions whose logs are waiting to be reopened.
type unopened struct {
	mu      sync.Mutex
	due     []*Partition
	running bool // the retry goroutine is running
}

// reopenLater schedules another attempt to open a partition's log.
func (b *Broker) reopenLater(p *Partition) {
	u := &b.unopened
	u.mu.Lock()
	defer u.mu.Unlock()
	u.due = append(u.due, p)
	if u.running || b.ctx.Err() != nil {
		return
	}
	u.running = true
	b.tasks.Go(b.keepReopening)
}

// keepReopening retries until all waiting logs are open. Each failed attempt logs an error, so it
// retries less often while a disk is still full.
func (b *Broker) keepReopening() {
	last := time.Now()
	for retry.Sleep(b.ctx, reopenPause) == nil {
		if time.Since(last) < reopenMost && slices.ContainsFunc(b.cfg.LogDirs, (*storage.LogDir).Full) {
			continue
		}
		if !b.reopen() {
			return
		}
		last = time.Now()
	}
}

// reopen tries to open all waiting logs. It returns false if none are left, and the goroutine must
// then exit.
func (b *Broker) reopen() bool {
	u := &b.unopened
	u.mu.Lock()
	due := u.due
	u.due = nil
	u.mu.Unlock()
	b.applying.Lock()
	for _, p := range due {
		// Skip a partition that has been removed or opened meanwhile. If the disk is still full, the attempt queues the
		// partition again through reopenLater, which is why u.mu is not held.
		if part, ok := b.current(p); ok && p.Log() == nil && p.role.Load().Dead != nil {
			b.openAgain(p, part)
		}
	}
	b.coordinateDue()
	b.applying.Unlock()
	u.mu.Lock()
	defer u.mu.Unlock()
	u.running = len(u.due) > 0
	return u.running
}

// openAgain opens the log of a partition that has none. The caller must hold applying.
func (b *Broker) openAgain(p *Partition, part *image.Partition) {
	// Clear the role's Dead error, because applyRole ignores a dead replica.
	p.role.Store(&replica.Role{Leader: model.NoNode, Epoch: model.NoEpoch})
	b.openLater(p, part)
	b.applyRole(p, part)
	b.assigns.check(p, part)
}
