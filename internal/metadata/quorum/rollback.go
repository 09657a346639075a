package quorum

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"ottla.dev/ottla/internal/kafka/destructive"
)

// Voter B returns from an older snapshot of its disk. Its files are consistent, so it cannot know by itself that it has
// forgotten entries and votes, and it would help to elect a leader that lacks committed entries. Other voters may know
// better, and this file uses two kinds of evidence from their stamps (stamp.go):
//
//   - Every member remembers, also in its state file, up to which committed entry each other member has had the log. A
//     member that learns that it lacks such an entry puts itself under invariant Q9 (refill.go).
//   - A voter that has heard of a committed entry neither elects nor becomes a leader without that entry.
//
// Neither rule affects a quorum in which no disk has lost anything. If no running voter has evidence, a second history
// begins, and conflict.go takes over.

// evidence is what the loop goroutine knows about the other members' logs. The keys are Raft IDs.
type evidence struct {
	// held has the newest entry that each member is known to have stored. It never exceeds the entries that are applied
	// here, so it cannot carry an entry of one history to the nodes of another.
	held    map[uint64]uint64
	unsaved bool // held has changed since it was given to the writer
	// committed has the last committed entry that each member has reported to this process.
	committed map[uint64]position
}

func newEvidence(stored []holding) evidence {
	e := evidence{held: map[uint64]uint64{}, committed: map[uint64]position{}}
	for _, h := range stored {
		e.held[h.member] = h.index
	}
	return e
}

// noteHeld records that a member has had the log up to an entry.
func (q *Quorum) noteHeld(member, index uint64) {
	c := &q.core
	if index = min(index, c.applied.index); index > c.evidence.held[member] && member != q.self.raftID() {
		c.evidence.held[member] = index
		c.evidence.unsaved = true
	}
}

// noteAcknowledged records what the members have acknowledged, if this node leads.
func (q *Quorum) noteAcknowledged() {
	if q.core.leading != nil {
		q.core.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) { q.noteHeld(id, pr.Match) })
	}
}

// noteStamp takes the evidence from the stamp of a member whose history agrees with this node's.
func (q *Quorum) noteStamp(from uint64, s stamp) {
	q.core.evidence.committed[from] = s.applied
	q.noteHeld(from, s.applied.index)
	for _, h := range s.held {
		q.noteHeld(h.member, h.index)
	}
}

// holdings returns what the current members are known to have stored, without the terms.
func (q *Quorum) holdings() (list []holding) {
	c := &q.core
	for _, v := range slices.Concat(c.voters, c.learners) {
		if index := c.evidence.held[v.raftID()]; index > 0 {
			list = append(list, holding{v.raftID(), position{index: index}})
		}
	}
	return list
}

// saveEvidence has the state file updated. It runs once per tick, so that it does not add a write to each commit.
func (q *Quorum) saveEvidence() {
	if e := &q.core.evidence; e.unsaved {
		e.unsaved = false
		q.writer.submit(job{held: new(q.holdings())})
	}
}

// forgotten returns an entry that this node has acknowledged and lacks, if a message proves that there is one.
func (q *Quorum) forgotten(m *pb.Message, s stamp) (index uint64, found bool) {
	c := &q.core
	last := q.rlog.end().index
	// A leader sends a follower no commit index above what the follower has acknowledged. Raft would panic on it.
	if m.GetType() == pb.MsgHeartbeat && m.GetCommit() > last && m.GetTerm() >= c.node.BasicStatus().GetTerm() {
		return m.GetCommit(), !c.refilling.votesLost
	}
	i := slices.IndexFunc(s.held, func(h holding) bool { return h.member == q.self.raftID() })
	// A refill is restricted already, and a sole voter has no other voter to wait for.
	if i < 0 || c.refilling.active() || len(c.voters) == 1 && c.isVoter(q.self) {
		return 0, false
	}
	h := s.held[i]
	term, err := q.rlog.Term(h.index)
	return h.index, h.index > last || err == nil && h.term != 0 && term != h.term
}

// beginRefill puts this node under invariant Q9 because it has forgotten an entry, and thus perhaps a vote. The log
// stays, since it was valid at an earlier moment.
func (q *Quorum) beginRefill(from, forgotten uint64) error {
	c := &q.core
	q.cfg.Log.Error("this controller's metadata was rolled back to an earlier state; it refills from the other "+
		"controllers once all of them have responded, and until then does not stand for election",
		"last_entry", q.rlog.end().index, "acknowledged_entry", forgotten, "reported_by", q.nodeOf(from))
	why := fmt.Sprintf("controller %d lacks metadata that it had acknowledged", q.self.ID)
	q.cfg.Events.Record(metadataEvent(destructive.OlderDisk, why))
	next := c.refilling.refill
	next.votesLost = true
	next.since = max(c.node.BasicStatus().GetTerm(), pollTerm) + 1
	c.refilling = newRefilling(next)
	return q.enterRefillTerm()
}

// mayElect reports whether a message may go to Raft, as far as elections are concerned. It holds back the votes for a
// candidate whose log is older than an entry that some member has committed. Raft grants such votes, and relies on a
// majority to refuse them.
func (q *Quorum) mayElect(m *pb.Message) bool {
	own := q.rlog.end()
	switch t := m.GetType(); {
	case t == pb.MsgVoteResp && !m.GetReject():
		return !q.isOutdated(own)
	case t == pb.MsgVote, t == pb.MsgPreVote && m.GetTerm() > q.core.term:
		// Raft itself rejects a candidate that is behind this node, and the rejection takes a stamp to the candidate.
		candidate := position{m.GetIndex(), m.GetLogTerm()}
		return candidate.compare(own) < 0 || !q.isOutdated(candidate)
	}
	return true
}

// isOutdated reports whether a log that ends at last is older than an entry that a voter has committed.
func (q *Quorum) isOutdated(last position) bool {
	c := &q.core
	return slices.ContainsFunc(c.voters, func(v Voter) bool {
		return last.compare(c.evidence.committed[v.raftID()]) < 0
	})
}
