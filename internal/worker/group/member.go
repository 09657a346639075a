// Package group shares connectors and tasks between workers through Kafka's group protocol.
//
// Rebalancing is cooperative: connectors and tasks, together called units, keep running during a rebalance, and a unit
// that moves is assigned only after its previous owner has stopped it.
//
// Membership is a lease. Say a worker loses its network. After the session timeout, the coordinator removes it and
// another worker starts its tasks. The first worker, now a zombie, cannot be told. So a member stops its units by
// itself when no heartbeat has succeeded for a session timeout, and confirms its membership before it stores offsets or
// task configs.
//
// To run the main tests of this package:
//
//	go test ./internal/worker/group ./internal/worker
package group

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
	"ottla.dev/ottla/internal/worker/store"
)

// Java workers have the same protocol type and other protocols, so the coordinator never admits
// both kinds at once.
const (
	protocolType = "connect"
	protocol     = "ottla-v1"
)

// ErrNotMember is returned by Confirm.
var ErrNotMember = errors.New("the worker is not a member of its group")

// Config configures a Member.
type Config struct {
	Client                        *kgo.Client
	Group                         string
	Session, Heartbeat, Rebalance time.Duration
	Log                           *slog.Logger

	// Claim returns the units that the worker has now, for its JoinGroup request.
	Claim func() Claim
	// Units returns all units and the revision of the config topic. Only the leader calls it.
	Units func(ctx context.Context) ([]store.Unit, int64, error)

	// Apply receives each plan, and the zero Plan when the membership is lost. It is called with the
	// member's lock held, which keeps the calls in order, so it must not block or call the Member.
	Apply func(Plan)
	// Waiting, unless it is nil, receives each error after which joining is retried.
	Waiting func(error)
}

// Member is a worker's membership.
//
// Run joins and sends heartbeats on separate goroutines, so heartbeats continue during a rebalance. Tasks call Confirm
// concurrently.
type Member struct {
	cfg    Config
	rejoin wakeup.Signal

	mu         sync.Mutex
	id         string
	generation int32
	lease      int64     // how often the membership has been lost
	joined     bool      // a plan is in force
	confirmed  time.Time // when the last request that proved the membership was sent
}

// New returns a member that has not joined yet.
func New(cfg Config) *Member { return &Member{cfg: cfg, rejoin: wakeup.New()} }

// Rejoin requests a rebalance, unless the member has already left the given generation.
func (m *Member) Rejoin(generation int32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if generation == m.generation {
		m.rejoin.Raise()
	}
}

// Run keeps the membership, after Join, until ctx ends or an error occurs that no retry can fix.
func (m *Member) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() {
		for retry.Sleep(ctx, m.cfg.Heartbeat) == nil {
			_ = m.Confirm(ctx) // Confirm acts on the outcome
		}
	})
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.rejoin:
		}
		if err := m.Join(ctx); err != nil && ctx.Err() == nil {
			return err
		}
	}
}

func (m *Member) waiting(err error) {
	if m.cfg.Waiting != nil {
		m.cfg.Waiting(fmt.Errorf("cannot join group %s: %w", m.cfg.Group, err))
	}
}

// AwaitCoordinator waits, and logs the cause, while a broker reports that the group has no coordinator. Join would see
// that error only after the client's retries, which take most of a minute. All other errors are left to Join.
func (m *Member) AwaitCoordinator(ctx context.Context, broker *kgo.Broker) {
	warn := time.Now().Add(3 * time.Second) // a new cluster needs a moment to create __consumer_offsets
	for range retry.Doubling(20*time.Millisecond, time.Second).Loop(ctx) {
		req := kmsg.NewPtrFindCoordinatorRequest()
		req.CoordinatorKey = m.cfg.Group
		req.CoordinatorKeys = []string{m.cfg.Group}
		resp, err := req.RequestWith(ctx, broker)
		if err != nil {
			return
		}

		// From version 4, the request and the response have lists in place of the single key and code.
		if len(resp.Coordinators) > 0 {
			resp.ErrorCode = resp.Coordinators[0].ErrorCode
		}
		if resp.ErrorCode != kerr.CoordinatorNotAvailable.Code {
			return
		}
		err = store.Use{Group: m.cfg.Group}.Explain(kerr.CoordinatorNotAvailable)
		m.waiting(err)
		if time.Now().After(warn) {
			m.cfg.Log.Warn("cannot join the group; retrying", "group", m.cfg.Group, "error", err)
			warn = time.Now().Add(30 * time.Second)
		}
	}
}

// Join takes part in rebalances until one completes.
func (m *Member) Join(ctx context.Context) error {
	var outage statetopic.Outage
	for attempt := range retry.Every(0).Loop(ctx) {
		err := store.Use{Operation: "Read", Group: m.cfg.Group}.Explain(m.joinOnce(ctx))
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return fmt.Errorf("cannot join group %s: %w", m.cfg.Group, err)
		case errors.Is(err, kerr.InconsistentGroupProtocol):
			return fmt.Errorf(
				"group %s has members that are not Ottla workers: stop the Java workers and wait for their session "+
					"timeout, or choose another group.id (%w)", m.cfg.Group, err)
		case errors.Is(err, kerr.InvalidSessionTimeout):
			return fmt.Errorf("the broker rejects session.timeout.ms=%d: %w", m.cfg.Session.Milliseconds(), err)
		case errors.Is(err, kerr.GroupAuthorizationFailed), errors.Is(err, kerr.InvalidGroupID),
			errors.Is(err, kerr.GroupMaxSizeReached):
			return fmt.Errorf("cannot join group %s: %w", m.cfg.Group, err)
		// The session has expired, so other workers may have the units. Stop them, and join as a new member.
		case errors.Is(err, kerr.UnknownMemberID):
			m.mu.Lock()
			m.lose("the coordinator removed the worker")
			m.id = ""
			m.mu.Unlock()
		case errors.Is(err, kerr.MemberIDRequired), errors.Is(err, kerr.RebalanceInProgress),
			errors.Is(err, kerr.IllegalGeneration): // normal steps of the protocol: join again at once
		default:
			if began := outage.Note(err); began {
				m.cfg.Log.Warn("cannot join the group; retrying", "group", m.cfg.Group, "error", err)
			}
			m.waiting(err)
			attempt.SetPause(time.Second)
		}
	}
	return fmt.Errorf("cannot join group %s: %w", m.cfg.Group, ctx.Err())
}

func (m *Member) joinOnce(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Rebalance+m.cfg.Session)
	defer cancel()
	// The time makes the metadata differ: a coordinator does not rebalance for a follower that
	// joins again with the same bytes.
	claim, err := json.Marshal(struct {
		Claim
		Time int64 `json:"time"`
	}{m.cfg.Claim(), time.Now().UnixNano()})
	if err != nil {
		return err
	}

	join := kmsg.NewPtrJoinGroupRequest()
	join.Group = m.cfg.Group
	join.ProtocolType = protocolType
	join.SessionTimeoutMillis = int32(m.cfg.Session.Milliseconds())
	join.RebalanceTimeoutMillis = int32(m.cfg.Rebalance.Milliseconds())
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: protocol, Metadata: claim}}
	m.mu.Lock()
	join.MemberID = m.id
	m.mu.Unlock()

	joined, err := join.RequestWith(ctx, m.cfg.Client)
	if err != nil {
		return err
	}

	// MEMBER_ID_REQUIRED carries the ID with which a new member must join again (KIP-394).
	if err = kerr.ErrorForCode(joined.ErrorCode); err == nil || errors.Is(err, kerr.MemberIDRequired) {
		m.mu.Lock()
		m.id = joined.MemberID
		m.mu.Unlock()
	}
	if err != nil {
		return err
	}
	return m.sync(ctx, joined)
}

// sync completes a rebalance with SyncGroup, and applies the plan.
func (m *Member) sync(ctx context.Context, joined *kmsg.JoinGroupResponse) (err error) {
	req := kmsg.NewPtrSyncGroupRequest()
	req.Group = m.cfg.Group
	req.Generation = joined.Generation
	req.MemberID = joined.MemberID
	req.ProtocolType = kmsg.StringPtr(protocolType)
	req.Protocol = kmsg.StringPtr(protocol)
	if joined.LeaderID == joined.MemberID {
		if req.GroupAssignment, err = m.lead(ctx, joined.Members); err != nil {
			return err
		}
	}

	sent := time.Now()
	resp, err := req.RequestWith(ctx, m.cfg.Client)
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return err
	}
	plan := Plan{Member: joined.MemberID, Generation: joined.Generation}
	if err := json.Unmarshal(resp.MemberAssignment, &plan); err != nil {
		return fmt.Errorf("malformed assignment: %w", err)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	select {
	case <-m.rejoin: // this rebalance satisfies a request from the previous generation
	default:
	}
	m.generation = joined.Generation
	m.joined = true
	m.confirmed = later(m.confirmed, sent)
	plan.Lease = m.lease
	m.cfg.Apply(plan)
	return nil
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// lead computes the plan, as the leader of this generation.
func (m *Member) lead(
	ctx context.Context, members []kmsg.JoinGroupResponseMember,
) (assignments []kmsg.SyncGroupRequestGroupAssignment, _ error) {
	claims := map[string]Claim{}
	for _, member := range members {
		var claim Claim
		if err := json.Unmarshal(member.ProtocolMetadata, &claim); err != nil {
			return nil, fmt.Errorf("malformed metadata of member %s: %w", member.MemberID, err)
		}
		claims[member.MemberID] = claim
	}
	units, revision, err := m.cfg.Units(ctx)
	if err != nil {
		return nil, err
	}
	plan := Assign(units, claims)
	plan.Revision = revision
	text, err := json.Marshal(plan)
	for id := range claims {
		assignments = append(assignments, kmsg.SyncGroupRequestGroupAssignment{MemberID: id, MemberAssignment: text})
	}
	return assignments, err
}

// Confirm sends a heartbeat, and returns nil if the coordinator still counts the worker as a
// member. A worker calls it before an action that a zombie must not take.
func (m *Member) Confirm(ctx context.Context) error {
	req := kmsg.NewPtrHeartbeatRequest()
	m.mu.Lock()
	req.Group = m.cfg.Group
	req.MemberID = m.id
	req.Generation = m.generation
	joined := m.joined
	expiry := m.confirmed.Add(m.cfg.Session)
	m.mu.Unlock()
	if !joined {
		return ErrNotMember
	}

	// The lease counts from when a request was sent, so it ends no later than the session on the
	// coordinator. The request may take until then, but at least one heartbeat interval.
	sent := time.Now()
	limited, cancel := context.WithDeadline(ctx, later(expiry, sent.Add(m.cfg.Heartbeat)))
	defer cancel()
	resp, err := req.RequestWith(limited, m.cfg.Client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	// The membership has ended while the request was in flight.
	case !m.joined || m.id != req.MemberID:
		return ErrNotMember
	case err == nil, errors.Is(err, kerr.RebalanceInProgress), errors.Is(err, kerr.IllegalGeneration):
		// Both errors prove that the coordinator knows the member, and mean that it must join again,
		// unless it has done so since the request.
		m.confirmed = later(m.confirmed, sent)
		if err != nil && req.Generation == m.generation {
			m.rejoin.Raise()
		}
		return nil
	case errors.Is(err, kerr.UnknownMemberID):
		m.lose("the coordinator removed the worker")
	// Other errors, such as network failures, end the membership only once the lease has expired.
	case ctx.Err() == nil && time.Since(m.confirmed) >= m.cfg.Session:
		m.lose("no heartbeat succeeded within session.timeout.ms")
	}
	return fmt.Errorf("cannot confirm the membership of group %s: %w", m.cfg.Group, err)
}

// ConfirmLease is Confirm for the owner of a unit. It fails if the membership has been lost since
// the plan with that lease, even if the worker has joined again: another worker may have run the
// unit in between.
func (m *Member) ConfirmLease(ctx context.Context, lease int64) error {
	err := m.Confirm(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lease != lease {
		return errors.New("the worker lost its group membership after the task had started")
	}
	return err
}

// lose ends the lease, makes the worker stop all units, and joins again. The caller holds m.mu.
func (m *Member) lose(reason string) {
	if m.joined {
		m.joined = false
		m.lease++
		m.cfg.Log.Warn("group membership lost; stopping all tasks and joining again",
			"group", m.cfg.Group, "reason", reason)
		m.cfg.Apply(Plan{})
		m.rejoin.Raise()
	}
}

// Leave leaves the group, so that the other workers take over at once. Run must have returned.
func (m *Member) Leave(ctx context.Context) {
	req := kmsg.NewPtrLeaveGroupRequest()
	m.mu.Lock()
	req.Group = m.cfg.Group
	req.MemberID = m.id // up to version 2
	req.Members = []kmsg.LeaveGroupRequestMember{{MemberID: m.id}}
	m.joined = false
	m.mu.Unlock()
	if req.MemberID != "" {
		_, _ = req.RequestWith(ctx, m.cfg.Client) // otherwise the session expires
	}
}
