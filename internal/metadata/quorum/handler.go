package quorum

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"sync"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file is the server side of the protocol between Ottla's controllers; peers.go is the client. Ottla's Raft
// messages do not fit Kafka's Vote and Fetch requests, so they travel inside a request with a private API key. They
// thereby use the controller listener, with its TLS and SASL, and need no port of their own. A frame is one Raft
// message with a header that names the cluster, the sender and the receiver (peer.go).

// Key is the API key of the requests that controllers exchange on the controller listener. It is
// far above Kafka's keys. The only version is 0.
//
// A request body is an operation code followed by its arguments:
//
//	+------+------------------------------------+      +------------------------------+
//	| 0 1B | hello                              |  ──▶ | the responder's hello        |
//	+------+------------------------------------+      +------------------------------+
//	| 1 1B | frames, each with its length 4B    |  ──▶ | empty                        |
//	+------+------------------------------------+      +------------------------------+
//	| 2 1B | end 8B | epoch 4B | at 8B | max 4B |  ──▶ | bytes of that snapshot file  |
//	+------+------------------------------------+      +------------------------------+
//	| 3 1B | joinRequest                        |  ──▶ | joinResponse (join.go)       |
//	+------+------------------------------------+      +------------------------------+
const (
	Key     = 20305
	version = 0

	// MaxRequest is the maximum size in bytes of a request with Key.
	MaxRequest = requestBytes + MaxFrame + 1<<10

	opHello    = 0
	opFrames   = 1
	opSnapshot = 2
	opJoin     = 3
)

// A hello is the message with which controllers discover each other before they have formed a
// quorum:
//
//	+------------+-----------+--------------+------------+----------+----------------+--------------+---------------+
//	| version 1B | node 4B   | directory 16 | cluster 16 | flags 1B | voters: count  | seen: count  | cluster ID as |
//	|            |           |              | 0 = none   | 1: state | 4B, each as in | 4B, 16B each | text, if it   |
//	|            |           |              |            |          | the state file |              | is not a UUID |
//	+------------+-----------+--------------+------------+----------+----------------+--------------+---------------+
type hello struct {
	node    model.NodeID
	dir     model.UUID
	cluster model.ClusterID // "" if the sender has no cluster yet
	// state is true if the sender has quorum state. voters then lists that quorum's voters.
	state  bool
	voters []Voter
	// seen lists the directory IDs of all controllers, ordered by node ID. It is empty until the
	// sender has found every controller without quorum state.
	seen []model.UUID
}

const helloVersion = 1

// clusterKey returns the 16 bytes that identify a cluster in frames: the cluster ID itself if it is
// a UUID, otherwise a digest of its text.
func clusterKey(id model.ClusterID) model.UUID {
	if u, err := model.ParseUUID(string(id)); id == "" || err == nil && u.String() == string(id) {
		return u
	}
	sum := sha256.Sum256([]byte(id))
	return model.UUID(sum[:16])
}

func (h *hello) encode(b []byte) []byte {
	be := binary.BigEndian
	b = append(b, helloVersion)
	b = be.AppendUint32(b, uint32(h.node))
	b = append(b, h.dir[:]...)
	cluster := clusterKey(h.cluster)
	b = append(b, cluster[:]...)
	flags := byte(0)
	if h.state {
		flags = 1
	}
	b = append(b, flags)
	b = appendVoters(b, h.voters)
	b = be.AppendUint32(b, uint32(len(h.seen)))
	for _, id := range h.seen {
		b = append(b, id[:]...)
	}
	// Append the text only if the receiver cannot restore it from the 16 bytes.
	if h.cluster != "" && (cluster == model.ZeroUUID || cluster.String() != string(h.cluster)) {
		b = append(b, h.cluster...)
	}
	return b
}

func parseHello(b []byte) (hello, error) {
	f := &fields{b: b}
	var h hello
	if v := f.take(1)[0]; v != helloVersion {
		return h, fmt.Errorf(
			"unsupported hello message version %d, expected %d: the controllers run incompatible releases",
			v, helloVersion)
	}
	h.node = model.NodeID(int32(f.u32()))
	h.dir = model.UUID(f.take(16))
	cluster := model.UUID(f.take(16))
	h.state = f.take(1)[0]&1 != 0
	h.voters = f.voters()
	n := f.u32()
	for i := uint32(0); i < n && !f.bad; i++ {
		h.seen = append(h.seen, model.UUID(f.take(16)))
	}
	if h.cluster = model.ClusterID(f.b); h.cluster == "" && cluster != model.ZeroUUID {
		h.cluster = model.ClusterID(cluster.String())
	}
	if f.bad || clusterKey(h.cluster) != cluster {
		return h, fmt.Errorf("malformed hello message of %d bytes", len(b))
	}
	return h, nil
}

// PeerHandler serves requests from other controllers. It responds to hellos even before a Quorum is attached, because
// Form needs them to create the quorum. It is safe for concurrent use.
type PeerHandler struct {
	mu     sync.Mutex
	me     hello
	quorum *Quorum // nil until Attach
}

// NewPeerHandler returns a controller's PeerHandler. cluster is "" if the controller has no cluster
// yet.
func NewPeerHandler(node model.NodeID, dir model.UUID, cluster model.ClusterID) *PeerHandler {
	return &PeerHandler{me: hello{node: node, dir: dir, cluster: cluster}}
}

// Attach starts delivering frames to q.
func (d *PeerHandler) Attach(q *Quorum) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.quorum = q
	d.me.cluster = q.cfg.ClusterID
}

// Refused notifies the quorum, if one is attached, that a voter's address refuses connections. See
// Quorum.Refused.
func (d *PeerHandler) Refused(v Voter) {
	d.mu.Lock()
	q := d.quorum
	d.mu.Unlock()
	if q != nil {
		q.Refused(v)
	}
}

// hello returns this controller's current hello message.
func (d *PeerHandler) hello() hello {
	d.mu.Lock()
	defer d.mu.Unlock()
	h := d.me
	if d.quorum != nil {
		h.voters = d.quorum.Status().Voters
		h.state = len(h.voters) > 0
	}
	return h
}

// saw sets the directory IDs that this controller reports as hello.seen.
func (d *PeerHandler) saw(dirs []model.UUID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.me.seen = dirs
}

// Serve handles the body of a request with Key and appends the response to b. An error closes the
// connection.
func (d *PeerHandler) Serve(body, b []byte) ([]byte, error) {
	if len(body) == 0 {
		return nil, fmt.Errorf("controller request without an operation")
	}
	op := body[0]
	rest := body[1:]
	if op == opHello {
		// The sender's hello is only validated. Each controller learns about the others from its own polls.
		if _, err := parseHello(rest); err != nil {
			return nil, err
		}
		h := d.hello()
		return h.encode(b), nil
	}
	d.mu.Lock()
	q := d.quorum
	d.mu.Unlock()
	if q == nil {
		return nil, fmt.Errorf("controller operation %d: this controller has no quorum yet", op)
	}
	switch op {
	case opFrames:
		// Receive only queues a frame, so the empty response acknowledges nothing to Raft. Raft's responses travel as
		// separate requests in the other direction.
		for f := (&fields{b: rest}); len(f.b) > 0; {
			frame := f.take(int(f.u32()))
			if f.bad {
				return nil, fmt.Errorf("malformed Raft frames in a controller request of %d bytes", len(rest))
			}
			if err := q.Receive(frame); err != nil {
				return nil, err
			}
		}
		return b, nil
	case opJoin:
		notice, err := q.handleJoin(rest)
		return notice.encode(b), err
	case opSnapshot:
		return q.readSnapshot(rest, b)
	}
	return nil, fmt.Errorf("unknown controller operation %d", op)
}

// maxChunk limits the snapshot bytes in a single response.
const maxChunk = 4 << 20

// readSnapshot appends the requested chunk of a snapshot file to b. An empty chunk marks the end of the file.
func (q *Quorum) readSnapshot(body, b []byte) ([]byte, error) {
	f := &fields{b: body}
	id := SnapshotID{End: model.Offset(f.u64()), Epoch: model.Epoch(int32(f.u32()))}
	at := int64(f.u64())
	size := int(f.u32())
	if f.bad || at < 0 {
		return nil, fmt.Errorf("malformed snapshot request of %d bytes", len(body))
	}
	file, err := q.cfg.FS.Open(snapshotName(q.dir, id))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	from := len(b)
	b = append(b, make([]byte, min(size, maxChunk))...)
	n, err := file.ReadAt(b[from:], at)
	if err != nil && err != io.EOF {
		return nil, err
	}
	return b[:from+n], nil
}
