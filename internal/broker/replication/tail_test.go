package replication

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
)

func TestJudge(t *testing.T) {
	// The follower has the offsets 300 to 599 from epoch 5, after records of epoch 3.
	unknown := Tail{From: 300, End: 600, EpochBefore: 3, LastEpoch: 5, High: 300}
	committed := unknown
	committed.High = 301
	expired := committed
	expired.EpochBefore = model.NoEpoch
	incomplete := committed
	incomplete.CannotLead = true
	for name, c := range map[string]struct {
		tail   Tail
		leader LeaderLog
		want   Verdict
	}{
		"after an ordinary failover":        {unknown, LeaderLog{End: 300, LastEpoch: 3}, Uncommitted},
		"a restarted leader with a prefix":  {unknown, LeaderLog{End: 300, LastEpoch: 3, Unverified: true}, Yield},
		"the same end, but other records":   {unknown, LeaderLog{End: 300, LastEpoch: 4, Unverified: true}, Doubtful},
		"a restarted leader with new ones":  {unknown, LeaderLog{End: 310, LastEpoch: 6, Unverified: true}, Doubtful},
		"older records may be committed":    {unknown, LeaderLog{End: 310, LastEpoch: 3, Unverified: true}, Doubtful},
		"any leader with a prefix":          {committed, LeaderLog{End: 300, High: 300, LastEpoch: 3}, Yield},
		"a snapshot older than retention":   {expired, LeaderLog{End: 300, LastEpoch: 5}, Yield},
		"an empty log":                      {Tail{End: 9, High: 1}, LeaderLog{LastEpoch: model.NoEpoch}, Yield},
		"older records, never committed":    {committed, LeaderLog{End: 310, High: 300, LastEpoch: 3}, Yield},
		"older records, committed since":    {committed, LeaderLog{End: 310, High: 310, LastEpoch: 3}, Conflict},
		"writes with acks=1 count too":      {committed, LeaderLog{End: 310, High: 300, LastEpoch: 6}, Conflict},
		"a follower that has lost a record": {incomplete, LeaderLog{End: 300, LastEpoch: 3}, Conflict},
	} {
		if got := Judge(c.tail, c.leader); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
