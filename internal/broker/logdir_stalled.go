package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/storage"
)

// A disk may hang without returning an error. One goroutine applies all metadata, so if it blocked while creating a log
// on that disk, the partitions on the healthy disks would miss every later election.
//
// This file wraps that goroutine's disk operations: opening, fencing and deleting a log. It waits only a limited time
// for each. After that the partition is left offline, and the operation takes effect whenever the disk completes it.

// diskTimeout is how long the metadata goroutine waits for one operation in a log directory.
// stuckDiskTimeout applies instead while that directory is stalled, or an earlier operation in it is
// overdue. An operation that is overdue by hungAfter is logged as an error; a busy disk can exceed diskTimeout.
const (
	diskTimeout      = time.Second
	stuckDiskTimeout = 5 * time.Millisecond
	hungAfter        = 10 * time.Second
)

// withDiskTimeout runs the function work, which does I/O in a log directory, and waits for it to finish. On a timeout
// it returns false, and the function late is called with b.applying held once work has finished. The results of work
// must not be read before then. The caller must hold b.applying.
func (b *Broker) withDiskTimeout(f *storage.LogDir, work, late func()) bool {
	if b.loading { // no timeout at startup: recovery can take arbitrarily long
		work()
		return true
	}
	done := make(chan struct{})
	go func() {
		work()
		close(done)
	}()
	wait := diskTimeout
	// With a thousand partitions on a hung disk, a full timeout for each would add up to many minutes.
	if b.stuck[f] > 0 || f.Stalled() > 0 {
		wait = stuckDiskTimeout
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
	}
	if b.stuck[f] == 0 {
		b.cfg.Log.Info("log directory is slow; applying metadata without waiting for it",
			"log_dir", f.Path(), "waited", wait)
		go reportHung(b.ctx, b.cfg.Log, f.Path(), done)
	}
	b.stuck[f]++
	// This goroutine is not one of b.tasks, because the operation may never return.
	go func() {
		<-done
		b.applying.Lock()
		defer b.applying.Unlock()
		if b.stuck[f]--; b.stuck[f] == 0 {
			b.cfg.Log.Info("log directory is responsive again", "log_dir", f.Path())
		}
		if b.ctx.Err() == nil {
			late()
			b.coordinateDue()
		}
	}()
	return false
}

// reportHung logs an error unless an overdue operation is done within hungAfter. The directory's own report of a stall
// is not enough, because it does not cover one operation that hangs while others complete.
func reportHung(ctx context.Context, log *slog.Logger, dir string, done <-chan struct{}) {
	select {
	case <-done:
	case <-ctx.Done():
	case <-time.After(hungAfter):
		log.Error("log directory is unresponsive, and replicas that wait for it are offline; "+
			"check the device and its mount", "log_dir", dir, "waited", hungAfter)
	}
}

// current returns a partition's state in the latest image, if it is still hosted here.
func (b *Broker) current(p *Partition) (*image.Partition, bool) {
	topic := b.TopicByID(p.Topic.ID)
	if topic == nil || topic.Partition(p.Index) != p {
		return nil, false
	}
	t, ok := b.Image().TopicByID(p.Topic.ID)
	if !ok {
		return nil, false
	}
	return t.Partition(p.Index)
}

// fence sets the role's epoch on the log. If a write is in progress, it waits for the write; ready
// is false if that times out.
func (b *Broker) fence(p *Partition, r *replica.Role) (ready bool, err error) {
	if !p.mustFence(r) { // most changes affect only the ISR
		return true, nil
	}
	log := p.Log()
	if done, err := log.TrySetEpoch(r.Epoch, r.Leader == p.self); done { // fast path for idle logs, since many may change leader at once
		return true, err
	}
	var failed error
	ready = b.withDiskTimeout(log.LogDir(), func() { failed = p.fence(log, r) }, func() {
		// The role may have changed during the wait, so apply the current one.
		if part, ok := b.current(p); ok {
			b.applyRole(p, part)
		}
	})
	// After a timeout, the goroutine may still write to failed.
	if ready {
		err = failed
	}
	return ready, err
}

// open creates a partition and opens its log. If the log cannot be opened, the partition is offline
// and its operations return ErrLogDir.
func (b *Broker) open(topic *Topic, index int32, part *image.Partition) *Partition {
	p := &Partition{
		Topic:    topic,
		Index:    index,
		self:     b.cfg.NodeID,
		isrs:     &b.isrs,
		verifier: &b.verifier,
		outbound: b.outbound,
	}
	p.role.Store(&replica.Role{Leader: model.NoNode, Epoch: model.NoEpoch})
	b.openLater(p, part)
	return p
}

// openLater opens the partition's log. If the disk is unresponsive, this completes in the
// background.
func (b *Broker) openLater(p *Partition, part *image.Partition) {
	logDirs, err := b.locate(p, part)
	if err != nil {
		b.opened(p, part, nil, err)
		return
	}
	var log *storage.Log
	if b.withDiskTimeout(logDirs[0], func() { log, err = b.openLog(p, part, logDirs) }, func() {
		// The disk has responded late. By now the partition may have another role, be in the trash, or be deleted.
		part, ok := b.current(p)
		switch {
		case ok && p.role.Load().Dead != nil:
			p.role.Store(&replica.Role{Leader: model.NoNode, Epoch: model.NoEpoch})
			b.opened(p, part, log, err)
			if log != nil { // the topic's config may have changed meanwhile
				log.SetConfigLater(b.logConfig(p.Topic.Settings().Topic))
			}
			b.applyRole(p, part)
			b.assigns.check(p, part)
		case log != nil && trash.Kept(b.Image(), p.Topic.ID):
			p.log.Store(log)
			b.trash.keepLogs([]*Partition{p})
		case log != nil: // deleted meanwhile
			p.log.Store(log)
			b.deleteLog(p, destructive.ReplicaRemoved.Because("it was deleted or reassigned while its log was opened"))
		}
	}) {
		b.opened(p, part, log, err)
		return
	}
	// The open has timed out. The replica is offline until the callback above runs.
	p.role.Store(&replica.Role{
		Leader: model.NoNode,
		Epoch:  part.LeaderEpoch,
		Dead:   fmt.Errorf("%w: %s is unresponsive", ErrLogDir, logDirs[0].Path()),
	})
}

// opened installs a partition's log, or takes the partition offline if err is not nil.
func (b *Broker) opened(p *Partition, part *image.Partition, log *storage.Log, err error) {
	if err != nil {
		b.cfg.Log.Error("cannot open log; the replica is offline", "partition", p.Name().String(), "error", err)
		p.role.Store(&replica.Role{
			Leader: model.NoNode,
			Epoch:  part.LeaderEpoch,
			Dead:   fmt.Errorf("%w: %w", ErrLogDir, err),
		})
		if errors.Is(err, storage.ErrFull) {
			b.reopenLater(p)
		}
		return
	}
	p.log.Store(log)
	// The checkpoint is written only periodically, so it may lie outside the recovered log.
	if high, ok := log.LogDir().TakeHighWatermark(p.Name()); ok {
		p.high.Store(int64(min(max(high, log.StartOffset()), log.EndOffset())))
	}
}

// deleteLog deletes the log of a removed partition, and any logs that replaced it during a move to
// another log directory. If a slow deletion prevented a new partition with the same name from
// opening, the broker opens the new partition once the deletion finishes.
func (b *Broker) deleteLog(p *Partition, cause destructive.Cause) {
	first := p.Log()
	if first == nil {
		return
	}
	name := p.Name()
	b.withDiskTimeout(first.LogDir(), func() {
		for log := first; log != nil; log = log.Successor() {
			err := log.LogDir().Delete(log, cause)
			if err != nil && log.Successor() == nil {
				b.cfg.Log.Error("cannot delete the log", "partition", name.String(), "error", err)
			}
		}
	}, func() { b.openBlocked(name) })
}

// openBlocked opens a partition that could not open while an earlier log had its name.
func (b *Broker) openBlocked(name model.TopicPartition) {
	again := b.partition(name)
	if again == nil || again.Log() != nil {
		return
	}
	if part, ok := b.current(again); ok {
		b.openAgain(again, part)
	}
}
