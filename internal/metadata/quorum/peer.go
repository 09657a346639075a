package quorum

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// This file has three parts of a controller's dealings with the other voters.
//
//   - It wraps Raft messages in frames, and validates the frames that arrive. peers.go carries them over the network.
//   - It changes the leader early. Raft alone would leave the cluster without an active controller for an election
//     timeout after the leader stops. Resign hands over before a planned stop, and Refused starts an election as soon
//     as the leader's port is closed.
//   - It schedules and transfers snapshots. A voter that was down for long may need entries that the leader has
//     trimmed. Raft's snapshot message names only the file, so the voter downloads the file before it lets Raft see the
//     message.

// A frame is one Raft message between controllers:
//
//	+------------+---------------+-------------------+-----------------+--------------------+
//	| version 1B | clusterKey 16 | from directory 16 | to directory 16 | message (protobuf) |
//	+------------+---------------+-------------------+-----------------+--------------------+
//
// The IDs are checked before the message is decoded. A frame from another cluster, or for a voter
// that previously had this address, is rejected. The message ends with a stamp (stamp.go).
const (
	frameVersion = 1
	frameHead    = 1 + 3*16
	// MaxFrame is the maximum size of a frame in bytes.
	MaxFrame = 64 << 20
)

// send passes a Raft message to the transport. A message to an unknown member is dropped, like any lost message. The
// loop and the writer both call send.
func (q *Quorum) send(m *pb.Message) { q.sendStamped(m, q.stampFor(m)) }

func (q *Quorum) sendStamped(m *pb.Message, s stamp) {
	to, ok := q.addresses.Load().byRaft(m.GetTo())
	if !ok || q.cfg.Transport == nil {
		return
	}
	b := make([]byte, 0, frameHead+proto.Size(m))
	b = append(b, frameVersion)
	b = append(b, q.cluster[:]...)
	b = append(b, q.self.DirectoryID[:]...)
	b = append(b, to.DirectoryID[:]...)
	b, err := proto.MarshalOptions{}.MarshalAppend(b, m)
	if err != nil {
		panic(fmt.Sprintf("BUG: raft message %s cannot be encoded: %v", m.GetType(), err))
	}
	q.cfg.Transport.Send(to, appendStamp(b, s), urgent(m.GetType()))
}

// urgent reports whether a message type must not be queued behind entries.
func urgent(t pb.MessageType) bool {
	switch t {
	case pb.MsgApp, pb.MsgSnap, pb.MsgProp:
		return false
	}
	return true
}

// Receive accepts a frame from another controller. It returns an error if the frame is invalid or
// not meant for this node; the caller should then close the connection.
func (q *Quorum) Receive(frame []byte) error {
	if len(frame) < frameHead || len(frame) > MaxFrame || frame[0] != frameVersion {
		return fmt.Errorf("invalid raft frame of %d bytes: expected version %d with a header of %d bytes",
			len(frame), frameVersion, frameHead)
	}
	// Until the leader has confirmed that this directory is new, the node could be a voter that has forgotten its votes
	// (join.go).
	if q.blank.Load() {
		return fmt.Errorf("raft frame for directory %s, which has not joined the quorum yet", q.self.DirectoryID)
	}
	cluster := model.UUID(frame[1:17])
	from := model.UUID(frame[17:33])
	to := model.UUID(frame[33:49])
	if cluster != q.cluster {
		// Most likely this node was a voter of that cluster, lost its disk, and formed a new
		// cluster because its configuration lists no other controller. Clients that connect to it
		// would trust its empty metadata.
		q.otherClusterOnce.Do(func() {
			q.cfg.Log.Error(
				"the controllers of another cluster consider this node a member; if it has lost its disk, stop it, empty its log.dirs, "+
					"and list those controllers in controller.quorum.bootstrap.servers before restarting it",
				"theirs", cluster, "cluster", q.cfg.ClusterID)
		})
	}
	if cluster != q.cluster || to != q.self.DirectoryID {
		return fmt.Errorf("raft frame for directory %s of cluster %s was received by directory %s of cluster %s",
			to, cluster, q.self.DirectoryID, q.cfg.ClusterID)
	}
	m := &pb.Message{}
	if err := proto.Unmarshal(frame[frameHead:], m); err != nil {
		return fmt.Errorf("raft frame from %s: %w", from, err)
	}
	// Only the IDs in q.self may be read here. The loop goroutine modifies its other fields.
	if m.Type == nil || m.GetFrom() != (Voter{DirectoryID: from}).raftID() ||
		m.GetTo() != (Voter{DirectoryID: to}).raftID() || raft.IsLocalMsg(m.GetType()) {
		return fmt.Errorf("raft frame from %s contains an invalid message: type %s from %x to %x",
			from, m.GetType(), m.GetFrom(), m.GetTo())
	}
	q.noteSuccessor(m)
	q.inbox.fromPeer(m)
	return nil
}

// campaignStagger separates the campaigns of voters that lose the same leader. It gives the first candidate time to be
// elected, which avoids a split vote.
const campaignStagger = 50 * time.Millisecond

// Refused reports that a voter's address refuses connections, which means that its process is down.
// If that voter is the leader, an election starts without waiting for the election timeout. The
// other voters may detect the same failure, so they campaign one after another, in the order of
// Voters, until one is elected.
func (q *Quorum) Refused(v Voter) {
	q.inbox.post(func() {
		c := &q.core
		if c.lead != v.raftID() || c.leading != nil || !c.isVoter(q.self) {
			return
		}
		q.cfg.Log.Info("the leader's address refuses connections", "leader", v.ID, "epoch", c.term)
		// A follower that has recently heard from its leader ignores vote requests, unless it forgets the leader.
		if err := c.node.ForgetLeader(); err != nil {
			return
		}
		ahead := 0
		for _, o := range c.voters {
			if o.DirectoryID == q.self.DirectoryID {
				break
			}
			if o.DirectoryID != v.DirectoryID {
				ahead++
			}
		}
		term := c.term
		time.AfterFunc(time.Duration(ahead)*campaignStagger, func() {
			q.inbox.post(func() {
				// Campaign only if no voter ahead of this node has started a new term in the meantime.
				s := c.node.BasicStatus()
				if s.Lead == raft.None && s.GetTerm() == term && s.RaftState == raft.StateFollower &&
					!c.refilling.active() {
					_ = c.node.Campaign() // Raft ignores this while a membership change is unapplied
				}
			})
		})
	})
}

// Resign transfers leadership to the most up-to-date voter, if this node is the leader. It returns
// once this node is no longer the leader or ctx is done. If a leader shuts down without calling
// Resign, the other voters detect the shutdown only by the election timeout or a refused
// connection.
func (q *Quorum) Resign(ctx context.Context) {
	// posted is set while an attempt waits in the inbox. A hanging disk can block the loop goroutine, and the attempts
	// must not pile up meanwhile.
	var posted atomic.Bool
	for {
		s := q.Status()
		if s.Leader != q.self.ID || len(s.Voters) < 2 {
			return
		}
		// Keep trying: once per election timeout, Raft briefly considers no voter recently active.
		if !posted.Swap(true) {
			q.inbox.post(func() {
				posted.Store(false)
				to := q.transferTarget()
				if to != raft.None && q.core.node.BasicStatus().LeadTransferee == raft.None {
					q.core.node.TransferLeader(to)
				}
			})
		}
		t := time.NewTimer(resignPollInterval)
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return
		case <-q.done:
			t.Stop()
			return
		}
	}
}

const resignPollInterval = 5 * time.Millisecond

// onFull transfers leadership when the disk is full. This node cannot commit anything until space
// is freed, and another voter may have space.
func (q *Quorum) onFull() {
	if to := q.transferTarget(); to != raft.None {
		q.cfg.Log.Warn("disk is full; transferring quorum leadership to another controller", "next", q.nodeOf(to))
		q.core.node.TransferLeader(to)
	}
}

// onLostBrokers transfers leadership because most brokers no longer reach this node.
func (q *Quorum) onLostBrokers() {
	q.cfg.Log.Warn("most brokers have stopped sending heartbeats; transferring quorum leadership, in case they " +
		"can reach another controller")
	go func() { // Resign waits for the loop goroutine, and returns when the quorum stops
		ctx, cancel := context.WithTimeout(context.Background(), lostBrokersGrace)
		defer cancel()
		q.Resign(ctx)
	}()
}

// lostBrokersGrace is how long onLostBrokers tries to find a successor.
const lostBrokersGrace = 3 * time.Second

// transferTarget returns the recently active voter with the longest log, or raft.None.
func (q *Quorum) transferTarget() (best uint64) {
	c := &q.core
	if c.leading == nil {
		return raft.None
	}
	most := uint64(0)
	c.node.WithProgress(func(id uint64, kind raft.ProgressType, pr tracker.Progress) {
		if id != q.self.raftID() && kind == raft.ProgressTypePeer && pr.RecentActive && pr.Match >= most {
			best = id
			most = pr.Match
		}
	})
	return best
}

// maybeSnapshot starts writing a snapshot if one is due.
func (q *Quorum) maybeSnapshot(g *errgroup.Group) {
	c := &q.core
	s := &c.snapshots
	now := q.cfg.Now()
	due := s.bytes >= q.cfg.SnapshotBytes || s.bytes > 0 && now.Sub(s.at) >= q.cfg.SnapshotInterval
	// A snapshot may be needed without new records: for a member that joined after the newest snapshot, or to replace a
	// corrupt file.
	due = due && c.end > s.newest.End || q.rlog.wantsSnapshot() || s.replace
	// Writing and downloading exclude each other, because the cleanup after a snapshot removes other snapshot files. A
	// snapshot also cannot hold an open metadata transaction.
	if s.running || c.fetching || c.incoming != nil || !due || c.end == 0 || c.img.InTransaction() {
		return
	}
	j := &snapshotJob{
		id: SnapshotID{c.end, c.img.Epoch()}, at: c.applied, img: c.img,
		members: c.members, epochs: c.logged.epochs, kraft: c.kraft,
		last: c.last, now: now.UnixMilli(), replace: s.replace,
	}
	s.running = true
	s.replace = false
	s.bytes = 0
	s.at = now
	if j.id == s.newest && !j.replace { // the file exists; only record it with the current membership
		q.writer.submit(job{snapshot: j})
		return
	}
	g.Go(func() error {
		size, err := writeSnapshot(q.cfg.FS, q.dir, q.cfg.Codecs, j)
		if err != nil {
			// The logs still have all the data. If the disk has failed, the writer will report it.
			q.cfg.Log.Error("cannot write a metadata snapshot", "error", err)
		} else {
			q.cfg.Log.Info("wrote a metadata snapshot", "snapshot", j.id.String(), "bytes", size)
			q.writer.submit(job{snapshot: j})
			return nil
		}
		q.inbox.post(func() { s.running = false })
		return nil
	})
}

// fetchSnapshot downloads a snapshot that the leader offers, and only then passes the message to
// Raft. It returns false if the caller should pass the message to Raft immediately.
func (q *Quorum) fetchSnapshot(ctx context.Context, g *errgroup.Group, m *pb.Message) bool {
	c := &q.core
	id, _, err := parseOffer(m.GetSnapshot().GetData())
	from, ok := q.addresses.Load().byRaft(m.GetFrom())
	if m.GetSnapshot().GetMetadata().GetIndex() <= c.node.BasicStatus().GetCommit() {
		return false // Raft will respond that it does not need the snapshot
	}
	if err != nil || !ok || c.fetching || c.incoming != nil || c.snapshots.running {
		return true // dropped; the leader retries
	}
	c.fetching = true
	g.Go(func() error {
		in, err := q.download(ctx, from, id)
		if err != nil {
			q.cfg.Log.Warn("cannot fetch a metadata snapshot", "snapshot", id.String(), "from", from.ID, "error", err)
		}
		q.inbox.post(func() {
			c.fetching = false
			if err == nil {
				c.incoming = in
				// The local queue never drops a message, and does not lead back to fetchSnapshot.
				q.inbox.fromWriter([]*pb.Message{m})
			}
		})
		return nil
	})
	return true
}

// download copies a snapshot file from another voter, validates it and renames it to its final
// name.
func (q *Quorum) download(ctx context.Context, from Voter, id SnapshotID) (*incoming, error) {
	r, err := q.cfg.Transport.Snapshot(ctx, from, id)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	img, logged, err := receiveSnapshot(q.cfg.FS, q.dir, q.cfg.Codecs, id, r)
	return &incoming{id: id, img: img, loggedQuorum: logged}, err
}

// onInstall switches to the image of a received snapshot, after Raft has accepted the snapshot and
// the writer has reset the Raft log and the metadata log to the snapshot's position.
func (q *Quorum) onInstall(id SnapshotID, at position, m members) {
	c := &q.core
	if c.incoming == nil || c.incoming.id != id {
		panic(fmt.Sprintf("BUG: raft accepted snapshot %s, which was not fetched", id))
	}
	img := c.incoming.img
	c.logged = c.incoming.loggedQuorum
	q.meta.setLineage(c.logged.epochs)
	c.incoming = nil
	c.conf = m.conf() // Raft restored this configuration from the snapshot
	q.setMembers(m)
	c.img = img
	c.end = id.End
	c.applied = at
	c.snapshots = snapshotting{newest: id, at: q.cfg.Now()}
	c.moved = q.cfg.Now()
	delta := image.Diff(q.meta.Image(), img)
	q.cfg.Controller.Replay(delta)
	q.meta.publish(img, nil, id.End)
	q.exposeHighWatermark()
}

// onSnapshotRecorded is called once a locally written snapshot is recorded in the state file.
func (q *Quorum) onSnapshotRecorded(id SnapshotID) {
	s := &q.core.snapshots
	s.running = false
	if id.End > s.newest.End {
		s.newest = id
	}
}

// watchSnapshots makes the leader retry when a voter has not installed an offered snapshot in time.
func (q *Quorum) watchSnapshots() {
	c := &q.core
	if c.leading == nil {
		clear(c.snapshotWait)
		return
	}
	var late []uint64
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if pr.State != tracker.StateSnapshot {
			delete(c.snapshotWait, id)
			return
		}
		if c.snapshotWait[id]++; c.snapshotWait[id] > snapshotTicks {
			late = append(late, id)
		}
	})
	for _, id := range late {
		delete(c.snapshotWait, id)
		c.node.ReportSnapshot(id, raft.SnapshotFailure)
	}
}
