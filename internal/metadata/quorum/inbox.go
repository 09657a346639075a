package quorum

import (
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"
	pb "go.etcd.io/raft/v3/raftpb"

	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// The Raft node and the controller have no locks: a single goroutine, the loop (loop.go), owns them. Request handlers,
// the network and the disk writer hand it their work through the inbox. The inbox consists of slices rather than
// channels, so a sender never waits for a loop that a slow disk holds up, and the loop takes all queued work at once.
// Under overload, requests fail with ErrBusy and messages from other voters are dropped. The writer's results are never
// dropped, because nothing would send them again.

const (
	// maxCalls limits the requests queued for the controller.
	maxCalls = 10000
	// maxPeerMessages limits the queued messages from other voters. Raft retransmits, so the excess
	// is dropped.
	maxPeerMessages = 4096
)

// A call is a request that is waiting for its reply.
type call struct {
	req       kmsg.Request
	join      *joinRequest // set instead of req when a controller asks to join
	requester controller.Requester
	done      chan reply  // capacity 1; at most one reply is sent
	abandoned atomic.Bool // the caller has stopped waiting
}

type reply struct {
	resp kmsg.Response
	join joinResponse // set instead of resp for a join request
	err  error
}

// changesMembers reports whether the call may change the membership, which needs a Raft entry of
// its own.
func (c *call) changesMembers() bool {
	switch c.req.(type) {
	case *kmsg.AddRaftVoterRequest, *kmsg.RemoveRaftVoterRequest, *kmsg.UpdateRaftVoterRequest:
		return true
	}
	return c.join != nil
}

// inbox queues work for the loop goroutine. None of its methods block.
type inbox struct {
	ready wakeup.Signal // signals that work is queued

	mu     sync.Mutex
	calls  []*call
	peers  []*pb.Message // from other voters, may be dropped
	local  []*pb.Message // from the writer, never dropped
	events []func()      // run on the loop goroutine
	closed bool
}

// call queues a request, or returns ErrBusy or ErrClosed.
func (b *inbox) call(c *call) error {
	b.mu.Lock()
	switch {
	case b.closed:
		b.mu.Unlock()
		return ErrClosed
	case len(b.calls) >= maxCalls:
		b.mu.Unlock()
		return ErrBusy
	}
	b.calls = append(b.calls, c)
	b.mu.Unlock()
	b.ready.Raise()
	return nil
}

func (b *inbox) fromPeer(m *pb.Message) {
	b.mu.Lock()
	if len(b.peers) < maxPeerMessages {
		b.peers = append(b.peers, m)
	}
	b.mu.Unlock()
	b.ready.Raise()
}

// fromWriter delivers the writer's results. The events run before the messages are processed.
func (b *inbox) fromWriter(msgs []*pb.Message, events ...func()) {
	b.mu.Lock()
	b.local = append(b.local, msgs...)
	b.events = append(b.events, events...)
	b.mu.Unlock()
	b.ready.Raise()
}

// post schedules f to run on the loop goroutine.
func (b *inbox) post(f func()) { b.fromWriter(nil, f) }

// inboxItems is the content of the inbox, as returned by take.
type inboxItems struct {
	calls        []*call
	peers, local []*pb.Message
	events       []func()
}

func (b *inbox) take() inboxItems {
	b.mu.Lock()
	defer b.mu.Unlock()
	m := inboxItems{b.calls, b.peers, b.local, b.events}
	b.calls = nil
	b.peers = nil
	b.local = nil
	b.events = nil
	return m
}

// close rejects further calls. It returns the calls that are still queued, which the caller must fail.
func (b *inbox) close() []*call {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	calls := b.calls
	b.calls = nil
	return calls
}
