package broker

import (
	"context"
	"errors"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/tiered"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// A tiered partition may have offsets 0 to 999 only in the object store, and the rest on disk. Offset 1000 is then its
// local start, and its chain is the committed list of its remote segments. This file serves the reads below the local
// start.
//
// A fetch must not block on the store, or one slow download would delay all its other partitions. A read that misses
// the cache starts a download and returns as Pending. The fetch then parks, as it does at the end of a log, and reads
// again when the download ends.

// Errors of reads below the local start.
var (
	// ErrMovedToTier is the response to a follower, which does not copy remote records but starts after them
	// (tier_follower.go).
	ErrMovedToTier = errors.New("the offset has moved to tiered storage")
	// ErrChainUnknown means that the replica has yet to load the chain that a response depends on.
	ErrChainUnknown = errors.New("the list of the partition's remote segments is not loaded yet")
)

// Pending describes a consumer's read that has to wait for the object store or for the chain. Park waits for both. The
// caller should wait even if Err is set, because an immediate response would make the client retry in a tight loop.
type Pending struct {
	// Err is the cause of the wait, or nil if nothing has failed so far.
	Err error

	chain *chain.Chain    // the chain that the read saw
	retry context.Context // nil if the read waits for a newer chain, and not for a download
}

// Downloading reports whether the read waits for a download that has not failed before.
func (p *Pending) Downloading() bool { return p.retry != nil && p.Err == nil }

// Failure returns the error to report when the wait is over, or nil. idle means that the response has no
// records. Otherwise a store that is merely down is not reported, since clients react to an error by
// pausing or by refreshing their metadata. p may be nil.
func (p *Pending) Failure(idle bool) error {
	if p == nil || !idle && errors.Is(p.Err, tiered.ErrRemote) {
		return nil
	}
	return p.Err
}

// SetRemoteLogs enables reads from the object store. It may be called at any time.
func (b *Broker) SetRemoteLogs(r tiered.RemoteLogs) { b.store.SetRemote(r) }

// LogDirs returns the log directories that were opened at startup.
func (b *Broker) LogDirs() []*storage.LogDir { return b.cfg.LogDirs }

// exactChain returns the chain, or nil unless it is known to have the current log start offset.
func (p *Partition) exactChain() *chain.Chain {
	if !p.Tiered() || !p.StartKnown() {
		return nil
	}
	return p.Chain()
}

// awaitChain returns a Pending that waits until the partition has another chain than seen, which may be nil.
func (p *Partition) awaitChain(seen *chain.Chain) *Pending {
	if p.broker().store.Remote() == nil {
		return &Pending{chain: seen, Err: tiered.ErrNoStore}
	}
	return &Pending{chain: seen}
}

// readRemote reads from the chain. The slice is empty if the read is pending.
func (p *Partition) readRemote(r tiered.RemoteRead) (tiered.RemoteSlice, *Pending) {
	logs := p.broker().store.Remote()
	// Load seen first, so that a chain which arrives during this read makes Park fire at once.
	seen := p.Chain()
	c := p.exactChain()
	if logs == nil || c == nil || r.From < c.Start || r.From >= c.End {
		return tiered.RemoteSlice{}, p.awaitChain(seen)
	}
	r.Partition = p.Name()
	r.LocalStart = p.Log().StartOffset()
	got := logs.Read(c, r)
	if got.Retry == nil {
		return got, nil
	}
	pending := &Pending{Err: got.Err, chain: seen, retry: got.Retry}
	if errors.Is(got.Err, tiered.ErrRemoteLost) && (!p.Role().Leading || p.ProbablyDeposed()) {
		// This replica's chain may be outdated, and retention may have deleted the object.
		pending.Err = ErrNotLeader
	}
	return tiered.RemoteSlice{}, pending
}

// fetchRemote fills in the records of a fetch that the local log cannot serve.
func (p *Partition) fetchRemote(r *Read, limit model.Offset, s *Slice) {
	if r.Replica >= 0 {
		s.Err = ErrMovedToTier
		return
	}
	var got tiered.RemoteSlice
	got, s.Pending = p.readRemote(tiered.RemoteRead{
		BatchRead: storage.BatchRead{
			From:      r.Offset,
			Through:   replica.NoEnd,
			Limit:     limit,
			MaxBytes:  r.MaxBytes,
			MinOne:    r.MinOne,
			Committed: r.Committed,
		},
		CachedOnly: r.CachedOnly,
	})
	s.Err = nil
	s.Chunk = got.Chunk
	s.Aborted = got.Aborted
	s.Remote = true
	// The chain has no batch from this offset on, so the next records are in the local log.
	if got.ContinueAt > 0 && got.ContinueAt < limit {
		later := *r
		later.Offset = got.ContinueAt
		p.readLog(&later, limit, s)
	}
}

// storeHas reports whether the store has an offset that the local log has failed to read, because
// local retention has just deleted it or because its segment is corrupt.
func (p *Partition) storeHas(offset model.Offset, localErr error) bool {
	if !p.Tiered() || offset < p.StartOffset() {
		return false
	}
	if errors.Is(localErr, storage.ErrOutOfRange) {
		return offset < p.Log().StartOffset()
	}
	c := p.exactChain()
	return errors.Is(localErr, storage.ErrCorrupt) && c != nil && offset < c.End
}

// mayGrowTo reports whether a leader may yet move its log end to offset. A leader that has less than its
// chain, after an unclean election or the loss of its disk, continues at the end of the chain.
func (p *Partition) mayGrowTo(offset model.Offset) bool {
	if !p.Tiered() || !p.Role().Leading {
		return false
	}
	c := p.exactChain()
	return c == nil || offset <= c.End
}

// wakeConsumers wakes the parked fetches of consumers, which may be waiting for a chain.
func (p *Partition) wakeConsumers() {
	p.mu.Lock()
	polls := take(p.polls)
	p.mu.Unlock()
	firePolls(polls)
}
