package quorum

import (
	"math"

	pb "go.etcd.io/raft/v3/raftpb"

	"ottla.dev/ottla/internal/kafka/model"
)

// The loop goroutine (loop.go) both writes the metadata log and publishes the Status. Say the leader's disk hangs and
// blocks its loop. The other voters elect a new leader, but this node's Status would go on naming this node. Brokers
// would keep sending their heartbeats here until the new leader fenced them. Receive, which runs on the network's
// goroutines, therefore records a newer leader without involving the loop, and Quorum.Status corrects its result
// accordingly.

// successor is a leader from which this node has received a Raft heartbeat.
type successor struct {
	id    model.NodeID
	epoch model.Epoch
}

// noteSuccessor records the sender of a message if it leads in a later epoch than any known.
func (q *Quorum) noteSuccessor(m *pb.Message) {
	// A heartbeat proves that its sender has won the term. The term comes from the network, and epochOf would panic if
	// it were too large.
	if m.GetType() != pb.MsgHeartbeat || m.GetTerm() > math.MaxInt32 {
		return
	}
	epoch := epochOf(m.GetTerm())
	if known := q.successor.Load(); known != nil && known.epoch >= epoch {
		return
	}
	if id := q.nodeOf(m.GetFrom()); id != model.NoNode && !q.meta.History().conflicts(stampOf(m).history) {
		q.successor.Store(&successor{id, epoch})
	}
}

// applySuccessor corrects a status that predates the newest known leader.
func (q *Quorum) applySuccessor(s *Status) {
	if next := q.successor.Load(); next != nil && next.epoch > s.Epoch {
		s.Leader = next.id
		s.Epoch = next.epoch
		s.Active = false
		s.Progress = nil
	}
}
