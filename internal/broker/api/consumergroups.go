package api

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/security/acl"
)

// In the consumer group protocol of KIP-848, the coordinator computes the assignment, and a member joins, receives its
// partitions and leaves through heartbeats alone. Package coord/group has these rules. The handlers here check that the
// protocol is enabled, authorize the client, and pass the request to the group's coordinator.

// consumerProtocol reports whether the consumer group protocol is enabled, both in this node's
// configuration and cluster-wide by group.version. As in Kafka, ApiVersions lists its APIs even
// when it is disabled.
func (c call) consumerProtocol() bool {
	return slices.Contains(c.s.cfg.Settings.List(config.GroupCoordinatorRebalanceProtocols), "consumer") &&
		c.image().Feature(feature.GroupVersion) > 0
}

// consumerGroupHeartbeat handles ConsumerGroupHeartbeat (key 68, versions 0 and 1). v1 adds regular
// expression subscriptions and client-generated member IDs.
func (c call) consumerGroupHeartbeat() {
	req := c.msg.(*kmsg.ConsumerGroupHeartbeatRequest)
	failed := func(code int16) kmsg.Response {
		r := kmsg.NewPtrConsumerGroupHeartbeatResponse()
		r.ErrorCode = code
		return r
	}
	if !c.consumerProtocol() {
		c.reply(failed(kerr.UnsupportedVersion.Code))
		return
	}
	if !c.may(acl.Read, acl.Group, req.Group) {
		c.reply(failed(denied(acl.Group).Code))
		return
	}
	// An assignment reveals a topic's ID and partitions. The topics that match a regular expression are authorized
	// later, when the coordinator resolves it.
	for _, topic := range req.SubscribedTopicNames {
		if !c.may(acl.Describe, acl.Topic, topic) {
			c.reply(failed(denied(acl.Topic).Code))
			return
		}
	}
	c.serveByGroup(req.Group, failed)
}

// consumerGroupDescribe handles ConsumerGroupDescribe (key 69, versions 0 and 1). v1 reports which
// protocol each member uses.
func (c call) consumerGroupDescribe() {
	req := c.msg.(*kmsg.ConsumerGroupDescribeRequest)
	resp := kmsg.NewPtrConsumerGroupDescribeResponse()
	failed := func(group string, code int16, why *string) {
		g := kmsg.NewConsumerGroupDescribeResponseGroup()
		g.Group = group
		g.ErrorCode = code
		g.ErrorMessage = why
		g.AuthorizedOperations = opsOmitted
		resp.Groups = append(resp.Groups, g)
	}
	if !c.consumerProtocol() {
		for _, group := range req.Groups {
			failed(group, kerr.UnsupportedVersion.Code, nil)
		}
		c.reply(resp)
		return
	}
	requested, rejected := c.visible(req.Groups)
	for _, group := range rejected {
		failed(group, denied(acl.Group).Code, nil)
	}
	// The groups may belong to different coordinators on this node, so each gets a request of its own.
	c.gather(len(requested), func(i int) (string, kmsg.Request) {
		one := kmsg.NewPtrConsumerGroupDescribeRequest()
		one.SetVersion(c.Version)
		one.Groups = requested[i : i+1]
		return requested[i], one
	}, func(i int, r kmsg.Response, err error) {
		if err != nil {
			failed(requested[i], code(err), nil)
			return
		}
		g := r.(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
		// The right to describe a group must not reveal the names of topics that are hidden from the client.
		if !c.mayDescribeAssignments(&g) {
			why := "the group has assigned topics that the client is not authorized to describe"
			failed(requested[i], denied(acl.Topic).Code, &why)
			return
		}
		if req.IncludeAuthorizedOperations && g.ErrorCode == 0 {
			g.AuthorizedOperations = c.operations(acl.Group, requested[i])
		}
		resp.Groups = append(resp.Groups, g)
	}, func() {
		inOrder(resp.Groups, req.Groups, func(g *kmsg.ConsumerGroupDescribeResponseGroup) string { return g.Group })
		c.reply(resp)
	})
}

// mayDescribeAssignments reports whether the client may describe every topic in the current and
// target assignments of a group's members.
func (c call) mayDescribeAssignments(g *kmsg.ConsumerGroupDescribeResponseGroup) bool {
	if c.s.cfg.Authorizer == nil {
		return true
	}
	requested := make(map[string]bool) // the topics that have passed, so that each is checked once
	for _, m := range g.Members {
		for _, a := range [][]kmsg.AssignmentTopicPartition{
			m.Assignment.TopicPartitions, m.TargetAssignment.TopicPartitions,
		} {
			for _, t := range a {
				if !requested[t.Topic] && !c.may(acl.Describe, acl.Topic, t.Topic) {
					return false
				}
				requested[t.Topic] = true
			}
		}
	}
	return true
}
