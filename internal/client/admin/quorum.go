package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
)

// Quorum is the state of the replicas of the metadata log, as its leader sees it.
type Quorum struct {
	Leader, Epoch int32
	HighWatermark int64
	Replicas      []QuorumReplica // the leader, the other voters, then the observers
}

// The roles of a QuorumReplica.
const (
	RoleLeader   = "leader"
	RoleFollower = "follower"
	RoleObserver = "observer" // a broker, or a controller that does not vote
)

// QuorumReplica is a replica of the metadata log.
type QuorumReplica struct {
	ID           int32      `json:"node"`
	Role         string     `json:"role"`
	Directory    model.UUID `json:"-" show:"-"`
	DirectoryID  string     `json:"directory_id"`
	End          int64      `json:"end"`
	Lag          int64      `json:"lag"`
	Endpoints    []string   `json:"endpoints,omitempty"`
	LastFetch    int64      `json:"last_fetch_ms" show:"wide"` // Unix milliseconds; -1 if unknown
	LastCaughtUp int64      `json:"last_caught_up_ms" show:"wide"`
}

// DescribeQuorum asks the active controller for the state of the quorum.
func (c *Client) DescribeQuorum(ctx context.Context) (*Quorum, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	resp, err := describeQuorumRequest().RequestWith(ctx, Retrying(c.cl))
	if err == nil {
		err = ResponseError(resp.ErrorCode, resp.ErrorMessage)
	}
	if err == nil && (len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1) {
		err = ErrNoResult
	}
	if err != nil {
		return nil, fmt.Errorf("describing the quorum: %w", err)
	}
	p := resp.Topics[0].Partitions[0]
	if err := ResponseError(p.ErrorCode, p.ErrorMessage); err != nil {
		return nil, fmt.Errorf("describing the quorum: %w", err)
	}
	endpoints := make(map[int32][]string)
	for _, n := range resp.Nodes {
		for _, l := range n.Listeners {
			endpoints[n.NodeID] = append(endpoints[n.NodeID],
				l.Name+"://"+net.JoinHostPort(l.Host, strconv.Itoa(int(l.Port))))
		}
	}
	q := &Quorum{Leader: p.LeaderID, Epoch: p.LeaderEpoch, HighWatermark: p.HighWatermark}
	for i, s := range slices.Concat(p.CurrentVoters, p.Observers) {
		id := model.UUID(s.ReplicaDirectoryID)
		r := QuorumReplica{
			s.ReplicaID, RoleFollower, id, id.String(), s.LogEndOffset, 0, endpoints[s.ReplicaID],
			s.LastFetchTimestamp, s.LastCaughtUpTimestamp,
		}
		if i >= len(p.CurrentVoters) {
			r.Role = RoleObserver
			r.Endpoints = nil
		} else if r.ID == p.LeaderID {
			r.Role = RoleLeader
		}
		q.Replicas = append(q.Replicas, r)
	}
	roles := []string{RoleLeader, RoleFollower, RoleObserver}
	slices.SortStableFunc(q.Replicas, func(a, b QuorumReplica) int {
		return cmp.Or(slices.Index(roles, a.Role)-slices.Index(roles, b.Role), cmp.Compare(a.ID, b.ID))
	})
	for i := range q.Replicas {
		q.Replicas[i].Lag = q.Replicas[0].End - q.Replicas[i].End
	}
	return q, nil
}

func describeQuorumRequest() *kmsg.DescribeQuorumRequest {
	req := kmsg.NewPtrDescribeQuorumRequest()
	t := kmsg.NewDescribeQuorumRequestTopic()
	t.Topic = model.MetadataTopic
	t.Partitions = append(t.Partitions, kmsg.NewDescribeQuorumRequestTopicPartition())
	req.Topics = append(req.Topics, t)
	return req
}

// Voters returns the replicas that vote.
func (q *Quorum) Voters() []QuorumReplica {
	return slices.DeleteFunc(slices.Clone(q.Replicas), func(r QuorumReplica) bool { return r.Role == RoleObserver })
}

// Voter returns the voter with a node ID.
func (q *Quorum) Voter(id int32) (QuorumReplica, error) {
	for _, r := range q.Voters() {
		if r.ID == id {
			return r, nil
		}
	}
	return QuorumReplica{}, fmt.Errorf("node %d is not a voter; `ottla cluster voter list` shows them", id)
}

// silentAfter is how long a voter may have no contact with the leader before it counts as down, in
// milliseconds.
const silentAfter = 10_000

// CheckRemoval returns an error if the voters that remain without one have no running majority. The
// controller accepts such a change, after which it can commit nothing, not even its reversal.
func (q *Quorum) CheckRemoval(id int32) error {
	var now int64 // by the leader's clock
	for _, r := range q.Replicas {
		now = max(now, r.LastFetch)
	}
	var down []int32
	remaining := slices.DeleteFunc(q.Voters(), func(r QuorumReplica) bool { return r.ID == id })
	for _, r := range remaining {
		if r.Role != RoleLeader && (r.LastFetch <= 0 || now-r.LastFetch > silentAfter) {
			down = append(down, r.ID)
		}
	}
	switch {
	case len(remaining) == 0:
		return fmt.Errorf("node %d is the only voter and cannot be removed", id)
	case 2*len(down) >= len(remaining):
		return fmt.Errorf("the quorum would lose its majority without node %d, "+
			"because the leader has no contact with the voters %v; start or remove those first", id, down)
	}
	return nil
}

// Candidate returns the observer that would become the voter with a node ID. After a change of its
// disk a node can be listed twice; the candidate is the replica that fetched last.
func (q *Quorum) Candidate(id int32) (found QuorumReplica, err error) {
	if _, err := q.Voter(id); err == nil {
		return found, fmt.Errorf("node %d is already a voter; after a change of its disk, remove the old voter first",
			id)
	}
	for _, r := range q.Replicas {
		if r.ID == id && (found.Role == "" || r.LastFetch > found.LastFetch) {
			found = r
		}
	}
	if found.Role == "" {
		return found, fmt.Errorf(
			"node %d is not an observer of the quorum; start it first, with the controller role and controller.quorum.bootstrap.servers",
			id)
	}
	return found, nil
}

// ParseEndpoints parses controller listeners such as CONTROLLER://host:9093.
func ParseEndpoints(words []string) (listeners []kmsg.AddRaftVoterRequestListener, err error) {
	for _, word := range words {
		name, addr, _ := strings.Cut(word, "://")
		host, port, splitErr := net.SplitHostPort(addr)
		n, portErr := strconv.ParseUint(port, 10, 16)
		if errors.Join(splitErr, portErr) != nil || name == "" || host == "" || n == 0 {
			return nil, ArgumentError{
				fmt.Errorf("invalid endpoint %q: expected LISTENER://host:port, such as CONTROLLER://node-4:9093",
					word),
			}
		}
		listeners = append(listeners, kmsg.AddRaftVoterRequestListener{
			Name: strings.ToUpper(name),
			Host: host,
			Port: uint16(n),
		})
	}
	return listeners, nil
}

// AddVoter makes an observer a voter that the other controllers reach at the listeners.
func (c *Client) AddVoter(ctx context.Context, r QuorumReplica, listeners []kmsg.AddRaftVoterRequestListener) error {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	req := kmsg.NewPtrAddRaftVoterRequest()
	req.VoterID = r.ID
	req.VoterDirectoryID = r.Directory
	req.Listeners = listeners
	req.AckWhenCommitted = true
	req.TimeoutMillis = int32(min(c.timeout.Milliseconds()*9/10, 1<<30))
	resp, err := req.RequestWith(ctx, c.cl)
	if err != nil {
		return err
	}
	return c.confirmVoter(ctx, r, ResponseError(resp.ErrorCode, resp.ErrorMessage))
}

// RemoveVoter makes a voter an observer.
func (c *Client) RemoveVoter(ctx context.Context, id int32, directory model.UUID) error {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	req := kmsg.NewPtrRemoveRaftVoterRequest()
	req.VoterID = id
	req.VoterDirectoryID = directory
	resp, err := req.RequestWith(ctx, c.cl)
	if err != nil {
		return err
	}
	return c.repeats.Filter(kmsg.RemoveRaftVoter, ResponseError(resp.ErrorCode, resp.ErrorMessage))
}

// UnregisterBroker removes a broker's registration.
func (c *Client) UnregisterBroker(ctx context.Context, id int32) error {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	req := kmsg.NewPtrUnregisterBrokerRequest()
	req.BrokerID = id
	resp, err := req.RequestWith(ctx, c.cl)
	if err != nil {
		return err
	}
	return c.repeats.Filter(kmsg.UnregisterBroker, ResponseError(resp.ErrorCode, resp.ErrorMessage))
}
