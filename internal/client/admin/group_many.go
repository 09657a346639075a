package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/ptr"
)

// Membership is the number of members of a group, what they consume, and what the client may do with the group.
type Membership struct {
	// Err is why the group could not be described. The other fields are then empty.
	Err        error
	State      string
	Members    int
	Topics     []string // subscribed to or assigned, in ascending order
	Operations []kmsg.ACLOperation
	// LacksTopics means that the subscription of a classic consumer is missing, as during a rebalance, or is malformed.
	LacksTopics bool
}

// memberships are by group.
type memberships map[string]Membership

// DescribeMemberships describes many groups with one request for each type and coordinator.
// The result has every group, if only with an error.
func (c *Client) DescribeMemberships(ctx context.Context, groups []ListedGroup) map[string]Membership {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	type batch struct {
		groupType   string
		coordinator int32
	}
	batches := map[batch][]string{}
	for _, g := range groups {
		b := batch{groupType: cmp.Or(g.Type, ClassicGroup)}
		if g.Type == streamsGroup { // the client does not split this request
			b.coordinator = g.Coordinator
		}
		batches[b] = append(batches[b], g.Group)
	}
	all := make(memberships, len(groups))
	for b, names := range batches {
		var err error
		switch b.groupType {
		case ClassicGroup:
			err = all.addClassic(ctx, c.cl, names)
		case ConsumerGroup:
			err = all.addConsumer(ctx, c.cl, names)
		case ShareGroup:
			err = all.addShare(ctx, c.cl, names)
		case streamsGroup:
			err = all.addStreams(ctx, c.cl.Broker(int(b.coordinator)), names)
		default:
			err = kerr.UnsupportedVersion
		}
		// If some coordinators fail, the response still has the groups of the others.
		for _, name := range names {
			if _, responded := all[name]; !responded {
				all[name] = Membership{Err: cmp.Or(err, ErrNoResult)}
			}
		}
	}
	return all
}

func (all memberships) add(group string, errorCode int16, operations int32, m Membership) {
	if err := kerr.ErrorForCode(errorCode); err != nil {
		all[group] = Membership{Err: err}
		return
	}
	slices.Sort(m.Topics)
	m.Topics = slices.Compact(m.Topics)
	m.Operations = kadm.DecodeACLOperations(operations)
	all[group] = m
}

func (all memberships) addClassic(ctx context.Context, cluster kmsg.Requestor, names []string) error {
	req := kmsg.DescribeGroupsRequest{Groups: names, IncludeAuthorizedOperations: true}
	resp, err := req.RequestWith(ctx, cluster)
	for _, g := range ptr.Deref(resp).Groups {
		m := Membership{State: g.State, Members: len(g.Members)}
		m.Topics, m.LacksTopics = classicTopics(&g)
		all.add(g.Group, g.ErrorCode, g.AuthorizedOperations, m)
	}
	return err
}

func (all memberships) addConsumer(ctx context.Context, cluster kmsg.Requestor, names []string) error {
	req := kmsg.ConsumerGroupDescribeRequest{Groups: names, IncludeAuthorizedOperations: true}
	resp, err := req.RequestWith(ctx, cluster)
	for _, g := range ptr.Deref(resp).Groups {
		m := Membership{State: g.State, Members: len(g.Members), Topics: consumerTopics(&g)}
		all.add(g.Group, g.ErrorCode, g.AuthorizedOperations, m)
	}
	return err
}

func (all memberships) addShare(ctx context.Context, cluster kmsg.Requestor, names []string) error {
	req := kmsg.ShareGroupDescribeRequest{GroupIDs: names, IncludeAuthorizedOperations: true}
	resp, err := req.RequestWith(ctx, cluster)
	for _, g := range ptr.Deref(resp).Groups {
		m := Membership{State: g.GroupState, Members: len(g.Members)}
		for _, member := range g.Members {
			m.Topics = append(m.Topics, member.SubscribedTopicNames...)
		}
		all.add(g.GroupID, g.ErrorCode, g.AuthorizedOperations, m)
	}
	return err
}

func (all memberships) addStreams(ctx context.Context, coordinator kmsg.Requestor, names []string) error {
	req := kmsg.StreamsGroupDescribeRequest{Groups: names, IncludeAuthorizedOperations: true}
	resp, err := req.RequestWith(ctx, coordinator)
	for _, g := range ptr.Deref(resp).Groups {
		m := Membership{State: g.State, Members: len(g.Members), Topics: streamsTopics(&g)}
		all.add(g.Group, g.ErrorCode, g.AuthorizedOperations, m)
	}
	return err
}

func classicTopics(g *kmsg.DescribeGroupsResponseGroup) (topics []string, incomplete bool) {
	if g.ProtocolType != "consumer" {
		return nil, false
	}
	for _, m := range g.Members {
		// Some clients omit later fields of the version that they state. The topics come first, and are read anyway.
		var subscription kmsg.ConsumerMemberMetadata
		err := subscription.ReadFrom(m.ProtocolMetadata)
		endsEarly := len(subscription.Topics) == 0 || slices.Contains(subscription.Topics, "")
		if err != nil && endsEarly {
			incomplete = true
			continue
		}
		topics = append(topics, subscription.Topics...)
	}
	return topics, incomplete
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
	for _, s := range ptr.Deref(g.Topology).Subtopologies {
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
	ctx, cancel := c.Step(ctx)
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
