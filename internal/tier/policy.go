package tier

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// The functions in this file are pure. They decide what a leader cuts, expires, uploads and spills.

// localLog is what a new leader compares with the chain.
type localLog struct {
	start, end model.Offset
	epochs     []chain.EpochStart
}

// commonEnd returns the offset up to which a chain agrees with its new leader's log. It is below the
// chain's end only after the leader has lost committed records, as in an unclean election.
func commonEnd(c chain.Chain, log localLog) model.Offset {
	// Below its local start the leader has no other history than the chain's.
	return max(divergence(c, log), min(log.start, c.End))
}

// divergence returns the first offset at which a chain is not known to agree with a log.
func divergence(c chain.Chain, log localLog) model.Offset {
	end := min(c.End, log.end)
	// Nothing in the chain was written after its last commit.
	if i := slices.IndexFunc(log.epochs, func(e chain.EpochStart) bool { return e.Epoch > c.LeaderEpoch }); i >= 0 {
		end = min(end, log.epochs[i].Start)
	}
	remote := c.Epochs()
	if len(remote) == 0 || len(log.epochs) == 0 || log.epochs[0].Start >= end { // nothing to compare
		return end
	}
	// Two logs that have the same epoch at an offset are identical up to it (KIP-101).
	for i, e := range slices.Backward(remote) {
		j := slices.IndexFunc(log.epochs, func(local chain.EpochStart) bool { return local.Epoch == e.Epoch })
		if j >= 0 {
			return min(end, epochEnd(remote, i, c.End), epochEnd(log.epochs, j, log.end))
		}
	}
	return min(end, c.Start)
}

// epochEnd returns the offset after the i-th epoch of a history that ends at end.
func epochEnd(epochs []chain.EpochStart, i int, end model.Offset) model.Offset {
	if i+1 < len(epochs) {
		return epochs[i+1].Start
	}
	return end
}

// pendingSegments returns the local segments that have records at or above the chain's end.
func pendingSegments(segments []storage.SegmentInfo, chainEnd model.Offset) []storage.SegmentInfo {
	return slices.DeleteFunc(slices.Clone(segments), func(s storage.SegmentInfo) bool {
		return s.End <= chainEnd || s.Size == 0
	})
}

// remoteExpired returns the log start offset after retention.ms and retention.bytes are applied to the
// chain's entries. now is in milliseconds since the Unix epoch.
func remoteExpired(c chain.Chain, local []storage.SegmentInfo, t *broker.Settings, now int64) model.Offset {
	size := c.Bytes()
	for _, s := range local {
		if s.Base >= c.End { // a byte that counted twice would expire others early
			size += s.Size
		}
	}
	start := c.Start
	for _, e := range c.Entries {
		tooLarge := t.RetentionBytes >= 0 && size-e.Bytes >= t.RetentionBytes
		tooOld := t.RetentionMs >= 0 && now-newestTime(e) > t.RetentionMs
		if !tooLarge && !tooOld {
			break
		}
		size -= e.Bytes
		start = e.End
	}
	return start
}

// newestTime returns the time from which an entry ages. Records without timestamps age from their upload,
// and an index object may list such records.
func newestTime(e chain.Entry) int64 {
	if e.MaxTime < 0 || e.Level > 0 {
		return max(e.MaxTime, e.Uploaded)
	}
	return e.MaxTime
}

// copyLagReached reports whether remote.copy.lag.ms or remote.copy.lag.bytes lets a closed segment be
// uploaded (KIP-1241). age is that of its newest record, and newer the size of the segments after it.
func copyLagReached(t *broker.Settings, age time.Duration, newer int64) bool {
	const fromLocalRetention = -1
	lagMs := t.RemoteCopyLagMs
	if lagMs == fromLocalRetention {
		lagMs = t.LocalCleanup().RetentionMs
	}
	lagBytes := t.RemoteCopyLagBytes
	if lagBytes == fromLocalRetention {
		lagBytes = t.LocalCleanup().RetentionBytes
	}
	if lagMs == 0 || lagMs < 0 && lagBytes < 0 {
		return true
	}
	// A timestamp in the future must not keep a segment on the disk.
	byTime := lagMs > 0 && (age < 0 || age.Milliseconds() >= lagMs)
	bySize := lagBytes >= 0 && newer >= lagBytes
	return byTime || bySize
}

// fanOut is the number of entries in an index object.
const fanOut = 16

// nextSpill returns the entries to replace by an index object, or nil. The levels of a chain rise and then
// fall, and a run of one level has at most 2*fanOut entries. The first and the last entry are never
// spilled, because retention and new replicas need them.
func nextSpill(entries []chain.Entry) []chain.Entry {
	for from := 0; from < len(entries); {
		level := entries[from].Level
		to := from
		for to < len(entries) && entries[to].Level == level {
			to++
		}
		falling := from > 0 && entries[from-1].Level > level
		switch {
		case falling && to-from > fanOut:
			return entries[from : from+fanOut]
		case !falling && to-from > 2*fanOut:
			// The oldest entries stay. Retention would soon take them out of the index object again.
			return entries[from+fanOut : from+2*fanOut]
		}
		from = to
	}
	return nil
}
