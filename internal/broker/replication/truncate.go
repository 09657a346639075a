package replication

import "ottla.dev/ottla/internal/kafka/model"

// After a leader change, a follower may have records that the new leader never got. Say epoch 3 ends at offset 120 on
// the follower, but the leader started epoch 4 at offset 100. The follower must truncate to 100 before it fetches on,
// or the replicas would hold different records at offsets 100 to 119.

// TruncationOffset returns the offset to which a follower truncates its log when the leader reports a diverging epoch
// (KIP-101, KIP-595).
//
// epoch is the leader's largest epoch that is not above the follower's last epoch, and leaderEnd is its end offset on
// the leader. own is the follower's largest epoch that is not above epoch, and ownEnd is its end offset on the
// follower. logEnd is the follower's log end offset.
func TruncationOffset(
	epoch model.Epoch, leaderEnd model.Offset, own model.Epoch, ownEnd, logEnd model.Offset,
) model.Offset {
	// The follower's log does not show where the epoch ends, so only the leader's offset counts.
	if own == model.NoEpoch {
		return min(leaderEnd, logEnd)
	}
	// The follower lacks the leader's epoch, so its records after ownEnd are from epochs that the leader does not have.
	// The logs may diverge even earlier, which the next fetch checks.
	if own < epoch {
		return min(ownEnd, logEnd)
	}
	return min(leaderEnd, ownEnd, logEnd)
}
