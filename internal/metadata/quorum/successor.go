package quorum

import (
	"math"

	pb "go.etcd.io/raft/v3/raftpb"

	"ottla.dev/ottla/internal/kafka/model"
)

// The loop goroutine writes the metadata log, so a disk that hangs can block it. The other voters
// then elect a new leader, but the published Status would go on naming the old one. If that is this
// node, brokers would keep sending it their heartbeats until the new leader fenced them. Receive
// therefore notes a newer leader without involving the loop.

// successor is a leader from which this node has received a Raft heartbeat.
type successor struct {
	id    model.NodeID
	epoch model.Epoch
}

// noteSuccessor records the sender of a message if it leads in a later epoch than any known.
func (q *Quorum) noteSuccessor(m *pb.Message) {
	if m.GetType() != pb.MsgHeartbeat || m.GetTerm() > math.MaxInt32 {
		return
	}
	epoch := epochOf(m.GetTerm())
	if known := q.successor.Load(); known != nil && known.epoch >= epoch {
		return
	}
	if id := q.nodeOf(m.GetFrom()); id != model.NoNode {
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
