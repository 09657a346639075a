package admin

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Membership is the number of members of a group, what they consume, and what the client may do with the group.
type Membership struct {
	Members    int
	Topics     []string // subscribed to or assigned, in ascending order; empty for a share group
	Operations []kmsg.ACLOperation
}

// DescribeMemberships describes many groups with one request for each type and coordinator.
// A group that could not be described is missing from the result.
func (c *Client) DescribeMemberships(ctx context.Context, groups []ListedGroup) map[string]Membership {
	ctx, cancel := c.step(ctx)
	defer cancel()
	found := make(map[string]Membership, len(groups))
	classic := kmsg.NewPtrDescribeGroupsRequest()
	consumer := kmsg.NewPtrConsumerGroupDescribeRequest()
	classic.IncludeAuthorizedOperations = true
	consumer.IncludeAuthorizedOperations = true
	share := &kmsg.ShareGroupDescribeRequest{IncludeAuthorizedOperations: true}
	streams := map[int32][]string{}
	for _, g := range groups {
		switch g.Type {
		case shareGroup:
			share.GroupIDs = append(share.GroupIDs, g.Group)
		case streamsGroup:
			streams[g.Coordinator] = append(streams[g.Coordinator], g.Group)
		case consumerGroup:
			consumer.Groups = append(consumer.Groups, g.Group)
		case classicGroup, "":
			classic.Groups = append(classic.Groups, g.Group)
		}
	}
	add := func(name string, code int16, members int, operations int32, topics []string) {
		if code == 0 {
			slices.Sort(topics)
			found[name] = Membership{members, slices.Compact(topics), kadm.DecodeACLOperations(operations)}
		}
	}
	// If some coordinators fail, the response still has the groups of the others.
	if len(classic.Groups) > 0 {
		resp, _ := classic.RequestWith(ctx, c.cl)
		for _, g := range deref(resp).Groups {
			add(g.Group, g.ErrorCode, len(g.Members), g.AuthorizedOperations, classicTopics(&g))
		}
	}
	if len(consumer.Groups) > 0 {
		resp, _ := consumer.RequestWith(ctx, c.cl)
		for _, g := range deref(resp).Groups {
			add(g.Group, g.ErrorCode, len(g.Members), g.AuthorizedOperations, consumerTopics(&g))
		}
	}
	if len(share.GroupIDs) > 0 {
		resp, _ := share.RequestWith(ctx, c.cl)
		for _, g := range deref(resp).Groups {
			add(g.GroupID, g.ErrorCode, len(g.Members), g.AuthorizedOperations, nil)
		}
	}
	for coordinator, names := range streams { // the client does not split this request
		resp, _ := (&kmsg.StreamsGroupDescribeRequest{
			Groups:                      names,
			IncludeAuthorizedOperations: true,
		}).RequestWith(ctx, c.cl.Broker(int(coordinator)))
		for _, g := range deref(resp).Groups {
			add(g.Group, g.ErrorCode, len(g.Members), g.AuthorizedOperations, streamsTopics(&g))
		}
	}
	return found
}

func classicTopics(g *kmsg.DescribeGroupsResponseGroup) (topics []string) {
	if g.ProtocolType != "consumer" {
		return nil
	}
	for _, m := range g.Members {
		var subscription kmsg.ConsumerMemberMetadata
		if subscription.ReadFrom(m.ProtocolMetadata) == nil {
			topics = append(topics, subscription.Topics...)
		}
	}
	return topics
}

func consumerTopics(g *kmsg.ConsumerGroupDescribeResponseGroup) (topics []string) {
	for _, m := range g.Members {
		topics = append(topics, m.SubscribedTopics...)
		for _, t := range m.Assignment.TopicPartitions { // those that match a regular expression
			topics = append(topics, t.Topic)
		}
	}
	return topics
}

func streamsTopics(g *kmsg.StreamsGroupDescribeResponseGroup) (topics []string) {
	if len(g.Members) == 0 {
		return nil
	}
	for _, s := range deref(g.Topology).Subtopologies {
		topics = append(topics, s.SourceTopics...)
		for _, t := range s.RepartitionSourceTopics {
			topics = append(topics, t.Topic)
		}
	}
	return topics
}

// DeleteGroups deletes groups, and waits for their coordinators. The result has the error of each group whose
// coordinator has responded.
func (c *Client) DeleteGroups(ctx context.Context, names ...string) (kadm.DeleteGroupResponses, error) {
	ctx, cancel := c.step(ctx)
	defer cancel()
	results := make(kadm.DeleteGroupResponses)
	pending := slices.Clone(names)
	_, err := Retry(ctx, func() (kadm.DeleteGroupResponses, error) {
		resp, err := c.adm.DeleteGroups(ctx, pending...)
		for name, r := range resp {
			r.Err = c.repeats.Filter(kmsg.DeleteGroups, r.Err)
			results[name] = r
		}
		pending = slices.DeleteFunc(pending, func(name string) bool {
			r, responded := resp[name]
			return responded && !isTransient(r.Err)
		})
		return resp, err
	})
	return results, err
}

// DeleteGroup deletes a group that has no members, and its committed offsets.
func (c *Client) DeleteGroup(ctx context.Context, name string) error {
	resp, err := c.DeleteGroups(ctx, name)
	if r, ok := resp[name]; ok && r.Err == nil {
		return nil
	} else if ok {
		err = WithMessage(r.Err, r.ErrMessage)
	} else if err == nil {
		err = ErrNoResult
	}
	return GroupError(name, Unshard(err))
}
