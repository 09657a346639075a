// Package quorum maintains the cluster's metadata log. The controllers replicate it with Raft, and
// the leader handles requests with internal/metadata/controller. It is the only package that imports
// go.etcd.io/raft.
//
// There are two logs. A leader may write a new topic to its Raft log and fail before any other voter has the entry. The
// next leader then overwrites the entry, so brokers must never act on it. The Raft log is therefore private to the
// controllers. It may be truncated, and is synced before any response is sent. Only its committed entries are appended
// to the metadata log, __cluster_metadata-0, as Kafka record batches. Brokers, observers and Kafka's tools see only the
// metadata log. It is never truncated and needs no sync of its own, because it can be rebuilt from the newest snapshot
// and the Raft log.
//
// An image is the decoded metadata at one offset. The leader handles requests on a speculative image, which includes
// its uncommitted records (lead.go):
//
//	Do ─▶ calls ─▶ controller.Handle ─▶ Propose ─▶ raft ─▶ writer: Raft log, sync
//	                 on the speculative               │             │
//	                 image and offset                 ▼             ▼ to other voters
//	reply  ◀─ publish ◀─ image, metadata log ◀─── committed entries
//
// All files are in __cluster_metadata-0 under metadata.log.dir:
//
//	*.log, *.index …               the metadata log, in Kafka's format
//	<end>-<epoch>.checkpoint       snapshots, in Kafka's format (snapshot.go)
//	quorum-state                   Kafka's file, written for its tools
//	ottla-quorum-state             Raft's persistent state (state.go)
//	raft/                          the Raft log (entry.go)
//	quarantine/                    files that repairs have replaced (repair.go, rejoin.go, tail.go)
//
// raft/ is inside the partition directory because Kafka treats every directory in log.dirs as a
// partition, and takes the whole log directory offline if a name is invalid. Inside a partition
// directory it reads only files with known suffixes.
//
// Invariants:
//
//	Q1  Term and vote are durable before any message of that term is sent, and
//	    entries before they are acknowledged. The commit index is written after
//	    the entries, without a sync, so it never covers entries that they
//	    replace. On load it is clamped to the Raft log, and raised to cover the
//	    metadata log.
//	Q2  A voter's Raft ID is derived from its directory ID. A voter that lost its
//	    disk is a new voter, so it cannot vote twice in a term.
//	Q3  A leader commits a LeaderChange batch of its own term before it handles
//	    requests.
//	Q4  A result is computed and proposed in one step, on one goroutine, in one
//	    term. When the term ends, the speculative state is discarded and waiting
//	    callers get ErrNotLeader: the outcome of their requests is unknown.
//	Q5  The offsets that a result predicted are asserted when it is applied.
//	Q6  The high watermark is -1 until an entry of the leader's own term is
//	    committed, and never falls below a value already reported.
//	Q7  A snapshot takes effect when the state file records it. Only then are the
//	    logs trimmed and older snapshots removed.
//	Q8  An epoch is written to Kafka's quorum-state before the Raft log, and to
//	    the Raft log before the metadata log. So an epoch that Apache Kafka leads
//	    is above all epochs in Ottla's files, and is detected (adopt.go).
//	Q9  A voter that has lost durable data does not stand for election, and votes
//	    only as it would have with its log, until it has caught up (refill.go).
//	Q10 A node never replaces or continues its committed metadata with that of
//	    another history. Only an operator gives a history up (conflict.go).
//
// Idle cost: Kafka appends a NoOpRecord every 500 ms to advance the high watermark. Only its lag
// metrics need that, and here each record would cost a sync, so Ottla writes them only while a node
// fetches over the network (Observe). A single voter does not tick either: an idle node wakes only
// for broker sessions.
//
// Voters communicate through Peers and PeerHandler on the controller listener. A new quorum needs
// the directory IDs of all voters; Form discovers them.
//
// Voters change one at a time (members.go, change.go). A non-voting controller is a Raft learner
// (join.go).
//
// Concurrency: the loop goroutine owns the RawNode, the controller and all applied state. The
// writer goroutine owns writes to the Raft log and the state file. Each snapshot is written by its
// own goroutine from an immutable image. All other goroutines use the inbox, Status and
// MetadataLog.
package quorum

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.etcd.io/raft/v3"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/vfs"
)

var (
	// ErrCorrupt is returned when one of the quorum's files is corrupt.
	ErrCorrupt = errors.New("corrupt quorum data")
	// ErrUnknownLog is returned when the directory has a metadata log in an unrecognized format.
	ErrUnknownLog = errors.New("not an Ottla or Apache Kafka metadata log")
	// ErrBusy is returned when the controller's request queue is full.
	ErrBusy = errors.New("controller queue is full")
	// ErrClosed is returned after the quorum has stopped.
	ErrClosed = errors.New("quorum is closed")
)

// NotLeaderError is returned by a controller that is not the leader, or that lost leadership before
// the request was known to be committed. The request may or may not have taken effect.
type NotLeaderError struct {
	Leader model.NodeID // -1 if unknown
	Epoch  model.Epoch
}

// ErrNotLeader matches every NotLeaderError.
var ErrNotLeader = errors.New("not the active controller")

func (e *NotLeaderError) Error() string {
	if e.Leader == model.NoNode {
		return fmt.Sprintf("not the active controller; no leader is known in epoch %d", e.Epoch)
	}
	return fmt.Sprintf("not the active controller; the leader is node %d in epoch %d", e.Leader, e.Epoch)
}

// Is reports whether target is ErrNotLeader.
func (e *NotLeaderError) Is(target error) bool { return target == ErrNotLeader }

// A Voter is a controller that takes part in the quorum.
type Voter struct {
	ID model.NodeID
	// DirectoryID is the ID of the log directory that holds the voter's Raft log.
	DirectoryID model.UUID
	// Listener, Host and Port are the endpoint that other controllers connect to.
	Listener string
	Host     string
	Port     uint16
}

// Address returns the voter's endpoint as host:port.
func (v Voter) Address() string { return net.JoinHostPort(v.Host, strconv.Itoa(int(v.Port))) }

// raftID returns the voter's Raft ID, a hash of its directory ID (invariant Q2).
func (v Voter) raftID() uint64 {
	h := fnv.New64a()
	h.Write(v.DirectoryID[:])
	id := h.Sum64()
	// Raft reserves these IDs for "no node" and for its local storage messages.
	if id == raft.None || raft.IsLocalMsgTarget(id) {
		return 1 << 63
	}
	return id
}

// Transport carries frames between voters. It may be nil if there is only one voter.
type Transport interface {
	// Send queues a frame for a voter and takes ownership of it. It must not block, and may drop or
	// reorder frames. Urgent frames (heartbeats and votes) must not be queued behind others.
	Send(to Voter, frame []byte, urgent bool)
	// Snapshot opens a snapshot stored on another voter.
	Snapshot(ctx context.Context, from Voter, id SnapshotID) (io.ReadCloser, error)
}

// Config configures a Quorum. FS, Dir, NodeID, DirectoryID, ClusterID, Voters, Controller and Rand
// must be set. ClusterID may be the zero UUID.
type Config struct {
	FS vfs.FS
	// Dir is metadata.log.dir. It must exist durably, and the caller must hold its lock.
	Dir         string
	NodeID      model.NodeID
	DirectoryID model.UUID
	ClusterID   model.ClusterID
	// Voters lists the voters of a new quorum, with their directory IDs. An existing quorum uses
	// its stored voters and takes only their addresses from this list, so the directory IDs may
	// then be omitted.
	Voters []Voter
	// Join allows this node to start without being a member. It becomes a learner once the leader
	// accepts it (StayJoined), and may be promoted later. If the node has no state yet, Voters is
	// empty.
	Join bool
	// Self is the identity and endpoint that this node advertises when it joins.
	Self       Voter
	Transport  Transport
	Controller *controller.Controller

	// Reached is an offset and epoch that this node's metadata log is known to have reached,
	// according to a file outside the log's directory. Open rejects or repairs a shorter log
	// instead of starting from it.
	Reached SnapshotID

	// ElectionTimeout is controller.quorum.election.timeout.ms, 0 means 1 s.
	ElectionTimeout time.Duration
	// FetchTimeout is controller.quorum.fetch.timeout.ms. It applies if it exceeds ElectionTimeout.
	FetchTimeout time.Duration
	// SnapshotBytes is metadata.log.max.record.bytes.between.snapshots, 0 means 20 MiB.
	SnapshotBytes int64
	// SnapshotInterval is metadata.log.max.snapshot.interval.ms, 0 means 1 h.
	SnapshotInterval time.Duration
	// KeepEntries is how many entries before a snapshot stay in the Raft log, so that a slightly
	// lagging voter does not need the snapshot. 0 means 1000.
	KeepEntries int
	// MaxIdle is metadata.max.idle.interval.ms: the longest time without a new record while
	// observers fetch. 0 disables NoOp records.
	MaxIdle time.Duration
	// SegmentBytes is metadata.log.segment.bytes; 0 means 1 GiB, as in Kafka. The Raft log uses
	// smaller segments, so that trimming frees space sooner.
	SegmentBytes int32

	Now     func() time.Time // nil means time.Now
	Expiry  func() time.Time // provides controller.Env.Expiry; may be nil
	Rand    *rand.Rand       // used only by the loop goroutine
	Codecs  *batch.Codecs    // nil means a new set of codecs
	Metrics *metric.Registry
	Log     *slog.Logger
	Events  *destructive.Recorder // may be nil
}

func (c *Config) complete() error {
	switch {
	case c.FS == nil, c.Dir == "", c.Controller == nil, c.Rand == nil:
		return errors.New("quorum: FS, Dir, Controller and Rand must be set")
	case c.NodeID < 0 || c.DirectoryID == model.ZeroUUID: // ClusterID is not checked: a Kafka cluster may have the zero ID
		return fmt.Errorf("quorum: a node ID and a directory ID are required, got %d and %s", c.NodeID, c.DirectoryID)
	}
	c.defaults()
	return nil
}

func (c *Config) defaults() {
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, time.Second)
	c.SnapshotBytes = cmp.Or(c.SnapshotBytes, 20<<20)
	c.SnapshotInterval = cmp.Or(c.SnapshotInterval, time.Hour)
	c.SegmentBytes = cmp.Or(c.SegmentBytes, 1<<30)
	c.KeepEntries = cmp.Or(c.KeepEntries, 1000)
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Codecs == nil {
		c.Codecs = batch.NewCodecs()
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
}

// Quorum is one controller's member of the Raft group. Call Open, then Run, then Close.
type Quorum struct {
	cfg     Config
	self    Voter
	dir     string     // path of __cluster_metadata-0
	cluster model.UUID // clusterKey of cfg.ClusterID
	// storedVoters has the voters of the state file and of the metadata log, before cfg.Voters replaced addresses.
	storedVoters []Voter

	disk             *storage.Syncer
	rlog             *raftLog
	meta             *MetadataLog
	writer           *writer
	inbox            inbox
	status           atomic.Pointer[Status]
	addresses        atomic.Pointer[members]   // message destinations; written by the loop goroutine
	successor        atomic.Pointer[successor] // the newest leader that has contacted this node; may be nil
	leaderContact    atomic.Int64              // time of the last message from a leader, in Unix ns
	blank            atomic.Bool               // mirrors state.blank; frames are rejected while it is set
	stamp            atomic.Pointer[stamp]     // see publishStamp
	producerFloor    atomic.Int64              // the highest floor that any node has reported (producerfloor.go)
	conflicts        conflictReports
	core             core // owned by the loop goroutine
	done             chan struct{}
	otherClusterOnce sync.Once // logs once that another cluster considers this node a member

	observersMu sync.Mutex
	observers   map[observerKey]Observer // nodes that fetched recently; guarded by observersMu
}

// Status is the quorum as this node sees it.
type Status struct {
	Leader model.NodeID // -1 if unknown
	Epoch  model.Epoch
	// Active is set when this node is the leader and handles requests.
	Active        bool
	HighWatermark model.Offset
	// Incomplete is set while this node refetches a partly lost log from the leader.
	Incomplete bool
	// KRaft is the kraft.version level. At level 1 the log lists the voters by directory ID
	// (KIP-853).
	KRaft  int16
	Voters []Voter
	// Learners are the non-voting controllers.
	Learners []Voter
	// Applied is the Raft index of the last entry applied on this node. On the leader, Progress has
	// each voter's match index as of the last tick, in the order of Voters.
	Applied  uint64
	Progress []uint64

	leadsUntil time.Time // see Quorum.leadsUntil
}

// lag returns how many entries the slowest voter is known to lag.
func (s *Status) lag() float64 {
	lag := 0.0
	for _, has := range s.Progress {
		lag = max(lag, float64(s.Applied)-float64(has))
	}
	return lag
}

// Status returns the most recently published status.
func (q *Quorum) Status() Status {
	s := *q.status.Load()
	s.HighWatermark = q.meta.HighWatermark()
	// The loop publishes the status, so it is stale if the loop is blocked or the process was paused. A leader that may
	// have been replaced must not claim to lead (ticks.go, successor.go).
	s.expireLeadership()
	q.applySuccessor(&s)
	return s
}

// Metadata returns the committed metadata log.
func (q *Quorum) Metadata() *MetadataLog { return q.meta }

// Full reports whether the quorum's disk is rejecting writes for lack of space. It never blocks.
func (q *Quorum) Full() bool { return q.disk.Full() }

// An Observer is a broker or controller that fetches the metadata log from this
// node over the network.
type Observer struct {
	ID          model.NodeID
	DirectoryID model.UUID
	Offset      model.Offset // offset of its last Fetch
	Fetched     time.Time
	CaughtUp    time.Time // when it last fetched at the log end
}

type observerKey struct {
	id  model.NodeID
	dir model.UUID
}

// observerTimeout is how long an observer is remembered after its last Fetch.
const observerTimeout = 5 * time.Minute

// Observe records a Fetch of the metadata log over the network. While there are such observers, the
// leader writes NoOp records to advance the high watermark.
func (q *Quorum) Observe(id model.NodeID, dir model.UUID, offset model.Offset) {
	now := q.cfg.Now()
	q.observersMu.Lock()
	k := observerKey{id, dir}
	o, known := q.observers[k]
	// The map grows only here, so this is where expired observers are removed.
	if !known {
		for k, old := range q.observers {
			if now.Sub(old.Fetched) > observerTimeout {
				delete(q.observers, k)
			}
		}
	}
	o.ID = id
	o.DirectoryID = dir
	o.Offset = offset
	o.Fetched = now
	if offset >= q.meta.end() {
		o.CaughtUp = now
	}
	q.observers[k] = o
	q.observersMu.Unlock()
	if !known {
		q.inbox.ready.Raise() // the loop may have stopped writing NoOps
	}
}

// Observers returns the nodes that fetched recently, for DescribeQuorum.
func (q *Quorum) Observers() []Observer {
	now := q.cfg.Now()
	q.observersMu.Lock()
	defer q.observersMu.Unlock()
	var out []Observer
	for _, o := range q.observers {
		if now.Sub(o.Fetched) <= observerTimeout {
			out = append(out, o)
		}
	}
	return out
}

// observed reports whether any observer fetched within d.
func (q *Quorum) observed(now time.Time, d time.Duration) bool {
	q.observersMu.Lock()
	defer q.observersMu.Unlock()
	for _, o := range q.observers {
		if now.Sub(o.Fetched) <= d {
			return true
		}
	}
	return false
}

// Do passes a request to the active controller, or handles it directly if it is about the quorum
// itself (describe.go). It returns the response once the result and everything that it depends on
// are committed. On a follower it returns a *NotLeaderError. While no leader is known, it waits for
// one until ctx is done.
func (q *Quorum) Do(ctx context.Context, req kmsg.Request, requester controller.Requester) (kmsg.Response, error) {
	a := q.await(ctx, &call{req: req, requester: requester, done: make(chan reply, 1)})
	return a.resp, a.err
}

// await queues a call for the loop goroutine and waits for the reply.
func (q *Quorum) await(ctx context.Context, c *call) reply {
	if err := q.inbox.call(c); err != nil {
		return reply{err: err}
	}
	select {
	case a := <-c.done:
		return a
	case <-ctx.Done():
		// The loop skips the call if it has not handled it yet. Otherwise the request may still take effect.
		c.abandoned.Store(true)
		return reply{err: fmt.Errorf("waiting for the controller: %w", ctx.Err())}
	case <-q.done:
		// If the reply arrived just before the quorum stopped, prefer it to ErrClosed.
		select {
		case a := <-c.done:
			return a
		default:
			return reply{err: ErrClosed}
		}
	}
}

// epochOf converts a Raft term to a leader epoch.
func epochOf(term uint64) model.Epoch {
	if term > math.MaxInt32 {
		panic(fmt.Sprintf("BUG: raft term %d overflows a leader epoch", term))
	}
	return model.Epoch(term)
}
