package admin

import "testing"

func TestRemovingAVoterMustLeaveARunningMajority(t *testing.T) {
	const now = 100_000
	for _, c := range []struct {
		third  int64 // the last fetch of node 3
		remove int32
		ok     bool
	}{{now - 500, 1, true}, {now - 500, 2, true}, {now - 60_000, 3, true}, {now - 60_000, 2, false}, {-1, 1, false}} {
		q := Quorum{Replicas: []QuorumReplica{
			{ID: 1, Role: RoleLeader, LastFetch: now},
			{ID: 2, Role: RoleFollower, LastFetch: now},
			{ID: 3, Role: RoleFollower, LastFetch: c.third},
			{ID: 4, Role: RoleObserver, LastFetch: now},
		}}
		if err := q.CheckRemoval(c.remove); (err == nil) != c.ok {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
