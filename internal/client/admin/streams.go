package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/finding"
)

// A member of a streams group (KIP-1071) has tasks. Its assignment is given as the partitions that its
// active tasks read.

// members describes a group of any type without reading its offsets. It returns kerr.GroupIDNotFound
// if the group does not exist.
func (c *Client) members(ctx context.Context, name string) (*Group, error) {
	g, err := groupMembers(ctx, c.adm, name)
	if errors.Is(err, ErrUnsupportedGroupType) {
		return c.streamsMembers(ctx, name)
	}
	return g, err
}

func (c *Client) streamsMembers(ctx context.Context, name string) (*Group, error) {
	adm := c.adm
	var coordinator kadm.FindCoordinatorResponse
	resp, err := Retry(ctx, func() (*kmsg.StreamsGroupDescribeResponse, error) {
		coordinator = adm.FindGroupCoordinators(ctx, name)[name]
		if coordinator.Err != nil {
			return nil, coordinator.Err
		}
		req := &kmsg.StreamsGroupDescribeRequest{Groups: []string{name}}
		return req.RequestWith(ctx, c.cl.Broker(int(coordinator.NodeID))) // the client does not route it
	})
	if err == nil && len(resp.Groups) != 1 {
		err = ErrNoResult
	}
	if err == nil {
		err = ResponseError(resp.Groups[0].ErrorCode, resp.Groups[0].ErrorMessage)
	}
	if errclass.Unsupported(err) || errors.Is(err, kerr.GroupIDNotFound) {
		return nil, ErrUnsupportedGroupType
	} else if err != nil {
		return nil, err
	}
	g := resp.Groups[0]
	inputs := map[string][]string{} // by subtopology
	var topics []string
	for _, s := range ptr.Deref(g.Topology).Subtopologies {
		inputs[s.SubtopologyID] = slices.Clone(s.SourceTopics)
		for _, t := range s.RepartitionSourceTopics {
			inputs[s.SubtopologyID] = append(inputs[s.SubtopologyID], t.Topic)
		}
		topics = append(topics, inputs[s.SubtopologyID]...)
	}
	topics = slices.Compact(slices.Sorted(slices.Values(topics)))
	existing, err := adm.ListTopics(ctx, topics...)
	if err != nil {
		return nil, err
	}
	partitions := func(tasks []kmsg.TaskIDs) PartitionSet {
		set := make(kadm.TopicsSet)
		for _, t := range tasks {
			for _, topic := range inputs[t.SubtopologyID] {
				for _, p := range t.Partitions {
					if int(p) < len(existing[topic].Partitions) { // the inputs of a subtopology may differ in size
						set.Add(topic, p)
					}
				}
			}
		}
		return newPartitions(set)
	}
	out := &Group{
		Members:     []Member{},
		Partitions:  []GroupPartition{},
		Group:       name,
		Type:        streamsGroup,
		State:       g.State,
		Protocol:    ptr.Deref(g.AssignorName),
		Coordinator: coordinator.NodeID,
		Epoch:       g.Epoch,
		TargetEpoch: g.AssignmentEpoch,
	}
	for _, m := range g.Members {
		out.Members = append(out.Members, Member{
			ID:         m.MemberID,
			Instance:   ptr.Deref(m.InstanceID),
			Client:     m.ClientID,
			Host:       m.ClientHost,
			Epoch:      m.MemberEpoch,
			Subscribed: topics,
			Assigned:   partitions(m.Assignment.ActiveTasks),
			Target:     partitions(m.TargetAssignment.ActiveTasks),
		})
	}
	out.missing = slices.DeleteFunc(slices.Clone(topics), func(topic string) bool {
		return len(existing[topic].Partitions) > 0
	})
	return out, nil
}

// NotReady explains the state NotReady of a streams group.
func (g *Group) NotReady() finding.Finding {
	if len(g.missing) > 0 {
		return finding.Finding{
			What: fmt.Sprintf("The group gets no tasks, because its topology reads topics that do not exist: %s.",
				strings.Join(g.missing, ", ")),
			Fix: "create the source topics; the broker creates internal topics if the application is authorized to create them",
		}
	}
	return finding.Finding{
		What: "The group gets no tasks, because a changelog topic is missing or its topics have the wrong numbers of partitions.",
		Fix:  "the application's log has the broker's status, which names the topic",
	}
}
