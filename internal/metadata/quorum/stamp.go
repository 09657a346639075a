package quorum

import (
	"encoding/binary"
	"hash/crc32"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Raft trusts that no voter forgets what it has stored, so its messages do not reveal a voter that has. Each message
// therefore carries a stamp, with what the sender has committed and what it knows about the other voters' logs.
// conflict.go and rollback.go examine the stamp before Raft sees the message.

// stampTag is the protobuf key of the stamp: field 1000 of a Raft message, with bytes. A receiver that does not know
// the field ignores it.
const stampTag = 1000<<3 | 2

// A stamp describes the sender of a Raft message. A message without a stamp has the zero value.
//
//	| flags 1B | history | applied 16B | last 16B | previous 4B | held: count 2B, each Raft ID 8B and position 16B |
type stamp struct {
	present bool
	// refusal marks a message that only says that the sender's history conflicts with the receiver's.
	refusal bool
	leads   bool // set only in a refusal
	history History
	applied position // the last entry that the sender knows to be committed
	last    position // the end of the sender's log, or of the log that it has lost
	// previous is the checksum of the entry that precedes the entries of a MsgApp, or 0 if it is unknown.
	previous uint32
	held     []holding
}

// The flags of a stamp.
const (
	refusalFlag = 1 << iota
	leadsFlag
)

// A holding says that a member has had a committed entry on its disk. The term is 0 if it is unknown.
type holding struct {
	member uint64 // Raft ID
	position
}

// publishStamp updates the parts of this node's stamps that only the loop goroutine can read.
func (q *Quorum) publishStamp() {
	c := &q.core
	q.noteAcknowledged()
	s := &stamp{applied: c.applied, last: c.refilling.need, held: q.holdings()}
	for i, h := range s.held {
		s.held[i].term, _ = q.rlog.Term(h.index) // 0 for a trimmed entry
	}
	q.stamp.Store(s)
}

// stampFor returns this node's stamp for a message. Any goroutine may call it.
func (q *Quorum) stampFor(m *pb.Message) stamp {
	s := *q.stamp.Load()
	s.history = q.meta.History()
	s.last = later(s.last, q.rlog.end())
	switch t := m.GetType(); {
	case t == pb.MsgHeartbeat && m.GetCommit() > 0, t == pb.MsgHeartbeatResp, t == pb.MsgAppResp:
		// These messages are frequent, and follow a message with the leader's whole lineage. A heartbeat has no commit
		// index until the follower has acknowledged something.
		s.history.epochs = s.history.epochs.newest(1)
	case t == pb.MsgApp:
		if e := q.rlog.entry(m.GetIndex()); e != nil && e.GetTerm() == m.GetLogTerm() {
			s.previous = checksum(e)
		}
	}
	return s
}

// checksum returns the checksum of an entry's data, which is 0 for an entry without data.
func checksum(e *pb.Entry) uint32 { return crc32.Checksum(e.GetData(), castagnoli) }

// appendStamp adds a stamp to an encoded Raft message.
func appendStamp(message []byte, s stamp) []byte {
	b := []byte{0}
	if s.refusal {
		b[0] |= refusalFlag
	}
	if s.leads {
		b[0] |= leadsFlag
	}
	b = appendPosition(appendPosition(s.history.appendTo(b), s.applied), s.last)
	b = binary.BigEndian.AppendUint32(b, s.previous)
	return appendTagged(message, stampTag, appendHoldings(b, s.held))
}

// stampOf returns the stamp of a received message.
func stampOf(m *pb.Message) stamp {
	f := &fields{b: tagged(m.ProtoReflect().GetUnknown(), stampTag)}
	flags := f.take(1)[0]
	s := stamp{
		present:  true,
		refusal:  flags&refusalFlag != 0,
		leads:    flags&leadsFlag != 0,
		history:  f.history(),
		applied:  f.position(),
		last:     f.position(),
		previous: f.u32(),
		held:     f.holdings(),
	}
	if f.bad {
		return stamp{}
	}
	return s
}

func appendPosition(b []byte, p position) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, p.index), p.term)
}

func (f *fields) position() position { return position{f.u64(), f.u64()} }

func appendHoldings(b []byte, list []holding) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(len(list)))
	for _, h := range list {
		b = appendPosition(binary.BigEndian.AppendUint64(b, h.member), h.position)
	}
	return b
}

func (f *fields) holdings() (list []holding) {
	for n := f.u16(); n > 0 && !f.bad; n-- {
		list = append(list, holding{f.u64(), f.position()})
	}
	return list
}
