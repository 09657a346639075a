package tier

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// This file has a leader's decisions about a chain, the list of a partition's remote segments: where to truncate it
// after an election, which segments have expired, when a segment may be uploaded, and which entries move into an index
// object. The functions are pure, and their callers do the I/O.

// localLog has the offsets and leader epochs of a new leader's log, for the comparison with the chain.
type localLog struct {
	start, end model.Offset
	epochs     []chain.EpochStart
}

// commonEnd returns the offset up to which a chain agrees with its new leader's log. The result is below the chain's
// end only after the leader has lost committed records, as in an unclean election. For example, if epoch 3 ends at
// offset 50 in the chain, and the log starts an epoch 4 at offset 40 that the chain lacks, the result is 40.
func commonEnd(c chain.Chain, log localLog) model.Offset {
	// Below the local log start offset the chain has the only copy, so it is never truncated there.
	return max(divergence(c, log), min(log.start, c.End))
}

// divergence returns the first offset at which a chain is not known to agree with a log.
func divergence(c chain.Chain, log localLog) model.Offset {
	end := min(c.End, log.end)
	// The chain cannot have records of a leader epoch after the epoch of its last commit.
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
	// Without a common epoch, no record of the chain is known to agree.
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
		// Uploaded segments are already in c.Bytes. Counting them twice would expire records too early.
		if s.Base >= c.End {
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

// copyLagReached reports whether remote.copy.lag.ms or remote.copy.lag.bytes lets a closed segment be uploaded
// (KIP-1241). age is the age of the segment's newest record, and newer is the size of the segments after it.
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

// nextSpill returns the entries to replace by an index object ("spill"), or nil. A segment has level 0, and an index
// object is one level above the entries that it lists.
//
// From the oldest entry to the newest, the levels rise and then fall, as in 0 0 1 2 1 0 0, and a run of one level has
// at most 2*fanOut entries. The first and the last entry are never spilled, because retention and new replicas need
// them.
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
			// Spill the oldest entries of the run, so that their index object adjoins the higher level before it.
			return entries[from : from+fanOut]
		case !falling && to-from > 2*fanOut:
			// The oldest entries stay. Retention would soon take them out of the index object again.
			return entries[from+fanOut : from+2*fanOut]
		}
		from = to
	}
	return nil
}
