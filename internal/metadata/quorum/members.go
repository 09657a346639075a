package quorum

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file stores the quorum's membership in Raft entries, and applies such entries. Raft's own configuration change
// says only "add this Raft ID". A controller that joins with an empty disk would learn neither the addresses from it
// nor the initial voters, which no entry has added. Each change therefore carries the complete new membership in the
// context of its ConfChangeV2. An entry adds, promotes, demotes or removes a single member:
//
//	+------------+---------------------+-----------------------+----------------------------+
//	| version 1B | voters: count 4B,   | learners: count 4B,   | data for the metadata log: |
//	|            | each as in the      | each as in the        | a control batch with the   |
//	|            | state file          | state file            | voters, or nothing         |
//	+------------+---------------------+-----------------------+----------------------------+
//
// A learner replicates the log but does not vote. In Kafka's terms it is an observer: a controller that is waiting to
// be added, or a former voter. The metadata log lists only the voters.
const changeVersion = 1

// members is the membership of the quorum. The slices are replaced, never modified.
type members struct {
	voters   []Voter
	learners []Voter
	// changed is the Raft index of the entry that set this membership, or 0 for the initial membership.
	changed uint64
}

func (m *members) byRaft(id uint64) (Voter, bool) {
	for _, list := range [][]Voter{m.voters, m.learners} {
		for _, v := range list {
			if v.raftID() == id {
				return v, true
			}
		}
	}
	return Voter{}, false
}

// find returns the index of the member with a directory ID, or -1.
func find(list []Voter, dir model.UUID) int {
	return slices.IndexFunc(list, func(v Voter) bool { return v.DirectoryID == dir })
}

// conf returns the membership as a Raft ConfState.
func (m *members) conf() *pb.ConfState {
	c := &pb.ConfState{}
	for _, v := range m.voters {
		c.Voters = append(c.Voters, v.raftID())
	}
	for _, v := range m.learners {
		c.Learners = append(c.Learners, v.raftID())
	}
	return c
}

// without returns a copy of list without the member that has a directory ID.
func without(list []Voter, dir model.UUID) []Voter {
	return slices.DeleteFunc(slices.Clone(list), func(v Voter) bool { return v.DirectoryID == dir })
}

// promoted returns the membership with v as a voter, at v's current address.
func (m *members) promoted(v Voter) members {
	return members{voters: append(slices.Clone(m.voters), v), learners: without(m.learners, v.DirectoryID)}
}

// demoted returns the membership with the voter v turned into a learner.
func (m *members) demoted(v Voter) members {
	return members{voters: without(m.voters, v.DirectoryID), learners: append(without(m.learners, v.DirectoryID), v)}
}

// withLearner returns the membership with the non-member v added as a learner.
func (m *members) withLearner(v Voter) members {
	return members{voters: m.voters, learners: append(slices.Clone(m.learners), v)}
}

// withoutLearner returns the membership without the learner v.
func (m *members) withoutLearner(v Voter) members {
	return members{voters: m.voters, learners: without(m.learners, v.DirectoryID)}
}

// steps returns the changes that take Raft from a configuration to this membership. A node that has applied every
// earlier change needs a single step, and a new node needs several. Voters are added first, because Raft rejects a
// configuration without a voter.
func (m *members) steps(from *pb.ConfState) []*pb.ConfChangeSingle {
	to := m.conf()
	var out []*pb.ConfChangeSingle
	add := func(t pb.ConfChangeType, ids, have []uint64) {
		for _, id := range ids {
			if !slices.Contains(have, id) {
				out = append(out, &pb.ConfChangeSingle{Type: t.Enum(), NodeId: new(id)})
			}
		}
	}
	add(pb.ConfChangeAddNode, to.Voters, from.GetVoters())
	add(pb.ConfChangeAddLearnerNode, to.Learners, from.GetLearners())
	add(
		pb.ConfChangeRemoveNode,
		append(slices.Clone(from.GetVoters()), from.GetLearners()...),
		append(slices.Clone(to.Voters), to.Learners...),
	)
	return out
}

// change returns the entry that changes a configuration to this membership and appends data, which
// may be empty, to the metadata log.
func (m *members) change(from *pb.ConfState, data []byte) *pb.ConfChangeV2 {
	context := appendVoters([]byte{changeVersion}, m.voters)
	context = append(appendVoters(context, m.learners), data...)
	return &pb.ConfChangeV2{Changes: m.steps(from), Context: context}
}

// readEntry returns the data that a Raft entry appends to the metadata log, and the new membership
// if the entry changes it.
func readEntry(e *pb.Entry) (data []byte, m *members, err error) {
	switch e.GetType() {
	case pb.EntryNormal:
		return e.GetData(), nil, nil
	case pb.EntryConfChangeV2:
		var cc pb.ConfChangeV2
		if err := proto.Unmarshal(e.GetData(), &cc); err != nil {
			return nil, nil, fmt.Errorf("raft entry %d: %w: %w", e.GetIndex(), ErrCorrupt, err)
		}
		f := &fields{b: cc.GetContext()}
		if v := f.take(1)[0]; v != changeVersion {
			return nil, nil, fmt.Errorf(
				"raft entry %d: %w: membership change has version %d, which this release does not support",
				e.GetIndex(), ErrCorrupt, v)
		}
		m := &members{voters: f.voters(), learners: f.voters(), changed: e.GetIndex()}
		if f.bad || len(m.voters) == 0 {
			return nil, nil, fmt.Errorf("raft entry %d: %w: malformed membership change of %d bytes",
				e.GetIndex(), ErrCorrupt, len(cc.GetContext()))
		}
		return bytes.Clone(f.b), m, nil
	}
	return nil, nil, fmt.Errorf("raft entry %d: %w: entry has type %s, which this release does not support",
		e.GetIndex(), ErrCorrupt, e.GetType())
}

// persistMembers makes a membership change and its commit index durable before the change takes
// effect (invariant Q1). The loop waits for it, because the next entry and all of Raft's messages
// depend on the new membership.
func (q *Quorum) persistMembers(ctx context.Context, m *members) error {
	done := make(chan struct{})
	q.writer.submit(job{members: m, done: done})
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// applyMembers puts a membership change into effect.
func (q *Quorum) applyMembers(m *members) {
	c := &q.core
	// Several steps in one ConfChangeV2 would make Raft enter a joint configuration.
	for _, s := range m.steps(c.conf) {
		c.conf = c.node.ApplyConfChange(&pb.ConfChangeV2{Changes: []*pb.ConfChangeSingle{s}})
	}
	q.setMembers(*m)
	q.cfg.Log.Info("metadata quorum membership changed",
		"voters", keys(m.voters), "learners", keys(m.learners), "entry", m.changed)
	q.updateRole() // this node may have been demoted
	q.publishStatus()
}

// setMembers sets the membership in core and publishes it to the other goroutines.
func (q *Quorum) setMembers(m members) {
	c := &q.core
	c.members = m
	if v, ok := m.byRaft(q.self.raftID()); ok { // update only the address: other goroutines read the IDs concurrently
		q.self.Listener = v.Listener
		q.self.Host = v.Host
		q.self.Port = v.Port
	}
	// Messages may also go to voters that this node knows only from join responses (findLeader).
	addresses := members{voters: m.voters, learners: slices.Concat(m.learners, c.discovered)}
	q.addresses.Store(&addresses)
	q.rlog.setMembers(&m)
}

// keys formats voters as Kafka's tools do.
func keys(list []Voter) []string {
	out := make([]string, len(list))
	for i, v := range list {
		out[i] = fmt.Sprintf("%d-%s", v.ID, v.DirectoryID)
	}
	return out
}
