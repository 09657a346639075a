package quorum

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"ottla.dev/ottla/internal/sys/vfs"
)

// simTransport is the Transport of one incarnation of a node.
type simTransport struct {
	s           *sim
	n           *simNode
	incarnation int
	fs          *vfs.Mem
	up          bool // the node is running; frames sent afterwards come from a crashed disk; guarded by sim.mu
}

func (tr *simTransport) Send(to Voter, frame []byte, urgent bool) {
	tr.checkDurable(frame)
	s := tr.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if tr.n.incarnation != tr.incarnation || s.cut[[2]int{tr.n.id, int(to.ID)}] || s.rand.IntN(1000) < s.loss {
		return
	}
	delay := time.Duration(s.rand.IntN(10)) * time.Millisecond
	for _, id := range []int{tr.n.id, int(to.ID)} {
		delay = max(delay, time.Until(s.held[id]))
	}
	target := s.nodes[to.ID-1]
	if tr.n.run == nil && tr.n.fs == tr.fs && tr.up {
		return // the disk has crashed, but the process has not stopped yet
	}
	time.AfterFunc(delay, func() {
		if q := s.alive(target); q != nil {
			if err := q.Receive(frame); err != nil && to.DirectoryID == q.self.DirectoryID && !q.blank.Load() {
				s.t.Errorf("frame from %d to %d: %v", tr.n.id, to.ID, err)
			}
		}
	})
}

// checkDurable checks that the state that a message depends on would survive a power failure on the
// sender (invariant Q1).
func (tr *simTransport) checkDurable(frame []byte) {
	m := &pb.Message{}
	if err := proto.Unmarshal(frame[frameHead:], m); err != nil {
		tr.s.t.Error(err)
		return
	}
	switch m.GetType() {
	case pb.MsgVote, pb.MsgVoteResp, pb.MsgAppResp:
	default:
		return
	}
	if m.GetType() == pb.MsgAppResp && tr.s.roll(100) > 0 {
		return // each check costs a copy of the disk
	}
	_, st, _, err := openState(tr.fs.CrashClone(nil), "/data/"+metadataDirName)
	if err != nil {
		tr.s.t.Errorf("node %d: %v", tr.n.id, err)
		return
	}
	if st.term < m.GetTerm() {
		tr.s.t.Errorf("node %d sends %s of term %d, durable is term %d", tr.n.id, m.GetType(), m.GetTerm(), st.term)
	}
	if m.GetType() == pb.MsgVoteResp && !m.GetReject() && st.term == m.GetTerm() && st.vote != m.GetTo() {
		tr.s.t.Errorf("node %d votes for %x, durable is a vote for %x", tr.n.id, m.GetTo(), st.vote)
	}
}

func (tr *simTransport) Snapshot(_ context.Context, from Voter, id SnapshotID) (io.ReadCloser, error) {
	tr.s.mu.Lock()
	cut := tr.s.cut[[2]int{tr.n.id, int(from.ID)}] || tr.s.cut[[2]int{int(from.ID), tr.n.id}]
	tr.s.mu.Unlock()
	q := tr.s.alive(tr.s.nodes[from.ID-1])
	if cut || q == nil {
		return nil, errors.New("not reachable")
	}
	snap, err := q.Metadata().OpenSnapshot(id)
	if err != nil {
		return nil, err
	}
	tr.s.snapshots.Add(1)
	return struct {
		io.Reader
		io.Closer
	}{io.NewSectionReader(snap, 0, snap.Size), snap}, nil
}

// join implements Joiner.
func (tr *simTransport) join(ctx context.Context, addr string, j joinRequest) (joinResponse, error) {
	var id int
	if _, err := fmt.Sscanf(addr, "c%d:9093", &id); err != nil {
		return joinResponse{}, err
	}
	s := tr.s
	if id > len(s.nodes) {
		return joinResponse{}, errors.New("nobody is there")
	}
	s.mu.Lock()
	cut := s.cut[[2]int{tr.n.id, id}] || s.cut[[2]int{id, tr.n.id}] || s.rand.IntN(1000) < s.loss
	cut = cut || tr.n.run == nil || tr.n.incarnation != tr.incarnation // the disk has crashed, but the process has not stopped yet
	lost := s.rand.IntN(1000) < s.loss
	s.mu.Unlock()
	q := s.alive(s.nodes[id-1])
	if cut || q == nil {
		return joinResponse{}, errors.New("not reachable")
	}
	got, err := q.handleJoin(j.encode(nil))
	if err == nil {
		got, err = parseJoinResponse(got.encode(nil))
	}
	if lost || s.alive(s.nodes[id-1]) != q || ctx.Err() != nil {
		return joinResponse{}, errors.New("the answer is lost")
	}
	return got, err
}
