package quorum

import (
	"context"
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// Voters A and B have stored entry 10, which commits it, while C is still at entry 9. Then B's Raft log is corrupted.
// If B simply restarted with an empty log, it would vote for C, and C would overwrite the committed entry. This file
// restricts B until it has fetched the log again. repair.go, rollback.go and rejoin.go decide that such a refill is
// needed, and the numbered invariants are in quorum.go.

// A refill is the state of a member that has lost Raft entries that it may have acknowledged, and
// is fetching them again from a leader (invariant Q9). The member starts with an empty or outdated
// log. Until it has applied an entry from a leader that was elected after the loss:
//
//   - It never stands for election.
//   - It votes only for a candidate whose log is at least as up to date as the log that it lost, so
//     it votes as it would have without the loss.
//   - It uses a term that it has never used before. A leader never lowers a follower's acknowledged
//     index, so the old leader would not resend the entries; the higher term makes that leader step
//     down.
//
// A member that has also lost its term and vote first polls all other voters for their terms, and
// ignores every other message. A candidate's term is durable before it requests votes (invariant
// Q1), so the member cannot have voted in a term above theirs. If the member's disk went back, or the operator has
// discarded its log, it also responds to such polls: it has no files with more entries, so several
// such members need not wait for an operator. The most up-to-date log among all voters then stands for
// the lost log.
type refill struct {
	since      uint64   // the first term after the loss; 0 if nothing is lost
	need       position // the last entry that was durable here; zero if only the poll can tell
	votesLost  bool     // the term and vote were lost, and the other voters' terms are not all known yet
	quarantine string   // name of the directory with the old files
}

func (r *refill) active() bool { return r.since > 0 }

// refilling is the state that the Raft loop goroutine keeps while this node refetches lost entries.
type refilling struct {
	refill
	terms  map[uint64]uint64 // the current term that each voter has reported, by Raft ID
	newest position          // the most up-to-date log that a voter has reported
	silent int               // ticks since a leader's last message
	ticks  int
}

func newRefilling(r refill) refilling { return refilling{refill: r, terms: map[uint64]uint64{}} }

// pollTerm is the term of a poll. A voter responds to a pre-vote of a past term with its own term.
const pollTerm = 1

// unknownLog stands for the log of a voter that has responded to a poll without a stamp.
var unknownLog = position{term: math.MaxUint64}

// admit reports whether a peer's message may be passed to Raft.
func (q *Quorum) admit(m *pb.Message, s stamp) (bool, error) {
	r := &q.core.refilling
	switch t := m.GetType(); {
	case !r.active():
	case r.votesLost && t == pb.MsgPreVoteResp:
		r.terms[m.GetFrom()] = max(r.terms[m.GetFrom()], m.GetTerm())
		r.newest = later(r.newest, s.last)
		if !s.present {
			r.newest = unknownLog
		}
		return false, q.endPoll()
	case r.votesLost && t == pb.MsgPreVote && m.GetTerm() == pollTerm:
		return r.need == position{}, nil
	case r.votesLost, t == pb.MsgTimeoutNow:
		// A node that may have voted in this term takes part in nothing. MsgTimeoutNow, a leadership transfer, would
		// make the node campaign.
		return false, nil
	case t == pb.MsgVote, t == pb.MsgPreVote && m.GetTerm() > q.core.term:
		// Raft would compare the candidate's log with the emptied log, so compare it with the lost log here. A pre-vote
		// of a past term is not filtered: it can be the poll of another refilling voter.
		return position{m.GetIndex(), m.GetLogTerm()}.compare(r.need) >= 0, nil
	case t == pb.MsgApp, t == pb.MsgHeartbeat:
		r.silent = 0
	}
	return true, nil
}

// unpolled returns the voters whose term is not known yet.
func (q *Quorum) unpolled() []Voter {
	c := &q.core
	voters := c.voters
	// The voters that other controllers have reported are more recent than the voters in this node's log.
	if len(c.discovered) > 0 {
		voters = c.discovered
	}
	return slices.DeleteFunc(slices.Clone(voters), func(v Voter) bool {
		_, polled := c.refilling.terms[v.raftID()]
		return polled || v.DirectoryID == q.self.DirectoryID
	})
}

// endPoll advances this node's term above the terms of all other voters, once each has reported its
// term.
func (q *Quorum) endPoll() error {
	c := &q.core
	r := &c.refilling
	if len(q.unpolled()) > 0 {
		return nil
	}
	term := c.term
	for _, t := range r.terms {
		term = max(term, t)
	}
	term++
	r.votesLost = false
	r.since = term
	if r.need == (position{}) && r.newest != unknownLog {
		r.need = later(r.newest, q.rlog.end())
	} else {
		// The end of the lost log is unknown. Only a candidate with an entry of the new term, or of a later term, is
		// certain to have every committed entry.
		r.need = position{term: term}
	}
	return q.enterRefillTerm()
}

// enterRefillTerm persists the refill, and makes this node a follower in the refill's first term.
func (q *Quorum) enterRefillTerm() error {
	r := &q.core.refilling
	q.writer.submit(job{refill: new(r.refill)})
	// Raft has no call that sets the term, but it adopts a higher term from any message.
	err := q.step(&pb.Message{Type: pb.MsgForgetLeader.Enum(), To: new(q.self.raftID()), Term: new(r.since)})
	q.updateRole()
	return err
}

// refillWarnTicks is the number of ticks between two warnings that this node has not finished
// refetching its lost entries.
const refillWarnTicks = 10 * electionTicks

// tickRefill runs instead of Raft's tick while this node refetches lost entries, because a Raft
// tick could start an election.
func (q *Quorum) tickRefill() {
	c := &q.core
	r := &c.refilling
	if r.silent++; r.silent >= electionTicks && c.lead != raft.None {
		_ = c.node.ForgetLeader() // otherwise the leader's lease would block every vote; cannot fail on a follower
	}
	var missing []Voter
	if r.votesLost {
		missing = q.unpolled()
	}
	for _, v := range missing {
		q.send(&pb.Message{
			Type: pb.MsgPreVote.Enum(),
			From: new(q.self.raftID()),
			To:   new(v.raftID()),
			Term: new(uint64(pollTerm)),
		})
	}
	if r.ticks++; r.ticks%refillWarnTicks == 0 && c.lead == raft.None {
		q.cfg.Log.Error(
			"this controller's metadata log is incomplete, and no leader is available to refill it. Start the other controllers. "+
				"If all are running and this error continues, or if their data is permanently lost, "+
				"run `ottla storage recover` on the controller with the most metadata",
			"voters", keys(c.voters), "not_responding", keys(missing))
	}
}

// endRefill returns a member that was refetching lost entries to normal operation once it has
// caught up.
func (q *Quorum) endRefill(ctx context.Context) error {
	c := &q.core
	r := &c.refilling
	// A leader elected after the loss has every committed entry, and they all precede the entries of its own term.
	if !r.active() || r.votesLost || c.applied.term < r.since {
		return nil
	}
	// No entry lists the initial voters. If the leader's log has never changed them, this node may still have the voters
	// of a history that it has given up.
	if logged := c.logged.voters; c.changed == 0 && len(logged) > 0 && !slices.Equal(keys(logged), keys(c.voters)) {
		initial := &members{voters: logged}
		if err := q.persistMembers(ctx, initial); err != nil {
			return err
		}
		q.applyMembers(initial)
	}
	*r = refilling{}
	q.writer.submit(job{refill: &refill{}})
	q.cfg.Log.Info("finished refilling the metadata log from the leader", "offset", int64(c.end), "epoch", c.term)
	q.publishStatus()
	return nil
}
