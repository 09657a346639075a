package quorum

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// This file is the event loop that drives the Raft library. The library does no I/O and is not safe for concurrent use:
// it takes messages and ticks, and returns entries to store, entries to apply and messages to send. One goroutine, the
// loop, makes all of these calls and also runs the controller, so the term cannot change between the handling of a
// request and the proposal of its records.
//
// A sync of the Raft log can take long enough to delay heartbeats, so the loop leaves it to the writer goroutine
// (writer.go), whose results come back through the inbox. The numbered invariants are in quorum.go.

const (
	// electionTicks is the election timeout in ticks. The leader sends heartbeats on every tick.
	electionTicks = 10
	// snapshotTicks is how long the leader waits for a voter to install a snapshot before it
	// retries.
	snapshotTicks = 5 * electionTicks
)

// core is the state owned by the loop goroutine.
type core struct {
	node *raft.RawNode
	members
	kraft int16         // level of kraft.version
	conf  *pb.ConfState // the members in Raft's representation
	// discovered lists voters that only other controllers have reported, because this node's log
	// may lag.
	discovered []Voter
	// logged is the voter set according to the metadata log.
	logged loggedQuorum

	role raft.StateType
	term uint64
	lead uint64 // Raft ID, 0 if unknown
	// ticked is the time up to which ticks have been delivered to Raft (ticks.go).
	ticked time.Time

	applied position
	img     *image.Image
	end     model.Offset // of the metadata log
	last    int64        // timestamp of its last batch, ms
	moved   time.Time    // time of the last append to the metadata log

	leading *leaderState // nil unless this node leads
	// contacts records, by Raft ID, when each other member last responded. It is meaningful only
	// while this node leads.
	contacts map[uint64]contact
	waiting  []*call // calls not handled yet
	// drained is set by Drain, and is called whenever no proposal is in flight.
	drained func()

	refilling    refilling
	evidence     evidence
	refusals     refusals
	snapshots    snapshotting
	fetching     bool           // a snapshot is being copied from another voter
	incoming     *incoming      // a downloaded snapshot that Raft is processing, or nil
	snapshotWait map[uint64]int // ticks since each voter was sent a snapshot
}

// incoming is a downloaded snapshot that Raft may accept or reject.
type incoming struct {
	id  SnapshotID
	img *image.Image
	loggedQuorum
	offered    bool // the snapshot has been passed to Raft
	installing bool // Raft has accepted the snapshot, and the writer is installing it
}

// snapshotting is the state that schedules snapshots.
type snapshotting struct {
	newest SnapshotID
	bytes  int64 // appended since the newest snapshot
	at     time.Time
	// running is set from the start of a snapshot until the writer has recorded the snapshot in the
	// state file, so that cleanup cannot remove an unfinished snapshot.
	running bool
	// replace requests a new snapshot to replace a corrupt snapshot or metadata log.
	replace bool
}

// Run participates in the quorum until ctx is done, when it returns nil, or until a fatal error. It
// must be called once.
func (q *Quorum) Run(ctx context.Context) error {
	defer close(q.done)
	g, gctx := errgroup.WithContext(ctx)
	wctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	g.Go(func() error {
		// The writer outlives the loop, so that every submitted job is written.
		if err := q.writer.run(wctx); err != nil {
			return fmt.Errorf("quorum writer: %w", err)
		}
		return nil
	})
	g.Go(func() error {
		defer stop()
		err := q.loop(gctx, g)
		if errors.Is(err, context.Canceled) && ctx.Err() != nil {
			return nil
		}
		return err
	})
	err := g.Wait()
	// The loop has ended, so its state may be used here. Fail every call that has no reply yet.
	for _, c := range append(q.core.waiting, q.inbox.close()...) {
		c.done <- reply{err: ErrClosed}
	}
	if l := q.core.leading; l != nil {
		l.fail(ErrClosed)
	}
	return err
}

// loop is the goroutine that owns the raft node.
func (q *Quorum) loop(ctx context.Context, g *errgroup.Group) (err error) {
	defer func() {
		// Raft panics when it cannot read its storage. Report that as a disk error, not as a bug.
		if p := recover(); p != nil {
			if err = q.rlog.failure(); err == nil {
				panic(p)
			}
			err = fmt.Errorf("%w; the next start repairs the Raft log", err)
		}
	}()
	c := &q.core
	interval := q.tickInterval()
	tick := time.NewTicker(interval)
	defer tick.Stop()
	ticking := true
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	// Apply what the state file calls committed, so that the first message is compared with all of it.
	if err := q.ready(ctx); err != nil {
		return err
	}
	for {
		q.makeUpTicks()
		if err := q.process(ctx, g); err != nil {
			return err
		}
		timer.Reset(q.wait())
		// A quorum of one needs no heartbeats and no election timeout, so an idle node is not woken by ticks. The
		// interval depends on whether a leader is known (timeouts.go).
		var ticks <-chan time.Time
		if len(c.voters)+len(c.learners) > 1 || c.refilling.active() {
			if next := q.tickInterval(); !ticking || next != interval {
				interval = next
				tick.Reset(interval)
			}
			ticks = tick.C
		} else if ticking {
			tick.Stop()
		}
		ticking = ticks != nil
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-q.inbox.ready:
		case <-ticks:
			// A node that is refetching lost entries must not campaign, which Raft's own tick could make it do.
			if c.refilling.active() {
				q.tickRefill()
			} else {
				q.tick()
			}
			q.saveEvidence()
			q.watchSnapshots()
			if err := q.watchLearners(); err != nil {
				return err
			}
			q.publishStatus()
		case <-timer.C:
		}
	}
}

// process handles all pending work.
func (q *Quorum) process(ctx context.Context, g *errgroup.Group) error {
	c := &q.core
	m := q.inbox.take()
	// Events go first. The writer's event for an installed snapshot must replace the image before Raft learns of the
	// installation and hands out the entries after it.
	for _, f := range m.events {
		f()
	}
	for _, msg := range m.local {
		// fetchSnapshot queues the leader's message again as a local message once the file is downloaded.
		if msg.GetType() == pb.MsgSnap && c.incoming != nil {
			c.incoming.offered = true
		}
		if err := q.step(msg); err != nil {
			return err
		}
	}
	for _, msg := range m.peers {
		if ok, err := q.screen(msg); err != nil {
			return err
		} else if !ok {
			continue
		}
		if msg.GetType() == pb.MsgSnap && q.fetchSnapshot(ctx, g, msg) {
			continue
		}
		if err := q.step(msg); err != nil {
			return err
		}
		q.recordContact(msg)
	}
	c.waiting = append(c.waiting, m.calls...)

	// Applying entries can let the leader propose more, and each proposal gives Raft new work. Repeat until Raft has
	// nothing left.
	for {
		q.campaignIfSoleVoter()
		q.updateRole()
		if err := q.ready(ctx); err != nil {
			return err
		}
		q.updateRole()
		if err := q.lead(g); err != nil {
			return err
		}
		if !c.node.HasReady() {
			break
		}
	}
	q.publishStamp()
	if i := c.incoming; i != nil && i.offered && !i.installing {
		c.incoming = nil // Raft ignored the snapshot
	}
	return q.endRefill(ctx)
}

// step passes a message to Raft. Raft's rejection of a message from the network is not an error for
// this node.
func (q *Quorum) step(m *pb.Message) error {
	err := q.core.node.Step(m)
	if err != nil && !errors.Is(err, raft.ErrProposalDropped) && !errors.Is(err, raft.ErrStepPeerNotFound) &&
		!errors.Is(err, raft.ErrStepLocalMsg) {
		return fmt.Errorf("raft message %s from %x: %w", m.GetType(), m.GetFrom(), err)
	}
	return nil
}

// updateRole reacts to changes of role, term and leader.
func (q *Quorum) updateRole() {
	c := &q.core
	s := c.node.BasicStatus()
	term := s.GetTerm()
	lead := s.SoftState.Lead
	if s.RaftState == c.role && term == c.term && lead == c.lead {
		return
	}
	c.role = s.RaftState
	c.term = term
	c.lead = lead
	if c.leading != nil && (s.RaftState != raft.StateLeader || term != c.leading.term) {
		c.leading.fail(q.notLeader()) // invariant Q4: waiting callers fail when the term ends
		c.leading = nil
	}
	if c.leading == nil && s.RaftState == raft.StateLeader {
		c.leading = &leaderState{term: term, since: q.cfg.Now()}
		q.meta.setKnown(false) // invariant Q6: the high watermark is unknown until the LeaderChange record is committed
		q.cfg.Log.Info("elected leader of the metadata quorum", "node", q.self.ID, "epoch", term)
	}
	q.exposeHighWatermark()
	if lead != raft.None { // before the new leader's first entry goes to the writer (invariant Q8)
		q.writer.submit(job{kafka: &kafkaState{leader: q.nodeOf(lead), epoch: epochOf(term)}})
	}
	q.publishStatus()
}

// exposeHighWatermark lets a follower report the high watermark if it has already applied an entry
// of the leader's term, before a restart or through a snapshot (invariant Q6).
func (q *Quorum) exposeHighWatermark() {
	if c := &q.core; c.role == raft.StateFollower && c.lead != raft.None && c.applied.term == c.term {
		q.meta.setKnown(true)
	}
}

// campaignIfSoleVoter starts an election immediately if this node is the only voter.
func (q *Quorum) campaignIfSoleVoter() {
	c := &q.core
	v := c.conf.GetVoters()
	if len(v) == 1 && v[0] == q.self.raftID() && !c.refilling.active() &&
		c.node.BasicStatus().RaftState == raft.StateFollower {
		_ = c.node.Campaign() // Raft ignores this while a membership change is unapplied
	}
}

func (c *core) isVoter(v Voter) bool { return slices.Contains(c.conf.GetVoters(), v.raftID()) }

// nodeOf returns the node ID that belongs to a Raft ID, or model.NoNode. Any goroutine may call it.
func (q *Quorum) nodeOf(id uint64) model.NodeID {
	if v, ok := q.addresses.Load().byRaft(id); ok {
		return v.ID
	}
	return model.NoNode
}

func (q *Quorum) notLeader() error {
	e := &NotLeaderError{Leader: q.nodeOf(q.core.lead), Epoch: epochOf(q.core.term)}
	if e.Leader == q.self.ID {
		e.Leader = model.NoNode // this node leads again, but in a later term than the caller's request
	}
	return e
}

// publishStatus updates the value that Status returns.
func (q *Quorum) publishStatus() {
	c := &q.core
	s := &Status{
		Leader:     q.nodeOf(c.lead),
		Epoch:      epochOf(c.term),
		Voters:     c.voters,
		Learners:   c.learners,
		KRaft:      c.kraft,
		Applied:    c.applied.index,
		Incomplete: c.refilling.active(),
		leadsUntil: q.leadsUntil(),
	}
	if l := c.leading; l != nil {
		s.Active = l.phase == active
		s.Progress = make([]uint64, len(c.voters))
		c.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
			for i, v := range c.voters {
				if v.raftID() == id {
					s.Progress[i] = pr.Match
				}
			}
		})
	}
	q.status.Store(s)
}

// ready processes Raft's Ready structs until none is left.
func (q *Quorum) ready(ctx context.Context) error {
	c := &q.core
	for c.node.HasReady() {
		q.publishStamp()
		rd := c.node.Ready()
		holdVotes(rd.Messages)
		for _, m := range rd.Messages {
			// With AsyncStorageWrites, Raft expresses local work as messages to two reserved addresses.
			switch m.GetTo() {
			case raft.LocalAppendThread:
				if !raft.IsEmptySnap(m.GetSnapshot()) {
					if c.incoming == nil {
						return errors.New("BUG: raft accepted a snapshot that was not fetched")
					}
					c.incoming.installing = true
				}
				q.writer.submit(job{append: m})
			case raft.LocalApplyThread:
				if err := q.apply(ctx, m.GetEntries()); err != nil {
					return err
				}
				for _, r := range m.GetResponses() {
					if err := q.step(r); err != nil {
						return err
					}
				}
			case raft.None: // delayed by holdVotes
			default:
				q.send(m)
			}
		}
		q.updateRole()
	}
	return nil
}

// holdVotes delays vote requests until their term is durable (invariant Q1). Raft would send them
// immediately, because it counts its own vote only later.
func holdVotes(msgs []*pb.Message) {
	// Raft puts the storage messages at the end of the list. Find the append message, which carries the new term. The
	// writer sends its Responses after the sync, so the vote requests are moved there.
	last := len(msgs) - 1
	for last >= 0 && msgs[last].GetTo() == raft.LocalApplyThread {
		last--
	}
	if last < 0 || msgs[last].GetTo() != raft.LocalAppendThread {
		return
	}
	for i, m := range msgs[:last] {
		if m.GetType() == pb.MsgVote {
			msgs[last].Responses = append(msgs[last].Responses, m)
			msgs[i] = &pb.Message{To: new(raft.None)} // placeholder that ready skips
		}
	}
}

// wait returns how long the loop may sleep: until the controller's next deadline, the next NoOpRecord or the next timed
// snapshot.
func (q *Quorum) wait() time.Duration {
	c := &q.core
	now := q.cfg.Now()
	next := now.Add(time.Hour)
	if l := c.leading; l != nil && l.phase == active && len(c.waiting) == 0 { // with calls waiting, the next commit wakes the loop
		if t := q.cfg.Controller.Next(); !t.IsZero() && t.Before(next) {
			next = t
		}
		if q.cfg.MaxIdle > 0 && q.observed(now, q.observeFor()) {
			if t := c.moved.Add(q.cfg.MaxIdle); t.Before(next) {
				next = t
			}
		}
	}
	if s := &c.snapshots; !s.running && c.end > s.newest.End {
		if t := s.at.Add(q.cfg.SnapshotInterval); t.Before(next) {
			next = t
		}
	}
	// Avoid a busy loop, even if the clock jumps.
	return max(next.Sub(now), time.Millisecond)
}

// observeFor returns how long the leader keeps writing NoOp records after an observer's last Fetch.
func (q *Quorum) observeFor() time.Duration { return max(10*q.cfg.MaxIdle, 5*time.Second) }
