package quorum

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
)

// A controller that is new to a running cluster knows only controller.quorum.bootstrap.servers. Raft's leader sends
// entries only to members, so the controller would wait forever unless it introduced itself. It therefore sends join
// requests until it finds the leader, which adds it as a learner: a member that replicates the log but does not vote.
// AddRaftVoter can then promote it (change.go). This file has both sides of the exchange:
//
//	op 3:  | kind 1B | cluster 16B | member, as in the state file |
//	  ──▶  | status 1B | cluster 16B | reason: length 2B, bytes | voters: count 4B, … | leader, if another node: count 4B, … |
//
// A directory that the leader already knows may have cast votes and acknowledged entries. A node
// that has lost that state must never participate under the same directory ID again (invariant Q2).
// So a node with newly created state first checks that its directory is unknown, and persists the
// result before it asks to join.
const (
	joinProbe     = 0 // checks that this directory is unknown to the quorum
	joinAsLearner = 1 // asks to be added as a learner

	joinAccepted = 0
	joinRedirect = 1 // another node is the leader
	joinRetry    = 2
	joinRejected = 3
	// joinDuplicateID means that a running member has the same node.id. For a short time after a
	// restart, that may be this node's previous incarnation.
	joinDuplicateID = 4
)

// joinRequest is a controller's request to join the quorum.
type joinRequest struct {
	kind    byte
	cluster model.UUID // clusterKey; zero if the sender does not know it
	member  Voter
}

// joinResponse is the response to a joinRequest.
type joinResponse struct {
	status  byte
	cluster model.UUID
	reason  string
	voters  []Voter
	leader  []Voter // the leader, or empty
}

func (j *joinRequest) encode(b []byte) []byte {
	b = append(append(b, j.kind), j.cluster[:]...)
	return appendVoter(b, j.member)
}

func parseJoinRequest(b []byte) (*joinRequest, error) {
	f := &fields{b: b}
	j := &joinRequest{kind: f.take(1)[0], cluster: model.UUID(f.take(16)), member: f.voter()}
	if f.bad || len(f.b) > 0 || j.member.ID < 0 || j.member.DirectoryID == model.ZeroUUID {
		return nil, fmt.Errorf("malformed quorum join request of %d bytes", len(b))
	}
	return j, nil
}

func (j *joinResponse) encode(b []byte) []byte {
	b = append(append(b, j.status), j.cluster[:]...)
	b = append(binary.BigEndian.AppendUint16(b, uint16(len(j.reason))), j.reason...)
	return appendVoters(appendVoters(b, j.voters), j.leader)
}

func parseJoinResponse(b []byte) (j joinResponse, err error) {
	f := &fields{b: b}
	j = joinResponse{
		status:  f.take(1)[0],
		cluster: model.UUID(f.take(16)),
		reason:  f.text(),
		voters:  f.voters(),
		leader:  f.voters(),
	}
	if f.bad || len(f.b) > 0 || len(j.leader) > 1 || j.status == joinRedirect && len(j.leader) == 0 {
		return j, fmt.Errorf("malformed quorum join response of %d bytes", len(b))
	}
	return j, nil
}

// decideJoin handles a join request on the leader. It also returns the new membership, if it
// changes.
func (q *Quorum) decideJoin(j *joinRequest) (joinResponse, *members) {
	c := &q.core
	out := joinResponse{cluster: q.cluster, voters: withAddresses(c.voters, []Voter{q.cfg.Self})}
	v := j.member
	_, known := c.byRaft(v.raftID())
	same := func(o Voter) bool { return o.ID == v.ID }
	respond := func(what byte, format string, args ...any) {
		out.status = what
		out.reason = fmt.Sprintf(format, args...)
	}
	switch {
	case j.cluster != model.ZeroUUID && j.cluster != q.cluster:
		respond(joinRejected,
			"cluster ID mismatch: node %d belongs to cluster %s, but these controllers belong to cluster %s",
			v.ID, j.cluster, q.cfg.ClusterID)
	case known && j.kind == joinProbe:
		respond(joinRejected,
			"directory %s of node %d is a member of the quorum, but its metadata log and its record of past votes "+
				"are missing: delete everything in metadata.log.dir, including meta.properties, so that it rejoins as a new member"+
				checkReplicasFirst, v.DirectoryID, v.ID)
	case !q.mayChangeVoters():
		respond(joinRejected, "this cluster has a static voter set (kraft.version 0), so node %d cannot be added", v.ID)

	// Accept without a change: the node is a member already, or its probe has found the directory unknown.
	case known, j.kind == joinProbe:
	default:
		return q.decideNewMember(v, same, out)
	}
	return out, nil
}

// decideNewMember handles a join request from a directory that is not a member. same matches the members that have v's
// node ID.
func (q *Quorum) decideNewMember(v Voter, same func(Voter) bool, out joinResponse) (joinResponse, *members) {
	c := &q.core
	// A running voter with this node ID indicates a configuration mistake. A silent voter does not block the join,
	// because v may be the same node with a new disk.
	if i := slices.IndexFunc(c.voters, same); i >= 0 && q.alive(c.voters[i]) {
		out.status = joinDuplicateID
		out.reason = fmt.Sprintf(
			"node.id %d is already in use by the voter at %s with directory %s; this node has directory %s. "+
				"Change one of the node IDs or, to replace that voter, stop the controller at %s",
			v.ID, c.voters[i].Address(), c.voters[i].DirectoryID, v.DirectoryID, c.voters[i].Address())
		return out, nil
	}
	if i := slices.IndexFunc(c.learners, same); i >= 0 {
		if q.alive(c.learners[i]) {
			out.status = joinDuplicateID
			out.reason = fmt.Sprintf("node.id %d is already in use by the controller with directory %s at %s",
				v.ID, c.learners[i].DirectoryID, c.learners[i].Address())
			return out, nil
		}
		// An entry changes one member at a time. Remove the dead learner now, and add v when it retries.
		next := c.withoutLearner(c.learners[i])
		out.status = joinRetry
		out.reason = "waiting for the previous controller with this node.id to be removed"
		return out, &next
	}
	if len(c.learners) >= maxLearners {
		out.status = joinRetry
		out.reason = fmt.Sprintf("the quorum already has the maximum of %d non-voting controllers", maxLearners)
		return out, nil
	}
	next := c.withLearner(v)
	return out, &next
}

// handleJoin serves a join request on any controller. A follower redirects to the leader.
func (q *Quorum) handleJoin(body []byte) (joinResponse, error) {
	j, err := parseJoinRequest(body)
	if err != nil {
		return joinResponse{}, err
	}
	q.learnAddress(j)
	// The call waits while there is no leader. Give up before the sender's own timeout, so that the sender still gets
	// the list of voters.
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout/2)
	defer cancel()
	c := &call{join: j, done: make(chan reply, 1)}
	a := q.await(ctx, c)
	if a.err == nil {
		return a.join, nil
	}
	s := q.Status()
	out := joinResponse{status: joinRetry, cluster: q.cluster, voters: s.Voters, reason: a.err.Error()}
	i := slices.IndexFunc(s.Voters, func(v Voter) bool { return v.ID == s.Leader })
	if i >= 0 && s.Leader != q.self.ID {
		out.status = joinRedirect
		out.leader = s.Voters[i : i+1]
	}
	return out, nil
}

const (
	joinInterval      = 500 * time.Millisecond // interval between checks for a leader
	joinFirstInterval = 40 * time.Millisecond  // initial interval while there is no leader
	// maxDuplicateIDRetries is how many joinDuplicateID responses this node tolerates before it
	// gives up. That takes about 15 s, enough for the leader to notice that a previous incarnation
	// is dead.
	maxDuplicateIDRetries = 30
)

// A Joiner sends a join request to the controller at an address. Peers implements it.
type Joiner interface {
	join(ctx context.Context, addr string, j joinRequest) (joinResponse, error)
}

// StayJoined keeps this node in the quorum, as a voter or a learner, until ctx is done. Whenever
// the node has no contact with a leader, StayJoined sends join requests to the known members and to
// the addresses in servers. It returns an error if the node is rejected permanently.
func (q *Quorum) StayJoined(ctx context.Context, p Joiner, servers []string) error {
	duplicates := 0 // number of joinDuplicateID responses
	lastLogged := ""
	var confirmed leadership
	var hadLeader bool
	policy := retry.Policy{First: joinFirstInterval, Max: joinInterval, Exact: true}
	for attempt := range policy.Loop(ctx) {
		hasLeader := q.hasLeader()
		hadLeader = hadLeader || hasLeader
		if hadLeader { // the short pauses only speed up the first join
			attempt.SetPause(joinInterval)
		}
		if hasLeader {
			now := q.followed()
			if now != confirmed && (now == leadership{} || q.confirmAddresses(ctx, p, now.leader)) {
				confirmed = now
			}
			continue
		}
		got, err := q.findLeader(ctx, p, servers)
		switch {
		case err != nil || got.status == joinRetry:
			why := got.reason
			if err != nil {
				why = err.Error()
			}
			// Log each reason once, and only on a node that knows no voters yet. Members also get here during ordinary
			// elections.
			if why != lastLogged && ctx.Err() == nil && len(q.Status().Voters) == 0 {
				q.cfg.Log.Info("searching for the leader of the controller quorum", "why", why)
				lastLogged = why
			}
		case got.status == joinRejected:
			return fmt.Errorf("this controller cannot join the quorum: %s", got.reason)
		case got.status == joinDuplicateID:
			if duplicates++; duplicates == 1 {
				q.cfg.Log.Error("the quorum rejected this controller", "why", got.reason)
			}
			if duplicates > maxDuplicateIDRetries {
				return fmt.Errorf("this controller cannot join the quorum: %s", got.reason)
			}
		default:
			duplicates = 0
		}
	}
	return nil
}

// hasLeader reports whether no join request is needed: this node is the leader, is in contact with
// the leader, or is the only voter.
func (q *Quorum) hasLeader() bool {
	s := q.Status()
	others := slices.ContainsFunc(s.Voters, func(v Voter) bool { return v.DirectoryID != q.self.DirectoryID })
	if !others && len(s.Voters) > 0 || s.Active {
		return true
	}
	// Require recent contact with a known leader, because this node cannot respond to a leader
	// outside its member list. ago is negative if the clock was set back. Without the check for a
	// negative value, the leader would seem alive until the clock caught up.
	ago := q.cfg.Now().Sub(time.Unix(0, q.leaderContact.Load()))
	return s.Leader != model.NoNode && ago >= 0 && ago < 3*q.cfg.leaderTimeout()
}

// findLeader sends a join request to each controller in turn until the leader responds. If there is
// no leader, it records the voters that the others report. This node may have missed the addition
// of a voter that is now a candidate, and needs that voter's address to respond to it.
func (q *Quorum) findLeader(ctx context.Context, p Joiner, servers []string) (got joinResponse, err error) {
	s := q.Status()
	var at []string
	for _, v := range slices.Concat(s.Voters, s.Learners) {
		if v.DirectoryID != q.self.DirectoryID {
			at = append(at, v.Address())
		}
	}
	at = append(at, servers...)
	err = errors.New("controller.quorum.bootstrap.servers lists no other controller")
	var voters []Voter
	for i := 0; i < len(at) && ctx.Err() == nil; i++ {
		// Try each address once, which also ends a cycle of redirects.
		if slices.Index(at, at[i]) < i {
			continue
		}
		j := joinRequest{kind: joinAsLearner, cluster: q.cluster, member: q.cfg.Self}
		// A node with newly created state must first learn that the quorum does not know its directory.
		if q.blank.Load() {
			j.kind = joinProbe
		}
		got, err = p.join(ctx, at[i], j)
		if err != nil {
			continue
		}
		if got.status == joinRedirect && len(at) < len(servers)+2*maxLearners {
			at = slices.Insert(at, i+1, got.leader[0].Address())
			continue
		}
		if got.status == joinAccepted {
			q.recordJoin(ctx, got, j.kind == joinProbe)
		}
		if got.status != joinRetry {
			return got, nil
		}
		for _, v := range got.voters {
			if find(voters, v.DirectoryID) < 0 {
				voters = append(voters, v)
			}
		}
	}
	if len(voters) > 0 {
		q.inbox.post(func() {
			q.core.discovered = voters
			q.setMembers(q.core.members)
		})
	}
	return got, err
}

// recordJoin records the voters from an accepted join request and allows this node to exchange frames with them.
// unknown is set if the request was a probe, which has confirmed that this directory is new to the quorum.
func (q *Quorum) recordJoin(ctx context.Context, got joinResponse, unknown bool) {
	done := make(chan struct{})
	q.inbox.post(func() {
		c := &q.core
		c.discovered = got.voters
		if c.changed == 0 && len(c.conf.GetVoters()) == 0 {
			c.voters = got.voters // only for their addresses; not yet part of Raft's configuration
		}
		q.setMembers(c.members)
		q.publishStatus()
		if !unknown {
			close(done)
			return
		}
		// The job durably clears state.blank. Otherwise a node that crashed after joining would probe again, and be
		// rejected as a member that has lost its state.
		q.writer.submit(job{members: &members{}, done: done})
	})
	select {
	case <-done:
		q.blank.Store(false)
	case <-ctx.Done():
	}
}

// join implements Joiner.
func (p *Peers) join(ctx context.Context, addr string, j joinRequest) (got joinResponse, err error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return got, err
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return got, err
	}
	client, err := p.connect(Voter{Host: host, Port: uint16(n)})
	if err != nil {
		return got, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, p.callTimeout())
	defer cancel()
	err = client.Call(
		ctx,
		Key,
		version,
		func(dst []byte) []byte { return j.encode(append(dst, opJoin)) },
		func(body []byte) error {
			got, err = parseJoinResponse(body)
			return err
		},
	)
	if err != nil {
		return got, fmt.Errorf("controller at %s: %w", addr, err)
	}
	return got, nil
}
