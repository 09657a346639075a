package broker

import (
	"context"

	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// Say a client deletes the records below offset 100, and the leader fails right after its response. If the next leader
// still started at 0, the deleted records would be readable again. DeleteRecords therefore takes three steps: it raises
// the leader's log start offset, makes that offset durable, and waits until the live followers report it too.

// Deletion is one partition's part of a DeleteRecords request.
type Deletion struct {
	Partition *Partition
	To        model.Offset // delete the records below this offset; -1 means the high watermark
	By        string       // the principal that asks for the deletion

	// The following fields hold the result of the deletion.
	Low model.Offset // low watermark: the lowest log start offset of the live replicas; -1 on error
	Err error
}

// DeleteRecords advances log start offsets. When it returns, the new offsets are durable, the
// segments entirely below them are scheduled for deletion, and all live replicas have advanced too;
// otherwise the records could reappear after a leader change (KIP-107). A Deletion fails with
// ErrTimeout if ctx ends first.
func (b *Broker) DeleteRecords(ctx context.Context, list []*Deletion) {
	logs := make(map[*storage.LogDir][]*storage.Log)
	at := make(map[*Deletion]*storage.LogDir)
	for _, d := range list {
		// A backup may be copying the records, and pins the replica meanwhile (package pin).
		if d.Err = d.Partition.AwaitUnpinned(ctx); d.Err == nil {
			cause := destructive.Cause{Kind: destructive.DeleteRecords, By: d.By}
			d.Low, d.Err = b.raiseStart(ctx, d.Partition, d.To, cause)
		}
		if d.Err != nil {
			d.Low = model.NoOffset
			continue
		}
		l := d.Partition.Log()
		logs[l.LogDir()] = append(logs[l.LogDir()], l)
		at[d] = l.LogDir()
	}

	// Make the new start offsets durable, with one checkpoint for each log directory.
	for f, ls := range logs {
		err := f.Trim(ls...)
		for _, l := range ls { // if a log has just moved, its start offset must be durable in the new directory too
			for next := l.Successor(); err == nil && next != nil; next = next.Successor() {
				err = next.LogDir().Trim(next)
			}
		}
		if err == nil {
			continue
		}
		for _, d := range list {
			if at[d] == f {
				d.Low = model.NoOffset
				d.Err = err
			}
		}
	}

	// The followers of all partitions advance in parallel, so waiting for one partition after another costs no extra
	// time.
	for _, d := range list {
		if d.Err == nil {
			d.Low, d.Err = d.Partition.awaitLowWatermark(ctx, d.Low)
		}
	}
}

// raiseStart checks that the records below to may be deleted, raises the leader's log start offset, and returns the new
// start.
func (b *Broker) raiseStart(
	ctx context.Context, p *Partition, to model.Offset, cause destructive.Cause,
) (low model.Offset, err error) {
	role, err := p.Lead(model.NoEpoch)
	if err != nil {
		return 0, err
	}
	s := p.Topic.Settings()
	if s.readOnly != nil {
		return 0, s.readOnly
	}
	// During a standby's rehearsal of a failover, the copy must stay whole so that it can become a mirror again.
	if s.Compact && !s.Delete || s.mirror.Rehearsal {
		return 0, ErrPolicy
	}
	high := p.High()
	if to == model.NoOffset {
		to = high
	}
	if to < 0 || to > high {
		return 0, &storage.RangeError{Offset: to, Start: p.StartOffset(), End: high}
	}
	return b.advanceStart(ctx, p, role.Epoch, to, cause)
}

// advanceStart raises the log start offset of a leader to an offset that is not above the high watermark.
func (b *Broker) advanceStart(
	ctx context.Context, p *Partition, epoch model.Epoch, to model.Offset, cause destructive.Cause,
) (low model.Offset, err error) {
	// A tiered partition's log start offset is stored with its list of remote segments, and must be committed there
	// first.
	if tier := b.tier.Load(); p.Tiered() && tier != nil {
		err := tier.DeleteRecords(ctx, p, epoch, to, cause)
		return p.StartOffset(), err
	}
	if to > p.Log().StartOffset() {
		if err := p.RaiseStart(to, cause); err != nil {
			return 0, err
		}
	}
	return p.Log().StartOffset(), nil
}

// RaiseStart raises the start offset of a leader's local log, and passes that on to the followers.
func (p *Partition) RaiseStart(to model.Offset, cause destructive.Cause) error {
	defer p.notifyWatchers()
	return p.Log().RaiseStart(to, cause)
}

// awaitLowWatermark waits until the log start offset of every live replica is at least to, and
// returns the lowest of them. Followers learn the new start offset from their next fetch and report
// their own in the fetch after that.
func (p *Partition) awaitLowWatermark(ctx context.Context, to model.Offset) (low model.Offset, err error) {
	for {
		p.mu.Lock()
		if p.lead == nil {
			err := p.notLeaderErrLocked()
			p.mu.Unlock()
			return model.NoOffset, err
		}
		if low = p.lead.Low(p.StartOffset(), p.isrs.live); low >= to {
			p.mu.Unlock()
			return low, nil
		}
		notified := make(chan struct{})
		poll := &Poll{Fire: func() { close(notified) }}
		if p.deletePolls == nil {
			p.deletePolls = make(map[*Poll]struct{})
		}
		p.deletePolls[poll] = struct{}{}
		// Make any follower's next fetch repeat the check. The follower that is behind may never fetch again, and stops
		// counting once it is fenced.
		p.notifyWatchersLocked(false)
		p.mu.Unlock()
		select {
		case <-notified:
		case <-ctx.Done():
			p.Unpark(poll)
			return model.NoOffset, ErrTimeout
		}
	}
}
