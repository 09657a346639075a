package api

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/security/acl"
)

// These requests show and change the set of controllers that vote on the metadata log, for example when an operator
// replaces a controller's machine. Only the quorum's leader knows the progress of all voters and can change the set, so
// each handler just forwards its request. It names the permission that the client needs on the cluster, and gives a
// callback that builds the response if the request is denied or does not reach the leader.

// controllerTimeout is the timeout, in milliseconds, of quorum and cluster requests to the active
// controller that specify none.
const controllerTimeout = int32(10 * time.Second / time.Millisecond)

// describeQuorum handles DescribeQuorum (key 55, versions 0 to 2), which returns the leader, voters
// and observers of the metadata log with their offsets. v1 adds timestamps (KIP-836), and v2
// directory IDs and endpoints (KIP-853). The request is forwarded to the active controller.
func (c call) describeQuorum() {
	c.forwardAs(acl.Describe, controllerTimeout, func(code int16, why *string) kmsg.Response {
		r := kmsg.NewPtrDescribeQuorumResponse()
		r.ErrorCode = code
		r.ErrorMessage = why
		return r
	})
}

// addRaftVoter handles AddRaftVoter (key 80, versions 0 and 1, KIP-853 and KIP-1186).
func (c call) addRaftVoter() {
	c.forwardAs(acl.Alter, c.msg.(*kmsg.AddRaftVoterRequest).TimeoutMillis,
		func(code int16, why *string) kmsg.Response {
			r := kmsg.NewPtrAddRaftVoterResponse()
			r.ErrorCode = code
			r.ErrorMessage = why
			return r
		})
}

// removeRaftVoter handles RemoveRaftVoter (key 81, version 0, KIP-853).
func (c call) removeRaftVoter() {
	c.forwardAs(acl.Alter, controllerTimeout, func(code int16, why *string) kmsg.Response {
		r := kmsg.NewPtrRemoveRaftVoterResponse()
		r.ErrorCode = code
		r.ErrorMessage = why
		return r
	})
}

// updateRaftVoter handles UpdateRaftVoter (key 82, version 0, KIP-853), which voters send to the
// leader's controller listener.
func (c call) updateRaftVoter() {
	c.forwardAs(acl.ClusterAction, controllerTimeout, func(code int16, _ *string) kmsg.Response {
		r := kmsg.NewPtrUpdateRaftVoterResponse()
		r.ErrorCode = code
		if code != denied(acl.Cluster).Code { // do not reveal the leader to an unauthorized client
			r.CurrentLeader.LeaderID, r.CurrentLeader.LeaderEpoch = c.leader()
		}
		return r
	})
}

// leader returns the quorum leader and epoch as known to this controller. The ID is -1 if there is
// no leader.
func (c call) leader() (id, epoch int32) {
	if c.s.cfg.Quorum == nil {
		return -1, -1
	}
	s := c.s.cfg.Quorum.Status()
	return int32(s.Leader), int32(s.Epoch)
}
