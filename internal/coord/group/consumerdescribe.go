package group

import (
	"fmt"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// Member types of ConsumerGroupDescribe.
const (
	classicType  int8 = 0
	consumerType int8 = 1
)

// consumerDescribe handles ConsumerGroupDescribe for one group.
func (m *Machine) consumerDescribe(env coord.Env, req *kmsg.ConsumerGroupDescribeRequest) coord.Result {
	id := req.Groups[0]
	out := kmsg.NewConsumerGroupDescribeResponseGroup()
	out.Group = id
	out.AuthorizedOperations = math.MinInt32
	switch g := m.get(id); {
	case id == "":
		out.ErrorCode = kerr.InvalidGroupID.Code
	case g == nil || g.consumer == nil:
		why := fmt.Sprintf("Group %s not found.", id)
		if g != nil {
			why = fmt.Sprintf("Group %s is not a consumer group.", id)
		}
		out.ErrorCode = kerr.GroupIDNotFound.Code
		out.ErrorMessage = &why
	default:
		m.describeConsumer(env.Image, g.consumer, &out)
		if req.IncludeAuthorizedOperations {
			out.AuthorizedOperations = groupOperations
		}
	}
	r := kmsg.NewPtrConsumerGroupDescribeResponse()
	r.Groups = append(r.Groups, out)
	return coord.Result{About: id, Response: r}
}

func (m *Machine) describeConsumer(img *image.Image, c *consumer, out *kmsg.ConsumerGroupDescribeResponseGroup) {
	out.State = c.state()
	out.Epoch = c.epoch
	out.AssignmentEpoch = c.assignmentEpoch
	out.AssignorName = c.assignor(m)
	for _, id := range c.ids() {
		cm := c.members[id]
		regex := c.members[id].regex
		dm := kmsg.NewConsumerGroupDescribeResponseGroupMember()
		dm.MemberID = id
		dm.InstanceID = cm.instance
		dm.RackID = cm.rack
		dm.MemberEpoch = cm.epoch
		dm.ClientID = cm.clientID
		dm.ClientHost = cm.clientHost
		dm.SubscribedTopics = cm.topics
		dm.SubscribedTopicRegex = &regex
		for _, topic := range cm.assigned.with(cm.revoking).topics() { // partitions pending revocation still count as assigned
			describeParts(img, &dm.Assignment, topic,
				slices.Concat(sortedKeys(cm.assigned[topic]), sortedKeys(cm.revoking[topic])))
		}
		for _, topic := range c.targets[id].Topics() {
			describeParts(img, &dm.TargetAssignment, topic, c.targets[id][topic])
		}
		dm.MemberType = consumerType
		if cm.classic != nil {
			dm.MemberType = classicType
		}
		out.Members = append(out.Members, dm)
	}
}

// describeParts adds a topic's partitions to a, unless the topic has been deleted.
func describeParts(img *image.Image, a *kmsg.Assignment, topic model.UUID, partitions []int32) {
	if t, ok := img.TopicByID(topic); ok {
		a.TopicPartitions = append(a.TopicPartitions, kmsg.AssignmentTopicPartition{
			TopicID:    topic,
			Topic:      t.Name,
			Partitions: partitions,
		})
	}
}
