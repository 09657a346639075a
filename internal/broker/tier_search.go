package broker

import (
	"context"
	"errors"
	"math"
	"slices"

	"ottla.dev/ottla/internal/broker/tiered"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// A consumer that seeks to last Monday must get Monday's offset, even if that segment has left the disk for the object
// store. This file has the lookups by time and by leader epoch that cover both parts of a tiered log: the local
// segments, and the chain, which is the committed list of remote segments.
//
// If the result depends on a chain that is not loaded yet, a lookup returns ErrChainUnknown instead of a wrong offset.
// For a partition that is not tiered, the results are the same as from its storage.Log.

// ExactStart returns the log start offset, or ErrChainUnknown if only a lower bound is known.
func (p *Partition) ExactStart() (model.Offset, error) {
	known := p.StartKnown()
	start := p.StartOffset()
	// Even a start that equals the local log's start may be too low. The previous leader may have committed a deletion
	// in the chain, and reported it to a client, before any follower heard of it.
	if !known && (start < p.Log().StartOffset() || p.broker().store.HasCatalog()) {
		return model.NoOffset, ErrChainUnknown
	}
	c := p.Chain()
	if !p.Tiered() || c == nil || c.Start <= start {
		return start, nil
	}
	// The chain starts above the local log, as on a new leader that has missed a deletion. The local start will follow.
	return min(c.Start, p.Log().EndOffset()), nil
}

// EpochOf returns the leader epoch in which an offset was written, or NoEpoch.
func (p *Partition) EpochOf(offset model.Offset) model.Epoch {
	if epoch, ok := p.Log().EpochOf(offset); ok {
		return epoch
	}
	if c := p.exactChain(); c != nil {
		for _, e := range slices.Backward(c.Epochs()) {
			if e.Start <= offset {
				return e.Epoch
			}
		}
	}
	return model.NoEpoch
}

// EpochEnd is storage.Log.EpochEnd for the whole log. The error is ErrChainUnknown.
func (p *Partition) EpochEnd(asked model.Epoch) (model.Epoch, model.Offset, error) {
	log := p.Log()
	epoch, end := log.EpochEnd(asked)
	if !p.Tiered() || asked == model.NoEpoch {
		return epoch, end, nil
	}
	// The local history begins at the local start, so it is right for any epoch that reaches beyond it.
	local := log.StartOffset()
	first, ok := log.EpochOf(local)
	if ok && asked >= first || p.StartOffset() == local {
		return epoch, end, nil
	}
	c := p.exactChain()
	if c == nil || c.End < local {
		return model.NoEpoch, model.NoOffset, ErrChainUnknown
	}
	epoch, end = remoteEpochEnd(c.Epochs(), asked, epoch, end)
	return epoch, end, nil
}

// remoteEpochEnd returns the end of a leader epoch that is older than the local log. remote has the chain's epochs, and
// epoch and end are the local log's result.
func remoteEpochEnd(
	remote []chain.EpochStart, asked, epoch model.Epoch, end model.Offset,
) (model.Epoch, model.Offset) {
	// An epoch ends where the next higher one starts.
	next := slices.IndexFunc(remote, func(e chain.EpochStart) bool { return e.Epoch > asked })
	switch {
	case next == 0:
		return asked, remote[0].Start
	case next > 0:
		return remote[next-1].Epoch, remote[next].Start
	case len(remote) > 0 && end != model.NoOffset:
		// No later epoch starts in the chain, so the chain's last epoch lasts until the local log's first.
		return remote[len(remote)-1].Epoch, end
	}
	return epoch, end
}

// EpochStarts returns the leader epochs of the uploaded offsets, as far as they are known, followed by the later epochs
// of the local log. If both have an epoch, the uploaded segments have its real start, because local retention raises
// the start in the local log.
func (p *Partition) EpochStarts(log *storage.Log) (epochs []chain.EpochStart) {
	// The local epochs are read first. An upload and a deletion in between then leave no epoch out.
	local := log.EpochStarts(math.MaxInt32)
	if c := p.exactChain(); c != nil {
		epochs = slices.Clip(c.Epochs())
	}
	for _, e := range local {
		if n := len(epochs); n == 0 || model.Epoch(e[0]) > epochs[n-1].Epoch {
			epochs = append(epochs, chain.EpochStart{Epoch: model.Epoch(e[0]), Start: model.Offset(e[1])})
		}
	}
	return epochs
}

// Uploaded returns the first offset that is not in the object store yet, and whether the store has any records. The
// partition must be tiered. The only possible error is ErrChainUnknown.
func (p *Partition) Uploaded() (end model.Offset, some bool, _ error) {
	c := p.exactChain()
	if c == nil {
		return model.NoOffset, false, ErrChainUnknown
	}
	return max(c.End, p.StartOffset()), c.End > c.Start, nil
}

// OffsetForTime is storage.Log.OffsetForTime for the whole log. It may wait for the object store.
func (p *Partition) OffsetForTime(ctx context.Context, ts int64, limit model.Offset) (storage.OffsetTime, bool, error) {
	// The first match counts, so search the older, remote part first. Start over if retention moves either boundary
	// during the search.
	for {
		local := p.Log().StartOffset()
		c, err := p.chainBelow(local)
		if err != nil {
			return storage.OffsetTime{}, false, err
		}
		if c != nil {
			found, ok, err := p.broker().store.Remote().OffsetForTime(ctx, c, ts, min(local, limit))
			if p.expiredMeanwhile(c, err) {
				continue
			}
			if ok || err != nil {
				return found, ok, err
			}
		}
		found, ok, err := p.Log().OffsetForTime(ts, limit)
		if !p.movedToStore(local) {
			return found, ok, err
		}
	}
}

// MaxTimestamp is storage.Log.MaxTimestamp for the whole log. It may wait for the object store.
func (p *Partition) MaxTimestamp(ctx context.Context, limit model.Offset) (storage.OffsetTime, bool, error) {
	local := p.Log().StartOffset()
	found, ok, err := p.Log().MaxTimestamp(limit)
	if p.movedToStore(local) {
		return p.MaxTimestamp(ctx, limit)
	}
	if err != nil {
		return found, ok, err
	}
	c, err := p.chainBelow(local)
	if c == nil {
		return found, ok && err == nil, err
	}
	// A remote record matters only if its timestamp reaches the local maximum. It wins a tie, because it comes first.
	var least int64
	if ok {
		least = found.Timestamp
	}
	earlier, better, err := p.broker().store.Remote().MaxTimestamp(ctx, c, least, min(local, limit))
	if p.expiredMeanwhile(c, err) {
		return p.MaxTimestamp(ctx, limit)
	}
	if better || err != nil {
		return earlier, better, err
	}
	return found, ok, nil
}

// expiredMeanwhile reports whether a search of a chain may have failed because retention has since
// deleted an object.
func (p *Partition) expiredMeanwhile(searched *chain.Chain, err error) bool {
	return errors.Is(err, tiered.ErrRemoteLost) && p.StartOffset() > searched.Start
}

// RetryForChain calls lookup until its error is not ErrChainUnknown, or until ctx ends. Between the calls
// it waits for another chain.
func (p *Partition) RetryForChain(ctx context.Context, lookup func() error) error {
	for {
		// Take the state before the lookup, so that Park notices a chain that arrives in between.
		saw := Slice{Role: p.Role(), High: p.High(), Pending: &Pending{chain: p.Chain()}}
		if !saw.Role.Leading {
			return ErrNotLeader
		}
		err := lookup()
		if !errors.Is(err, ErrChainUnknown) {
			return err
		}
		changed := make(chan struct{})
		poll := &Poll{Fire: func() { close(changed) }}
		p.Park(poll, &saw, false)
		select {
		case <-changed:
		case <-ctx.Done():
		}
		p.Unpark(poll)
		if ctx.Err() != nil {
			return err
		}
	}
}

// movedToStore reports whether the local log no longer starts at the given offset. Local retention has then deleted
// records during a search, which may have missed them in both parts of the log.
func (p *Partition) movedToStore(local model.Offset) bool {
	return p.Tiered() && p.Log().StartOffset() != local
}

// chainBelow returns the chain that has the log's offsets below local, or nil if there are none.
func (p *Partition) chainBelow(local model.Offset) (*chain.Chain, error) {
	if !p.Tiered() || p.StartOffset() >= local {
		return nil, nil
	}
	if p.broker().store.Remote() == nil {
		return nil, tiered.ErrNoStore
	}
	c := p.exactChain()
	if c == nil || c.End < local {
		return nil, ErrChainUnknown
	}
	return c, nil
}
