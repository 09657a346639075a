package quorum

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
)

// A new cluster is configured with controller.quorum.voters=1@a:9093,2@b:9093,3@c:9093, and its three controllers start
// with empty disks. Ottla identifies a voter by the random ID of its directory, which the property does not contain, so
// the controllers must exchange their IDs before Raft can start. A controller cannot conclude from its own empty disk
// that the cluster is new: the disk may have been replaced, and a second quorum would then serve empty metadata. A
// quorum is therefore formed only when all controllers agree, not just a majority.

// ErrNotVoter is returned when the other controllers have a quorum in which this node's directory
// is not a voter. The node has lost its disk and must be added as a new voter.
var ErrNotVoter = errors.New("this directory is not a voter in the controller quorum")

// ErrForgotten is returned when the metadata directory belongs to a voter but has lost its Raft
// state: the other voters rely on votes and acknowledged entries that this voter no longer has. A
// node that crashed at the very end of its first start gets the same error, and the fix that the
// error describes is safe in that case too.
var ErrForgotten = errors.New(
	"this voter's metadata log is missing: delete everything in metadata.log.dir, including meta.properties, " +
		"so that it rejoins as a new voter" +
		checkReplicasFirst)

const (
	formPause    = 20 * time.Millisecond // initial interval between polls of the other controllers
	formMaxPause = 500 * time.Millisecond
)

// ErrNoQuorum is returned by Form without a Permit when all controllers respond and none has a metadata log.
var ErrNoQuorum = errors.New("none of the controllers has a metadata log")

// findTimeout is how long Form without a Permit waits for a reachable controller to open its metadata log.
const findTimeout = 30 * time.Second

// A Permit reports whether this controller agrees to a new quorum. Form calls it after each poll that has found no
// quorum. cluster is the ID with which any controller was formatted, or "". allEmpty means that all have responded. An
// error ends Form.
type Permit func(ctx context.Context, cluster model.ClusterID, allEmpty bool) (bool, error)

// Form bootstraps a quorum from controllers that know only each other's addresses
// (controller.quorum.voters). It discovers their directory IDs, which identify voters (invariant
// Q2), and the cluster ID. It returns when this node may call Open with the returned voters.
//
//	all report that they are empty       ─▶ each has seen the same directories
//	all report the same directories      ─▶ these are the voters
//	one reports a quorum with this node  ─▶ its voters are the voters; or ErrForgotten,
//	                                        if they were not agreed on during this start
//	one reports a quorum without it      ─▶ ErrNotVoter
//
// A voter that lost its disk is never mistaken for a new, empty controller, because the others
// report their quorum. The node's directory ID must be durable before Form is called, so that it
// stays the same after a crash during formation.
//
// If no controller has a cluster ID, one is derived from the directory IDs.
//
// A new quorum forms only while the permit of every controller agrees. With a nil permit, Form only looks for an existing
// quorum, and returns ErrNoQuorum if there is none.
func Form(
	ctx context.Context, d *PeerHandler, p *Peers, static []Voter, permit Permit,
) (voters []Voter, cluster model.ClusterID, err error) {
	incomplete := time.Now() // when a controller last did not respond
	// The controllers compare their lists of directory IDs, so all must use the same order.
	static = slices.Clone(static)
	slices.SortStableFunc(static, func(a, b Voter) int { return int(a.ID - b.ID) })
	notice := time.Now()
	var f formRound
	for range retry.Doubling(formPause, formMaxPause).Loop(ctx) {
		f = formRound{me: d.hello(), found: make([]hello, len(static)), why: make([]error, len(static))}
		for i, v := range static {
			if v.ID == f.me.node {
				f.found[i] = f.me
				continue
			}
			f.found[i], f.why[i] = p.greet(ctx, v, f.me)
			if f.why[i] == nil && f.found[i].node != v.ID {
				f.why[i] = fmt.Errorf("that address belongs to node %d", f.found[i].node)
			}
		}
		voters, cluster, err = f.decide(static)
		if err != nil || voters != nil {
			return voters, cluster, err
		}
		switch {
		case permit != nil:
			if err := f.publish(ctx, d, cluster, permit); err != nil {
				return nil, cluster, err
			}
		case f.seen() == nil:
			incomplete = time.Now()
		case time.Since(incomplete) > findTimeout:
			return nil, cluster, ErrNoQuorum
		}
		if time.Since(notice) > 5*time.Second {
			p.log.Info("waiting for the other controllers", "missing", f.missing(static))
			notice = time.Now()
		}
	}
	return nil, cluster, fmt.Errorf("waiting for the controllers of controller.quorum.voters (%s): %w",
		f.missing(static), ctx.Err())
}

// formRound is the result of polling all controllers once.
type formRound struct {
	me    hello
	found []hello // in the order of the static voters
	why   []error // why each controller could not be reached
}

// publish puts the directory IDs of this round into this node's hello, if permit agrees. A controller that does not
// publish them keeps all controllers from forming a quorum.
func (f *formRound) publish(ctx context.Context, d *PeerHandler, cluster model.ClusterID, permit Permit) error {
	seen := f.seen()
	agrees, err := permit(ctx, cluster, seen != nil)
	if !agrees || err != nil {
		seen = nil
	}
	d.saw(seen)
	return err
}

// decide returns the voters, or nil if they cannot be determined yet.
func (f *formRound) decide(static []Voter) ([]Voter, model.ClusterID, error) {
	// All controllers that already have a cluster ID must have the same ID.
	var cluster model.ClusterID
	for i, h := range f.found {
		if f.why[i] != nil || h.cluster == "" {
			continue
		}
		if cluster != "" && h.cluster != cluster {
			return nil, cluster, fmt.Errorf(
				"controller.quorum.voters: cluster ID mismatch: node %d belongs to cluster %s, but others belong to %s",
				h.node, h.cluster, cluster)
		}
		cluster = h.cluster
	}

	// An existing quorum takes precedence, even if only one controller reports it.
	for i, h := range f.found {
		if f.why[i] != nil || !h.state {
			continue
		}
		if !slices.ContainsFunc(h.voters, func(v Voter) bool {
			return v.DirectoryID == f.me.dir && v.ID == f.me.node
		}) {
			return nil, h.cluster, fmt.Errorf("%w: directory %s of node %d; node %d has the voters %v",
				ErrNotVoter, f.me.dir, f.me.node, h.node, h.voters)
		}
		// The quorum lists this directory, although the directory has no Raft state. That is normal if the others have
		// just finished forming the quorum with this node. If the directory already had a cluster ID and has agreed to
		// nothing during this start, it has lost its state.
		if f.me.cluster != "" && f.me.seen == nil {
			return nil, h.cluster, fmt.Errorf("%w: directory %s of node %d is a voter according to node %d",
				ErrForgotten, f.me.dir, f.me.node, h.node)
		}
		return h.voters, h.cluster, nil
	}

	// No quorum exists. Form one if every controller has responded and has seen the same directories.
	seen := f.seen()
	if seen == nil {
		return nil, cluster, nil
	}
	var voters []Voter
	for i, h := range f.found {
		if !slices.Equal(h.seen, seen) {
			return nil, cluster, nil
		}
		v := static[i]
		v.DirectoryID = h.dir
		voters = append(voters, v)
	}
	if cluster == "" {
		cluster = clusterOf(seen)
	}
	return voters, cluster, nil
}

// seen returns the directory IDs of all controllers, or nil if one did not respond.
func (f *formRound) seen() []model.UUID {
	var dirs []model.UUID
	for i, h := range f.found {
		if f.why[i] != nil {
			return nil
		}
		dirs = append(dirs, h.dir)
	}
	return dirs
}

// missing describes the controllers that did not respond, for a log line or an error.
func (f *formRound) missing(static []Voter) string {
	var out []string
	for i, err := range f.why {
		if err != nil {
			out = append(out, fmt.Sprintf("%d at %s:%d (%v)", static[i].ID, static[i].Host, static[i].Port, err))
		}
	}
	if out == nil {
		return "none, but the controllers have not agreed to form a cluster; check the log of each"
	}
	return strings.Join(out, ", ")
}

// clusterOf derives a cluster ID from the random directory IDs, so that all controllers compute the same ID without
// another exchange.
func clusterOf(dirs []model.UUID) model.ClusterID {
	sum := sha256.New()
	for _, d := range dirs {
		sum.Write(d[:])
	}
	id := model.RandomUUID(func() uint64 {
		next := sum.Sum(nil)
		sum.Write(next)
		return binary.BigEndian.Uint64(next)
	})
	return model.ClusterID(id.String())
}

// checkReplicasFirst is appended to every message that advises emptying metadata.log.dir.
const checkReplicasFirst = " (if that directory is also in log.dirs, this deletes its partitions: " +
	"first check that other brokers have complete replicas of them)"
