package checkpoint

import (
	"cmp"
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
)

// A description is what the source reports about the members of a group.
type description struct {
	err     error
	members int
	topics  []string // subscribed to or assigned
	// isRebalancing is set only for a classic group of consumers, whose description has no subscriptions then.
	isRebalancing bool
}

// descriptions are by group.
type descriptions map[string]description

// describeGroups returns a description or an error for each group. Unlike admin.Client.DescribeMemberships, it shows
// whether a failure may pass.
func describeGroups(ctx context.Context, cl *kgo.Client, groups []admin.ListedGroup) descriptions {
	type batch struct {
		groupType   string
		coordinator int32
	}
	batches := map[batch][]string{}
	for _, g := range groups {
		b := batch{groupType: cmp.Or(g.Type, "classic")}
		if g.Type == "streams" { // the client does not split this request
			b.coordinator = g.Coordinator
		}
		batches[b] = append(batches[b], g.Group)
	}
	all := descriptions{}
	for b, names := range batches {
		var err error
		switch b.groupType {
		case "classic":
			err = all.addClassic(ctx, cl, names)
		case "consumer":
			err = all.addConsumer(ctx, cl, names)
		case shareType:
			err = all.addShare(ctx, cl, names)
		case "streams":
			err = all.addStreams(ctx, cl.Broker(int(b.coordinator)), names)
		default:
			err = kerr.UnsupportedVersion
		}
		// If some coordinators fail, the response still has the groups of the others.
		for _, name := range names {
			if _, responded := all[name]; !responded {
				all[name] = description{err: cmp.Or(err, admin.ErrNoResult)}
			}
		}
	}
	return all
}

func (all descriptions) addClassic(ctx context.Context, source kmsg.Requestor, names []string) error {
	resp, err := (&kmsg.DescribeGroupsRequest{Groups: names}).RequestWith(ctx, source)
	if resp == nil {
		return err
	}
	for _, g := range resp.Groups {
		d := description{err: kerr.ErrorForCode(g.ErrorCode), members: len(g.Members)}
		consumes := g.ProtocolType == "consumer"
		d.isRebalancing = consumes && !strings.EqualFold(g.State, "Stable")
		for _, m := range g.Members {
			var subscription kmsg.ConsumerMemberMetadata
			if consumes && subscription.ReadFrom(m.ProtocolMetadata) == nil {
				d.topics = append(d.topics, subscription.Topics...)
			}
		}
		all[g.Group] = d
	}
	return err
}

func (all descriptions) addConsumer(ctx context.Context, source kmsg.Requestor, names []string) error {
	resp, err := (&kmsg.ConsumerGroupDescribeRequest{Groups: names}).RequestWith(ctx, source)
	if resp == nil {
		return err
	}
	for _, g := range resp.Groups {
		d := description{err: kerr.ErrorForCode(g.ErrorCode), members: len(g.Members)}
		for _, m := range g.Members {
			d.topics = append(d.topics, m.SubscribedTopics...)
			for _, t := range m.Assignment.TopicPartitions { // those that match a regular expression
				d.topics = append(d.topics, t.Topic)
			}
		}
		all[g.Group] = d
	}
	return err
}

func (all descriptions) addShare(ctx context.Context, source kmsg.Requestor, names []string) error {
	resp, err := (&kmsg.ShareGroupDescribeRequest{GroupIDs: names}).RequestWith(ctx, source)
	if resp == nil {
		return err
	}
	for _, g := range resp.Groups {
		d := description{err: kerr.ErrorForCode(g.ErrorCode), members: len(g.Members)}
		for _, m := range g.Members {
			d.topics = append(d.topics, m.SubscribedTopicNames...)
		}
		all[g.GroupID] = d
	}
	return err
}

func (all descriptions) addStreams(ctx context.Context, coordinator kmsg.Requestor, names []string) error {
	resp, err := (&kmsg.StreamsGroupDescribeRequest{Groups: names}).RequestWith(ctx, coordinator)
	if resp == nil {
		return err
	}
	for _, g := range resp.Groups {
		d := description{err: kerr.ErrorForCode(g.ErrorCode), members: len(g.Members)}
		if d.members > 0 && g.Topology != nil {
			for _, s := range g.Topology.Subtopologies {
				d.topics = append(d.topics, s.SourceTopics...)
				for _, t := range s.RepartitionSourceTopics {
					d.topics = append(d.topics, t.Topic)
				}
			}
		}
		all[g.Group] = d
	}
	return err
}
