package link

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/sys/retry"
)

// A voter is identified by its node ID and its directory ID. If controller 3 gets a new disk, it returns as a
// non-voting learner, while the quorum still counts the lost directory as a voter and so tolerates one failure fewer.
// With a Member, the controller corrects that by itself, without an operator running kafka-metadata-quorum.sh.

// Membership reports this node's view of the quorum.
type Membership interface {
	Status() quorum.Status
}

// MemberConfig configures a Member.
type MemberConfig struct {
	Quorum Membership
	// Active sends requests to the active controller.
	Active    *Active
	Self      quorum.Voter
	ClusterID model.ClusterID
	// AutoJoin is set by controller.quorum.auto.join.enable, or if the configuration lists this
	// node as a voter. The node then adds itself as a voter, replacing any voter with the same
	// node.id and a different directory ID (KIP-1186).
	AutoJoin bool
	Log      *slog.Logger
}

// Member keeps this controller's entry in the voter set up to date, using the same requests as Kafka's controllers and
// tools. It sends UpdateRaftVoter if the log has an outdated address for this voter. With AutoJoin, it sends
// RemoveRaftVoter for its predecessor and then AddRaftVoter.
type Member struct {
	cfg        MemberConfig
	lastLogged string // the last error logged
}

// NewMember returns a new Member.
func NewMember(cfg MemberConfig) *Member { return &Member{cfg: cfg} }

const (
	reconcileInterval = 500 * time.Millisecond
	// aliveFor is how long after its last fetch a voter counts as alive and is not replaced.
	aliveFor = 5 * time.Second
)

// Run reconciles the voter set periodically until ctx is done.
func (m *Member) Run(ctx context.Context) error {
	for wait := 50 * time.Millisecond; retry.Sleep(ctx, wait) == nil; wait = reconcileInterval {
		err := m.reconcile(ctx)
		if err == nil || ctx.Err() != nil {
			continue
		}
		if text := err.Error(); text != m.lastLogged {
			m.lastLogged = text
			m.cfg.Log.Warn("cannot update this controller's entry in the voter set; retrying", "why", err)
		}
	}
	return nil
}

// reconcile sends the next request that is needed, if any.
func (m *Member) reconcile(ctx context.Context) error {
	s := m.cfg.Quorum.Status()
	if s.Leader == model.NoNode {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, max(requestTimeout, m.cfg.Active.cfg.Timeouts.Request))
	defer cancel()
	self := m.cfg.Self
	same := func(v quorum.Voter) bool { return v.DirectoryID == self.DirectoryID }
	if i := slices.IndexFunc(s.Voters, same); i >= 0 {
		if s.Voters[i] == self || s.KRaft == 0 { // static voters have their addresses in the configuration
			return nil
		}
		return m.update(ctx, int32(s.Epoch))
	}
	// Only a learner can be promoted. Quorum.StayJoined makes this node a learner first.
	if !m.cfg.AutoJoin || !slices.ContainsFunc(s.Learners, same) {
		return nil
	}
	// Two voters cannot share a node ID. Remove the old voter now, and add this node in a later round.
	if i := slices.IndexFunc(s.Voters, func(v quorum.Voter) bool { return v.ID == self.ID }); i >= 0 {
		return m.replace(ctx, s.Voters[i])
	}
	return m.add(ctx)
}

// update advertises this voter's address.
func (m *Member) update(ctx context.Context, epoch int32) error {
	req := kmsg.NewPtrUpdateRaftVoterRequest()
	req.ClusterID = kmsg.StringPtr(m.cfg.ClusterID.String())
	req.CurrentLeaderEpoch = epoch
	req.VoterID = int32(m.cfg.Self.ID)
	req.VoterDirectoryID = m.cfg.Self.DirectoryID
	l := kmsg.NewUpdateRaftVoterRequestListener()
	l.Name = m.cfg.Self.Listener
	l.Host = m.cfg.Self.Host
	l.Port = m.cfg.Self.Port
	req.Listeners = append(req.Listeners, l)
	req.KRaftVersionFeature.MaxSupportedVersion = 1
	resp, err := m.cfg.Active.Do(ctx, req)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.(*kmsg.UpdateRaftVoterResponse).ErrorCode)
}

// replace removes the old voter with this node's ID, unless it is still alive.
func (m *Member) replace(ctx context.Context, old quorum.Voter) error {
	// Two running controllers with the same node.id would otherwise keep removing each other.
	if alive, err := m.alive(ctx, old); err != nil || alive {
		if err == nil {
			err = fmt.Errorf("duplicate node.id %d: a voter with that ID and directory %s is still running",
				old.ID, old.DirectoryID)
		}
		return err
	}
	m.cfg.Log.Warn("replacing the voter that has this node.id and a different directory ID",
		"directory", old.DirectoryID)
	req := kmsg.NewPtrRemoveRaftVoterRequest()
	req.ClusterID = kmsg.StringPtr(m.cfg.ClusterID.String())
	req.VoterID = int32(old.ID)
	req.VoterDirectoryID = old.DirectoryID
	resp, err := m.cfg.Active.Do(ctx, req)
	if err != nil {
		return err
	}
	r := resp.(*kmsg.RemoveRaftVoterResponse)
	if err := kerr.ErrorForCode(r.ErrorCode); err != nil && !errors.Is(err, kerr.VoterNotFound) {
		return withMessage(err, r.ErrorMessage)
	}
	return nil
}

// alive reports whether the leader has had recent contact with a voter.
func (m *Member) alive(ctx context.Context, v quorum.Voter) (bool, error) {
	req := kmsg.NewPtrDescribeQuorumRequest()
	req.SetVersion(2)
	t := kmsg.NewDescribeQuorumRequestTopic()
	p := kmsg.NewDescribeQuorumRequestTopicPartition()
	t.Topic = model.MetadataTopic
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	resp, err := m.cfg.Active.Do(ctx, req)
	if err != nil {
		return false, err
	}
	r := resp.(*kmsg.DescribeQuorumResponse)
	if err := kerr.ErrorForCode(r.ErrorCode); err != nil {
		return false, err
	}
	if len(r.Topics) != 1 || len(r.Topics[0].Partitions) != 1 {
		return false, fmt.Errorf(
			"invalid DescribeQuorum response with %d topics, expected one topic with one partition", len(r.Topics))
	}
	var heard, now int64 // both times are from the leader's clock
	for _, s := range r.Topics[0].Partitions[0].CurrentVoters {
		// The leader reports the current time as its own last fetch.
		now = max(now, s.LastFetchTimestamp)
		// At kraft.version 0, the response has no directory IDs.
		sameDirectory := s.ReplicaDirectoryID == v.DirectoryID || s.ReplicaDirectoryID == model.ZeroUUID
		if model.NodeID(s.ReplicaID) == v.ID && sameDirectory {
			heard = s.LastFetchTimestamp
		}
	}
	return heard > 0 && now-heard < aliveFor.Milliseconds(), nil
}

// add requests that this controller be added as a voter.
func (m *Member) add(ctx context.Context) error {
	req := kmsg.NewPtrAddRaftVoterRequest()
	req.SetVersion(1)
	req.ClusterID = kmsg.StringPtr(m.cfg.ClusterID.String())
	req.TimeoutMillis = int32(requestTimeout / time.Millisecond)
	req.VoterID = int32(m.cfg.Self.ID)
	req.VoterDirectoryID = m.cfg.Self.DirectoryID
	l := kmsg.NewAddRaftVoterRequestListener()
	l.Name = m.cfg.Self.Listener
	l.Host = m.cfg.Self.Host
	l.Port = m.cfg.Self.Port
	req.Listeners = append(req.Listeners, l)
	resp, err := m.cfg.Active.Do(ctx, req)
	if err != nil {
		return err
	}
	r := resp.(*kmsg.AddRaftVoterResponse)
	return withMessage(kerr.ErrorForCode(r.ErrorCode), r.ErrorMessage)
}

// withMessage adds the controller's error message to err.
func withMessage(err error, text *string) error {
	if err == nil || text == nil {
		return err
	}
	return fmt.Errorf("%w: %s", err, *text)
}
