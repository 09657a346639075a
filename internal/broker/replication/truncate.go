package replication

import "ottla.dev/ottla/internal/kafka/model"

// TruncationOffset returns the offset to which a follower truncates its log when the leader reports
// a diverging epoch (KIP-101, KIP-595). epoch is the leader's largest epoch that is not above the
// follower's last one, and leaderEnd is its end offset on the leader.
//
// own is the follower's largest epoch that is not above epoch, and ownEnd is its end offset. If the
// follower lacks that exact epoch, it truncates to the end of its older one, and the next fetch
// checks again.
func TruncationOffset(
	epoch model.Epoch, leaderEnd model.Offset, own model.Epoch, ownEnd, logEnd model.Offset,
) model.Offset {
	if own == model.NoEpoch { // the local epochs do not show where that one ends, so only the leader's offset counts
		return min(leaderEnd, logEnd)
	}
	if own < epoch {
		return min(ownEnd, logEnd)
	}
	return min(leaderEnd, ownEnd, logEnd)
}
