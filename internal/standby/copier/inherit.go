package copier

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file finds the holes that earlier leaders of a mirror have left in doubt (doubt.go). It needs no source, since a
// failover must know of them too.

// holeScanTime is how long a new leader looks for the first hole before it starts to copy. It includes the wait for a
// slot, so no number of partitions delays the copy for longer.
const holeScanTime = 2 * time.Second

// inheritHoles doubts all offsets of a new partition that earlier leaders may have copied with holes. It does no I/O.
func (l *link) inheritHoles(p *partition) {
	if !mayCompact(p.local) {
		return
	}
	saved, _ := l.cfg.Saved(l.standby.Name, p.local.ID())
	from := max(p.local.StartOffset(), p.resolvedEnd(saved))
	if from >= p.local.Log().EndOffset() {
		return
	}
	p.holes = unresolvedHoles{
		from:  from,
		since: later(p.topic.Since, saved.Time),
		until: model.NoOffset,
		// No earlier leader of the source has served them, so they are sound if this one still leads.
		epoch: max(saved.Position.Epoch, 0),
	}
	p.publishHoles()
	p.publish(func(s *status) { s.holes = HolesPending })
}

// resolvedEnd returns an offset below which the log is known to have the later records of all holes.
func (p *partition) resolvedEnd(saved Saved) model.Offset {
	log := p.local.Log()
	if p.topic.Adopted && saved.End == 0 {
		// What the rewind of a failback has kept was not copied. If its epoch is unknown, no offset is sound.
		_, kept := log.EpochEnd(p.stored.AdoptionEpoch - 1)
		return kept
	}
	// A checkpoint is saved only when that is true of its end. But an unclean election can lose some of its records,
	// which may have replaced any earlier ones. If another leader has copied them again, they have its epoch.
	epoch, _ := log.EpochOf(saved.End - 1)
	isCopiedAgain := saved.NextEpoch > 0 && epoch >= saved.NextEpoch
	if isCopiedAgain || saved.End > log.EndOffset() {
		return 0
	}
	return saved.End
}

// scanForHoles moves an inherited doubt to its first hole, and then parks the partition. A copy that has kept up has no
// hole, and so no doubt.
func (l *link) scanForHoles(ctx context.Context, p *partition) {
	ctx, cancel := context.WithTimeout(ctx, holeScanTime)
	defer cancel()
	end := p.local.Log().EndOffset()
	var err error
	select {
	case l.holeScans <- struct{}{}:
		p.holes.from, err = l.firstHole(ctx, p, p.holes.from, end)
		<-l.holeScans
	case <-ctx.Done():
		err = ctx.Err()
	}
	holes := HolesKnown
	if err != nil { // the rest stays in doubt
		holes = HolesUnknown
	}
	if p.holes.from >= end {
		p.holes = unresolvedHoles{}
	}
	p.publishHoles()
	p.publish(func(s *status) { s.holes = holes })
	l.park(p)
}

// firstHole returns an offset at or just before the first hole in a range of a log, or else the end of the range. With
// an error, it returns how far it has come.
func (l *link) firstHole(ctx context.Context, p *partition, from, end model.Offset) (model.Offset, error) {
	gaps := l.gapsOf(p.local)
	hasOffsets := func(from, to model.Offset) bool { return from < to && gaps.Count(int64(from), int64(to)) > 0 }
	for from = max(from, p.local.StartOffset()); from < end; {
		if err := p.interruption(ctx); err != nil {
			return from, err
		}
		batches, _, err := readLocal(ctx, p.local, from, readBytes)
		if err != nil || len(batches) == 0 {
			return from, err
		}
		for _, b := range batches {
			lacksRecords := b.Count() <= b.LastOffsetDelta() && hasOffsets(b.BaseOffset(), b.NextOffset())
			if lacksRecords || hasOffsets(from, b.BaseOffset()) {
				return from, nil
			}
			from = b.NextOffset()
		}
	}
	return end, nil
}
