package api

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/security/acl"
)

// These requests move replicas and leaderships between brokers. The controller decides both, so each handler just
// forwards its request. It names the permission that the client needs on the cluster, and gives a callback that builds
// the response if the request is denied or does not reach the controller. For the two requests that change something,
// the callback repeats the error for every partition, because clients report a result for each.

// alterReassignments handles AlterPartitionReassignments (key 45, versions 0 and 1, KIP-455), which
// moves partitions to other brokers. v1 can forbid a change of the replication factor (KIP-860).
// The request is forwarded to the controller.
func (c call) alterReassignments() {
	req := c.msg.(*kmsg.AlterPartitionAssignmentsRequest)
	c.forwardAs(acl.Alter, req.TimeoutMillis, func(code int16, why *string) kmsg.Response {
		r := kmsg.NewPtrAlterPartitionAssignmentsResponse()
		r.ErrorCode = code
		r.ErrorMessage = why
		r.AllowReplicationFactorChange = req.AllowReplicationFactorChange
		for _, t := range req.Topics {
			rt := kmsg.NewAlterPartitionAssignmentsResponseTopic()
			rt.Topic = t.Topic
			for _, p := range t.Partitions {
				rp := kmsg.NewAlterPartitionAssignmentsResponseTopicPartition()
				rp.Partition = p.Partition
				rp.ErrorCode = code
				rp.ErrorMessage = why
				rt.Partitions = append(rt.Partitions, rp)
			}
			r.Topics = append(r.Topics, rt)
		}
		return r
	})
}

// listReassignments handles ListPartitionReassignments (key 46, version 0, KIP-455). As in Kafka,
// the request's timeout is ignored.
func (c call) listReassignments() {
	req := c.msg.(*kmsg.ListPartitionReassignmentsRequest)
	c.forwardAs(acl.Describe, controllerTimeout, func(code int16, why *string) kmsg.Response {
		r := kmsg.NewPtrListPartitionReassignmentsResponse()
		r.ErrorCode = code
		r.ErrorMessage = why
		for _, rt := range req.Topics {
			t := kmsg.NewListPartitionReassignmentsResponseTopic()
			t.Topic = rt.Topic
			for _, rp := range rt.Partitions {
				p := kmsg.NewListPartitionReassignmentsResponseTopicPartition()
				p.Partition = rp
				t.Partitions = append(t.Partitions, p)
			}
			r.Topics = append(r.Topics, t)
		}
		return r
	})
}

// electLeaders handles ElectLeaders (key 43, versions 0 to 2), which runs preferred leader
// elections or, from v1, unclean elections (KIP-460).
func (c call) electLeaders() {
	req := c.msg.(*kmsg.ElectLeadersRequest)
	resp := c.forwardAsOrFail(acl.Alter, req.TimeoutMillis, func(code int16, why *string) kmsg.Response {
		r := kmsg.NewPtrElectLeadersResponse()
		// Version 0 does not have this field, so its clients see only the errors of the partitions.
		r.ErrorCode = code
		for _, t := range req.Topics {
			rt := kmsg.NewElectLeadersResponseTopic()
			rt.Topic = t.Topic
			for _, id := range t.Partitions {
				rp := kmsg.NewElectLeadersResponseTopicPartition()
				rp.Partition = id
				rp.ErrorCode = code
				rp.ErrorMessage = why
				rt.Partitions = append(rt.Partitions, rp)
			}
			r.Topics = append(r.Topics, rt)
		}
		return r
	})
	c.recordUncleanElections(req, resp.(*kmsg.ElectLeadersResponse))
	c.reply(resp)
}
