package quorum

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// This file handles requests that change the quorum's membership (KIP-853, KIP-1186). To add controller 4 to the voters
// 1, 2 and 3, an operator starts it, and it joins as a learner, which replicates the log without voting (join.go).
// AddRaftVoter then promotes it, but only if it has caught up: the majority grows from two to three, and a voter that
// is far behind cannot help to commit.
//
// The active controller processes the requests one at a time, in arrival order, each against the result of the previous
// change. Kafka responds with REQUEST_TIMED_OUT while another change is in progress; here the request waits.

const (
	// deadAfter is how long a member must be silent before it is presumed dead.
	deadAfter = 5 * time.Second
	// maxLearners limits the number of non-voting controllers.
	maxLearners = 16
	// caughtUpWindow is how recently a learner must have been caught up to become a voter.
	caughtUpWindow = 10 * time.Second
)

// change handles one membership request.
func (q *Quorum) change(c *call) error {
	if c.abandoned.Load() {
		return nil
	}
	a := pendingReply{call: c}
	var next *members
	early := false
	switch req := c.req.(type) {
	case *kmsg.AddRaftVoterRequest:
		var r *kmsg.AddRaftVoterResponse
		r, next = q.addVoter(req)
		early = !req.AckWhenCommitted && req.GetVersion() >= 1
		a.resp = r
	case *kmsg.RemoveRaftVoterRequest:
		var r *kmsg.RemoveRaftVoterResponse
		r, next = q.removeVoter(req)
		target := q.transferTarget()
		if next != nil && target != raft.None && find(next.voters, q.self.DirectoryID) < 0 {
			// A leader that is being removed transfers leadership first. The client retries against
			// the new leader.
			q.core.node.TransferLeader(target)
			c.done <- reply{err: q.notLeader()}
			return nil
		}
		a.resp = r
	case *kmsg.UpdateRaftVoterRequest:
		r, voters := q.updateVoter(req)
		r.SetVersion(req.GetVersion())
		a.resp = r
		if voters != nil {
			return q.proposeMembers(voters, nil, a)
		}
	default:
		a.join, next = q.decideJoin(c.join)
		if voters := q.movedVoters(c.join); voters != nil && a.join.status == joinAccepted {
			return q.proposeMembers(voters, nil, a)
		}
	}
	if a.resp != nil {
		a.resp.SetVersion(c.req.GetVersion())
	}
	// The request was rejected or changes nothing, so it needs no Raft entry.
	if next == nil {
		q.replyAfterCommit([]pendingReply{a})
		return nil
	}
	// The client has asked for the response without waiting for the commit.
	if early {
		a.send()
		return q.proposeMembers(next.voters, next)
	}
	return q.proposeMembers(next.voters, next, a)
}

// proposeMembers proposes the membership next. If next is nil, it proposes only new addresses for
// the voters.
func (q *Quorum) proposeMembers(voters []Voter, next *members, replies ...pendingReply) error {
	l := q.core.leading
	w := newBatcher(q.cfg.Codecs, l.next, epochOf(l.term), q.cfg.Now().UnixMilli())
	p := &proposal{base: l.next, end: l.next, last: w.now, img: l.img, members: next, replies: replies}
	// The metadata log lists no learners, and at kraft.version 0 no voters either. Such changes are recorded only in
	// the Raft log.
	if q.core.kraft > 0 && !slices.Equal(voters, q.core.voters) {
		if err := w.controls(votersRecord(voters)); err != nil {
			return err
		}
		p.end = w.next
		p.data = w.out
		p.img = l.img.At(w.next-1, w.epoch)
	}
	p.delta = &image.Delta{From: l.img, To: p.img}
	return q.propose(p)
}

// mayChangeVoters reports whether voters may be added and removed. At kraft.version 0 the metadata log
// does not list them. A static quorum of several voters, which a migration from Apache Kafka leaves, must
// still be able to replace a lost disk, so its changes are recorded in the Raft log alone.
func (q *Quorum) mayChangeVoters() bool {
	return q.core.kraft > 0 || len(q.core.voters) > 1 || len(q.cfg.Voters) > 1
}

// addVoter handles AddRaftVoter v0-1, which promotes a caught-up learner to voter.
func (q *Quorum) addVoter(req *kmsg.AddRaftVoterRequest) (*kmsg.AddRaftVoterResponse, *members) {
	c := &q.core
	resp := kmsg.NewPtrAddRaftVoterResponse()
	key := voterKey(req.VoterID, req.VoterDirectoryID)
	v := Voter{ID: model.NodeID(req.VoterID), DirectoryID: req.VoterDirectoryID}
	// A voter is stored with a single endpoint: the listener with the same name as the leader's own.
	reach := slices.IndexFunc(req.Listeners, func(l kmsg.AddRaftVoterRequestListener) bool {
		return l.Name == q.self.Listener
	})
	if reach >= 0 {
		v.Listener = req.Listeners[reach].Name
		v.Host = req.Listeners[reach].Host
		v.Port = req.Listeners[reach].Port
	}
	// Only the node ID is compared. A controller with a new disk can be added after its old directory has been removed
	// from the voters.
	known := slices.ContainsFunc(c.voters, func(v Voter) bool { return v.ID == model.NodeID(req.VoterID) })
	reject := func(e *kerr.Error, why *string) (*kmsg.AddRaftVoterResponse, *members) {
		resp.ErrorCode = e.Code
		resp.ErrorMessage = why
		return resp, nil
	}
	switch {
	case q.otherCluster(req.ClusterID):
		return reject(kerr.InconsistentClusterID, q.otherClusterMessage(req.ClusterID))
	case req.VoterID < 0 || req.VoterDirectoryID == model.ZeroUUID:
		return reject(kerr.InvalidRequest, errorMessage("Add voter request didn't include a valid voter"))
	case reach < 0:
		return reject(kerr.InvalidRequest,
			errorMessage("Add voter request didn't include the endpoint for the default listener %s", q.self.Listener))
	case !q.mayChangeVoters():
		return reject(kerr.UnsupportedVersion,
			errorMessage("Cluster doesn't support adding voter because the kraft.version feature is 0"))
	case known:
		return reject(kerr.DuplicateVoter,
			errorMessage("The voter id for %s is already part of the set of voters %s.", key, q.voterKeys()))
	case find(c.learners, v.DirectoryID) < 0:
		return reject(kerr.RequestTimedOut,
			errorMessage("Aborted add voter operation for %s: it is not following the quorum as an Ottla controller. "+
				"Check that it is running and that its controller.quorum.bootstrap.servers points to this cluster.",
				key))
	case !q.caughtUp(v):
		return reject(kerr.RequestTimedOut,
			errorMessage("Aborted add voter operation for %s since it is lagging behind", key))
	}
	next := c.promoted(v)
	return resp, &next
}

// caughtUp reports whether a learner has all committed entries, or had them recently, so that
// promoting it will not delay commits.
func (q *Quorum) caughtUp(v Voter) (yes bool) {
	c := &q.core
	if k := c.contacts[v.raftID()]; !k.caughtUp.IsZero() && q.cfg.Now().Sub(k.caughtUp) <= caughtUpWindow {
		return true
	}
	// Without a recent contact at which the learner had the whole log, fall back to Raft's own progress.
	committed := c.node.BasicStatus().GetCommit()
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		yes = yes || id == v.raftID() && pr.RecentActive && pr.Match >= committed
	})
	return yes
}

// removeVoter handles RemoveRaftVoter v0. A removed voter that is still running stays in the quorum
// as a learner.
func (q *Quorum) removeVoter(req *kmsg.RemoveRaftVoterRequest) (*kmsg.RemoveRaftVoterResponse, *members) {
	c := &q.core
	resp := kmsg.NewPtrRemoveRaftVoterResponse()
	key := voterKey(req.VoterID, req.VoterDirectoryID)
	v, known := q.voter(req.VoterID, req.VoterDirectoryID)
	switch {
	case q.otherCluster(req.ClusterID):
		resp.ErrorCode = kerr.InconsistentClusterID.Code
		resp.ErrorMessage = q.otherClusterMessage(req.ClusterID)
	case req.VoterID < 0 || req.VoterDirectoryID == model.ZeroUUID:
		resp.ErrorCode = kerr.InvalidRequest.Code
		resp.ErrorMessage = errorMessage("Remove voter request didn't include a valid voter")
	case !q.mayChangeVoters():
		resp.ErrorCode = kerr.UnsupportedVersion.Code
		resp.ErrorMessage = errorMessage(
			"Cluster doesn't support removing voter because the kraft.version feature is 0")
	case !known || len(c.voters) == 1: // the last voter cannot be removed; Kafka returns the same error
		resp.ErrorCode = kerr.VoterNotFound.Code
		resp.ErrorMessage = errorMessage("Cannot remove voter %s from the set of voters %s", key, q.voterKeys())
	default:
		next := c.demoted(v)
		if !q.alive(v) { // drop a dead voter entirely; it rejoins if it restarts
			next = next.withoutLearner(v)
		}
		return resp, &next
	}
	return resp, nil
}

// updateVoter handles UpdateRaftVoter v0, with which a voter advertises its address. It returns the
// new voter list if the address changed.
func (q *Quorum) updateVoter(req *kmsg.UpdateRaftVoterRequest) (*kmsg.UpdateRaftVoterResponse, []Voter) {
	c := &q.core
	resp := kmsg.NewPtrUpdateRaftVoterResponse()
	epoch := int32(epochOf(c.term))
	// Error responses carry the leader and its epoch too, so that a voter with a stale epoch can retry.
	resp.CurrentLeader.LeaderID = int32(q.self.ID)
	resp.CurrentLeader.LeaderEpoch = epoch
	resp.CurrentLeader.Host = q.self.Host
	resp.CurrentLeader.Port = int32(q.self.Port)
	v, known := q.voter(req.VoterID, req.VoterDirectoryID)
	reach := slices.IndexFunc(req.Listeners, func(l kmsg.UpdateRaftVoterRequestListener) bool {
		return l.Name == q.self.Listener
	})
	levels := req.KRaftVersionFeature
	switch {
	case q.otherCluster(req.ClusterID):
		resp.ErrorCode = kerr.InconsistentClusterID.Code
	case req.CurrentLeaderEpoch < epoch:
		resp.ErrorCode = kerr.FencedLeaderEpoch.Code
	case req.CurrentLeaderEpoch > epoch:
		resp.ErrorCode = kerr.UnknownLeaderEpoch.Code
	case req.VoterID < 0 || req.VoterDirectoryID == model.ZeroUUID || reach < 0,
		levels.MinSupportedVersion > kraftVersion || levels.MaxSupportedVersion < kraftVersion:
		resp.ErrorCode = kerr.InvalidRequest.Code
	case !known:
		resp.ErrorCode = kerr.VoterNotFound.Code
	case c.kraft == 0:
		resp.ErrorCode = kerr.UnsupportedVersion.Code
	default:
		l := req.Listeners[reach]
		// Change a copy: the new address takes effect only when its entry is committed.
		voters := slices.Clone(c.voters)
		i := find(voters, v.DirectoryID)
		voters[i].Listener = l.Name
		voters[i].Host = l.Host
		voters[i].Port = l.Port
		if voters[i] != v {
			return resp, voters
		}
	}
	return resp, nil
}

// watchLearners removes a learner that has been silent for observerTimeout. Otherwise the leader
// would send to it forever.
func (q *Quorum) watchLearners() error {
	c := &q.core
	l := c.leading
	if l == nil || l.phase != active || l.changing {
		return nil
	}
	now := q.cfg.Now()
	for _, v := range c.learners {
		heard := c.contacts[v.raftID()].lastContact
		// Only a leader hears from learners, so silence before this node's election does not count.
		if heard.Before(l.since) {
			heard = l.since
		}
		if now.Sub(heard) > observerTimeout {
			next := c.withoutLearner(v)
			return q.proposeMembers(next.voters, &next)
		}
	}
	return nil
}

// alive reports whether a member is this node or has responded recently.
func (q *Quorum) alive(v Voter) bool {
	ago := q.cfg.Now().Sub(q.core.contacts[v.raftID()].lastContact)
	// ago is negative if the clock was set back. A live member's next response corrects that.
	return v.DirectoryID == q.self.DirectoryID || ago >= 0 && ago < deadAfter
}
