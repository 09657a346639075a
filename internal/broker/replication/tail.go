package replication

import "ottla.dev/ottla/internal/kafka/model"

// A follower's tail is the end of its log that the leader lacks. Kafka's follower always truncates it, because an
// elected leader has all committed records. That is not so if the leader's disk has gone back to an earlier moment, as
// after the restore of a virtual machine: the log is intact and looks complete, but ends at 300 instead of 600. This
// file decides which of the two logs gives way.

// Tail describes the records that a follower would have to truncate.
type Tail struct {
	From model.Offset `json:"from"`
	End  model.Offset `json:"end"`
	// EpochBefore is the leader epoch of the record before From, or NoEpoch. LastEpoch is that of the last record.
	EpochBefore model.Epoch `json:"epoch_before"`
	LastEpoch   model.Epoch `json:"last_epoch"`
	// High is the highest high watermark that the follower knows. After a restart it is some seconds old.
	High model.Offset `json:"high"`
	// CannotLead rules out that the follower replaces the leader, as when it has lost records itself.
	CannotLead bool `json:"cannot_lead,omitempty"`
}

// Committed reports whether the tail is known to have committed records.
func (t Tail) Committed() bool { return t.From < t.High }

// LeaderLog describes the log of the leader.
type LeaderLog struct {
	End, High model.Offset
	LastEpoch model.Epoch // of the last record, or NoEpoch without records
	// Unverified means that the replica has not been in sync with another leader since its node started.
	Unverified bool
}

// A Verdict is the leader's response to a Tail. The values are sent between brokers.
type Verdict string

// The verdicts.
const (
	// Uncommitted means that the leader's log is known to have all committed records.
	Uncommitted Verdict = "uncommitted"
	// Doubtful means that the follower truncates, although neither replica can rule out that the tail was committed.
	Doubtful Verdict = "doubtful"
	// Yield means that the follower keeps its tail, and replaces the leader.
	Yield Verdict = "yield"
	// Conflict means that both replicas keep their records until an operator chooses.
	Conflict Verdict = "conflict"
)

// Judge decides what becomes of a follower's tail.
func Judge(t Tail, l LeaderLog) Verdict {
	// If the follower has the leader's whole log, an exchange of roles costs no record, so a suspicion is enough.
	// Retention may have removed the last common record from either log.
	isPrefix := l.End == t.From && (l.LastEpoch == t.EpochBefore || l.LastEpoch == model.NoEpoch ||
		t.EpochBefore == model.NoEpoch && l.LastEpoch <= t.LastEpoch)
	// Otherwise the leader may have records that it had never committed when the snapshot was taken. They are older than
	// the follower's. A record of a later epoch is a write that the leader has taken since.
	isObsolete := l.LastEpoch < t.LastEpoch && l.High <= t.From
	switch {
	case !t.CannotLead && (isPrefix && l.Unverified || t.Committed() && (isPrefix || isObsolete)):
		return Yield
	case t.Committed():
		return Conflict
	case l.Unverified:
		return Doubtful
	}
	return Uncommitted
}
