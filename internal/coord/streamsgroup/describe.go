package streamsgroup

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord/group"
	"ottla.dev/ottla/internal/kafka/record"
)

// describe handles StreamsGroupDescribe for one group.
func describe(op *group.Op, id string) kmsg.Response {
	out := kmsg.NewStreamsGroupDescribeResponseGroup()
	out.Group = id
	switch g, exists := find(op.Groups(), id); {
	case id == "":
		out.ErrorCode = kerr.InvalidGroupID.Code
	case g == nil && exists:
		out.ErrorCode = kerr.GroupIDNotFound.Code
		out.ErrorMessage = new("Group " + id + " is not a streams group.")
	case g == nil:
		out.ErrorCode = kerr.GroupIDNotFound.Code
		out.ErrorMessage = new("Group " + id + " not found.")
	default:
		out.State = g.State()
		out.Epoch = g.meta.Epoch
		out.AssignmentEpoch = g.assignmentEpoch
		out.AssignorName = new("sticky")
		out.Topology = g.describeTopology(op)
		for _, id := range g.ids() {
			out.Members = append(out.Members, g.describeMember(id))
		}
	}
	return &kmsg.StreamsGroupDescribeResponse{Groups: []kmsg.StreamsGroupDescribeResponseGroup{out}}
}

// describeTopology returns the topology, with the partitions of its internal topics if it is ready.
func (g *streamsGroup) describeTopology(op *group.Op) *kmsg.StreamsGroupDescribeResponseGroupTopology {
	if g.topology == nil {
		return nil
	}
	if g.layout == nil {
		g.layout = newLayout(g.topology, op.Image, op.TopicsHash(requiredTopics(g.topology)))
	}
	infos := func(topics []record.StreamsTopic) (out []kmsg.TopicInfo) {
		for _, t := range topics {
			info := kmsg.TopicInfo{Topic: t.Name, NumPartitions: t.Partitions, ReplicationFactor: t.ReplicationFactor}
			if g.layout.status == nil {
				info.NumPartitions = g.layout.partitions[t.Name]
			}
			for _, c := range t.TopicConfigs {
				info.Configs = append(info.Configs, kmsg.TopicInfoConfig{Key: c.Key, Value: c.Value})
			}
			out = append(out, info)
		}
		slices.SortStableFunc(out, func(a, b kmsg.TopicInfo) int { return strings.Compare(a.Topic, b.Topic) })
		return out
	}
	out := &kmsg.StreamsGroupDescribeResponseGroupTopology{
		Epoch:         g.topology.Epoch,
		Subtopologies: []kmsg.StreamsGroupDescribeResponseGroupTopologySubtopology{},
	}
	for _, s := range g.topology.Subtopologies {
		out.Subtopologies = append(out.Subtopologies, kmsg.StreamsGroupDescribeResponseGroupTopologySubtopology{
			SubtopologyID:           s.SubtopologyID,
			SourceTopics:            slices.Sorted(slices.Values(s.SourceTopics)),
			RepartitionSinkTopics:   slices.Sorted(slices.Values(s.RepartitionSinkTopics)),
			StateChangelogTopics:    infos(s.StateChangelogTopics),
			RepartitionSourceTopics: infos(s.RepartitionSourceTopics),
		})
	}
	slices.SortStableFunc(out.Subtopologies, func(a, b kmsg.StreamsGroupDescribeResponseGroupTopologySubtopology) int {
		return strings.Compare(a.SubtopologyID, b.SubtopologyID)
	})
	return out
}

func (g *streamsGroup) describeMember(id string) kmsg.StreamsGroupDescribeResponseGroupMember {
	m := g.members[id]
	lists := func(a assignment) kmsg.StreamsAssignment {
		return kmsg.StreamsAssignment{
			ActiveTasks:  a[active].list(),
			StandbyTasks: a[standby].list(),
			WarmupTasks:  a[warmup].list(),
		}
	}
	out := kmsg.StreamsGroupDescribeResponseGroupMember{
		MemberID:         id,
		MemberEpoch:      m.epoch,
		InstanceID:       m.meta.InstanceID,
		RackID:           m.meta.RackID,
		ClientID:         m.meta.ClientID,
		ClientHost:       m.meta.ClientHost,
		TopologyEpoch:    m.meta.TopologyEpoch,
		ProcessID:        m.meta.ProcessID,
		TaskOffsets:      m.offsets,
		TaskEndOffsets:   m.endOffsets,
		Assignment:       lists(m.assigned),
		TargetAssignment: lists(g.targets[id]),
	}
	if e := m.meta.UserEndpoint; e != nil {
		out.UserEndpoint = &kmsg.StreamsGroupDescribeResponseGroupMemberUserEndpoint{Host: e.Host, Port: e.Port}
	}
	for _, tag := range m.meta.ClientTags {
		out.ClientTags = append(out.ClientTags,
			kmsg.StreamsGroupDescribeResponseGroupMemberClientTag{Key: tag.Key, Value: tag.Value})
	}
	return out
}
