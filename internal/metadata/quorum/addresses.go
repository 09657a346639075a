package quorum

import (
	"context"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// Controller 3 moves to another machine, and controller.quorum.voters on controller 1 keeps the old address. When
// controller 1 restarts, it takes the addresses from its file: the operator may have moved all controllers at once, or
// copied their disks for a test, and such a copy must not contact the original. So controller 1 sends its messages for
// controller 3 to the old address. This file corrects the address with join requests (join.go), which carry the
// sender's own address, and whose responses list the leader's addresses of all voters:
//
//   - A follower asks each new leader for the addresses (confirmAddresses).
//   - A controller without a leader takes the address from another voter's request (learnAddress).
//   - A leader logs the address from the request of a voter that it cannot reach (movedVoters).
//
// At kraft.version 0 the addresses are only in the files, and none of the three applies.

// A leadership is a leader, at the address at which this node knows it, and its epoch.
type leadership struct {
	leader Voter
	epoch  model.Epoch
}

// followed returns the leadership that this node follows, or the zero value.
func (q *Quorum) followed() leadership {
	s := q.Status()
	i := slices.IndexFunc(s.Voters, func(v Voter) bool { return v.ID == s.Leader })
	if i < 0 || s.Leader == q.cfg.NodeID || s.KRaft == 0 {
		return leadership{}
	}
	return leadership{s.Voters[i], s.Epoch}
}

// confirmAddresses takes the voters' addresses from the leader, and reports whether the leader has responded. A leader
// is in contact with this node, so this node is no copy, and may also try the addresses that it had stored.
func (q *Quorum) confirmAddresses(ctx context.Context, p Joiner, leader Voter) bool {
	request := joinRequest{kind: joinAsLearner, cluster: q.cluster, member: q.cfg.Self}
	var tried []string
	for _, v := range slices.Concat([]Voter{leader}, q.storedVoters, q.Status().Voters) {
		if v.DirectoryID == q.cfg.DirectoryID || slices.Contains(tried, v.Address()) {
			continue
		}
		tried = append(tried, v.Address())
		got, err := p.join(ctx, v.Address(), request)
		if err == nil && got.status == joinRedirect {
			got, err = p.join(ctx, got.leader[0].Address(), request)
		}
		if err == nil && got.status == joinAccepted {
			q.inbox.post(func() { q.useAddresses(got.voters) })
			return true
		}
	}
	return false
}

// learnAddress takes the address of the sender of a join request while there is no leader, because the election may
// need the sender's vote.
func (q *Quorum) learnAddress(j *joinRequest) {
	if j.cluster == q.cluster && j.kind == joinAsLearner && !q.hasLeader() {
		q.inbox.post(func() { q.useAddresses([]Voter{j.member}) })
	}
}

// useAddresses changes where this node sends its messages for the other voters.
func (q *Quorum) useAddresses(current []Voter) {
	m := q.core.members
	m.voters = withAddresses(m.voters, without(current, q.cfg.DirectoryID))
	if q.core.kraft > 0 && !slices.Equal(m.voters, q.core.voters) {
		q.setMembers(m)
		q.publishStatus()
	}
}

// movedVoters returns the voters with the address in a join request, or nil if the leader should keep the address that
// it has. The voter must be silent at that address: otherwise the sender runs on a copy of the voter's disk.
func (q *Quorum) movedVoters(j *joinRequest) []Voter {
	c := &q.core
	voters := withAddresses(c.voters, []Voter{j.member})
	isSilent := !q.alive(j.member) && q.cfg.Now().Sub(c.leading.since) >= deadAfter
	if c.kraft == 0 || j.kind != joinAsLearner || !isSilent || slices.Equal(voters, c.voters) {
		return nil
	}
	return voters
}

// withAddresses returns a copy of voters that has the addresses of the same directories in current.
func withAddresses(voters, current []Voter) []Voter {
	voters = slices.Clone(voters)
	for _, v := range current {
		if i := find(voters, v.DirectoryID); i >= 0 && voters[i].ID == v.ID && v.Host != "" {
			voters[i] = v
		}
	}
	return voters
}

// KnownVoters returns the voters at whose addresses a broker may find the quorum. After a restart the replica applies
// its log only when it has found the leader, so Voters alone would have only the snapshot's addresses.
func (r *Replica) KnownVoters() []Voter { return slices.Concat(r.Voters(), r.votersAtOpen) }

// scanLog returns the quorum configuration at the end of the log, and that end. It stops at an error, which the replica
// reports when it applies the same batch.
func (r *Replica) scanLog() (logged loggedQuorum, next model.Offset) {
	logged.epochs = r.logged.epochs
	log := r.meta.log
	for next = r.applied; next < log.EndOffset(); {
		from := next
		err := readLog(log, from, log.EndOffset(), 4<<20, func(b batch.Batch) error {
			next = b.NextOffset()
			if !b.Control() {
				return nil
			}
			return logged.learn(r.cfg.Codecs, b)
		})
		if err != nil || next == from {
			break
		}
	}
	return logged, next
}
