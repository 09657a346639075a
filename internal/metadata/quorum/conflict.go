package quorum

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/finding"
)

// Once the metadata has two histories (history.go), Raft would erase one of them with a snapshot, mix their entries, or
// panic. Members of different histories therefore drop each other's messages, so neither side can vote for the other or
// depose its leader (invariant Q10). A member that meets a leader of the other history stops, and that leader reports
// the conflict. The operator then chooses a history (rejoin.go).

// refusals is the state of the loop goroutine about leaders of another history.
type refusals struct {
	// leader and term identify the last such leader. Its heartbeats alone may not show the conflict.
	leader, term uint64
	count        int // messages from such leaders
}

// maxRefusals is how many messages of another history's leader a member refuses before it stops. The refusals need this
// time to reach the leader.
const maxRefusals = electionTicks / 2

// screen examines a peer's message and its stamp, and reports whether Raft may see the message.
func (q *Quorum) screen(m *pb.Message) (bool, error) {
	s := stampOf(m)
	from := m.GetFrom()
	if s.refusal || q.meta.History().conflicts(s.history) || q.contradicts(m, s) {
		return false, q.refuse(m, s)
	}
	if s.present {
		q.noteAgreement(q.nodeOf(from), s.history)
		q.noteStamp(from, s)
	}
	if index, found := q.forgotten(m, s); found {
		return false, q.beginRefill(from, index)
	}
	if ok, err := q.admit(m, s); !ok || err != nil {
		return false, err
	}
	return q.mayElect(m), nil
}

// isFromLeader reports whether a message has a type that only a leader sends.
func isFromLeader(m *pb.Message) bool {
	return m.GetType() == pb.MsgApp || m.GetType() == pb.MsgHeartbeat || m.GetType() == pb.MsgSnap
}

// contradicts reports whether a leader's entries show that it belongs to another history. Unlike a comparison of the
// histories, that also works before either side knows that the different entries are committed.
func (q *Quorum) contradicts(m *pb.Message, s stamp) bool {
	c := &q.core
	if r := c.refusals; isFromLeader(m) && r.leader == m.GetFrom() && r.term == m.GetTerm() {
		return true
	}
	if m.GetType() != pb.MsgApp || m.GetTerm() < c.node.BasicStatus().GetTerm() {
		return false
	}
	return q.differsAt(position{m.GetIndex(), m.GetLogTerm()}, s.previous) ||
		slices.ContainsFunc(m.GetEntries(), func(e *pb.Entry) bool {
			return q.differsAt(position{e.GetIndex(), e.GetTerm()}, checksum(e))
		})
}

// differsAt reports whether a leader's entry and this node's entry with the same index cannot be of one history. sum is
// the checksum of the leader's entry, or 0.
func (q *Quorum) differsAt(p position, sum uint32) bool {
	own := q.rlog.entry(p.index)
	switch {
	case own == nil:
		return false
	case own.GetTerm() != p.term:
		return p.index <= q.core.applied.index // a leader may replace only uncommitted entries
	}
	return sum != 0 && sum != checksum(own) // the term has had two leaders
}

// refuse handles a message from a member of another history. It returns an error if this node must stop.
func (q *Quorum) refuse(m *pb.Message, s stamp) error {
	c := &q.core
	from := m.GetFrom()
	delete(c.evidence.committed, from)
	q.noteConflict(q.nodeOf(from), s.history)
	if !s.refusal {
		q.sendRefusal(from)
	}
	// Only the side without a leader stops. A leader without a majority steps down by itself.
	if !isFromLeader(m) && !s.leads || c.lead != raft.None && c.lead != from {
		return nil
	}
	if isFromLeader(m) {
		c.refusals.leader = from
		c.refusals.term = m.GetTerm()
	}
	if c.refusals.count++; c.refusals.count < maxRefusals {
		return nil
	}
	q.cfg.Events.Record(metadataEvent(destructive.TruncationRefused, ErrTwoHistories.Error()))
	return &conflictError{q.meta.History(), s.history, fmt.Sprint("the active controller, node ", q.nodeOf(from))}
}

// sendRefusal tells a member about the conflict, in a message that Raft would ignore because of its old term.
func (q *Quorum) sendRefusal(to uint64) {
	m := &pb.Message{
		Type:   pb.MsgPreVoteResp.Enum(),
		From:   new(q.self.raftID()),
		To:     new(to),
		Term:   new(uint64(pollTerm)),
		Reject: new(true),
	}
	s := q.stampFor(m)
	s.refusal = true
	s.leads = q.core.leading != nil
	q.sendStamped(m, s)
}

// conflictReports lists the nodes that were last seen with another history. It is safe for concurrent use.
type conflictReports struct {
	mu    sync.Mutex
	nodes map[model.NodeID]conflictReport
}

type conflictReport struct {
	other History
	seen  time.Time
}

// reportConflictFor is how long a conflict is reported after the node's last message. The node may never return.
const reportConflictFor = 24 * time.Hour

// CompareObserver compares the history of a node that fetches the metadata log with this leader's.
func (q *Quorum) CompareObserver(id model.NodeID, other History) {
	if q.meta.History().conflicts(other) {
		q.noteConflict(id, other)
	} else {
		q.noteAgreement(id, other)
	}
}

// noteAgreement records that a node has this node's history.
func (q *Quorum) noteAgreement(id model.NodeID, other History) {
	q.raiseProducerFloor(other.producerFloor)
	r := &q.conflicts
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.nodes, id)
}

// noteConflict records that a node has another history, and logs that once.
func (q *Quorum) noteConflict(id model.NodeID, other History) {
	if id == model.NoNode {
		return
	}
	r := &q.conflicts
	r.mu.Lock()
	_, known := r.nodes[id]
	r.nodes[id] = conflictReport{other, q.cfg.Now()}
	r.mu.Unlock()
	if !known {
		q.cfg.Log.Error("ignoring a node whose metadata conflicts with this controller's",
			"error", &conflictError{q.meta.History(), other, fmt.Sprint("node ", id)})
	}
}

// Conditions returns a condition for each node that has another history of the metadata. A follower returns none,
// because only the leader learns when a conflict ends.
func (q *Quorum) Conditions() (found []finding.Finding) {
	if leader := q.Status().Leader; leader != q.cfg.NodeID && leader != model.NoNode {
		return nil
	}
	own := q.meta.History()
	r := &q.conflicts
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(r.nodes)) {
		if report := r.nodes[id]; q.cfg.Now().Sub(report.seen) < reportConflictFor {
			found = append(found, condition.New(condition.MetadataConflict, fmt.Sprintf(
				"%v: node %d takes no part, because its metadata, up to %v, conflicts with this controller's, up to %v",
				ErrTwoHistories, id, report.other, own)))
		}
	}
	return found
}

// metadataEvent returns a destructive event that concerns the metadata log.
func metadataEvent(kind destructive.Kind, why string) destructive.Event {
	return destructive.Event{Cause: kind.Because(why), Topic: model.MetadataTopic}
}
