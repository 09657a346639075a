package group

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// hardConsumer lists the state of a consumer group that must survive a failover, and the state
// derived from it.
func hardConsumer(c *consumer) (out []string) {
	if c == nil {
		return nil
	}
	out = append(out, fmt.Sprintf("  epoch=%d hash=%d assignment=%d at=%d legacy=%v",
		c.epoch, c.hash, c.assignmentEpoch, c.assignedAt, c.legacy))
	for _, id := range c.ids() {
		m := *c.members[id]
		instance := text(m.instance)
		rack := text(m.rack)
		assignor := text(m.assignor)
		classic := "-"
		if m.classic != nil {
			classic = fmt.Sprint(*m.classic)
		}
		out = append(out, fmt.Sprintf(
			"  %s instance=%s rack=%s %s %s topics=%v regex=%q rebalance=%d assignor=%s classic=%s epoch=%d/%d state=%d has=%v gives=%v",
			id, instance, rack, m.clientID, m.clientHost, m.topics, m.regex, m.rebalance, assignor, classic, m.epoch,
			m.previous, m.state, m.assigned, m.revoking))
	}
	for _, id := range sortedKeys(c.targets) {
		out = append(out, fmt.Sprintf("  target of %s %v", id, c.targets[id]))
	}
	return append(out, fmt.Sprintf("  patterns=%v", c.patterns),
		fmt.Sprintf("  static=%v owners=%v names=%v regexes=%v assignors=%v classics=%d protocols=%v",
			c.static, c.owners, c.names, c.regexes, c.assignors, c.classics, c.protocols))
}

// showConsumer formats a consumer group record as text.
func showConsumer(r coord.Record) string {
	type message interface {
		Read([]byte, int16) error
		String() string
	}
	typ := binary.BigEndian.Uint16(r.Key)
	names := map[uint16]struct {
		name       string
		key, value message
	}{
		epochType:  {"epoch", new(record.ConsumerGroupMetadataKey), record.NewConsumerGroupMetadataValue()},
		topicsType: {"topics", new(record.ConsumerGroupPartitionMetadataKey), record.NewConsumerGroupMetadataValue()},
		memberType: {
			"member", new(record.ConsumerGroupMemberMetadataKey), record.NewConsumerGroupMemberMetadataValue(),
		},
		targetsType: {
			"targets",
			new(record.ConsumerGroupTargetAssignmentMetadataKey),
			record.NewConsumerGroupTargetAssignmentMetadataValue(),
		},
		targetType: {
			"target",
			new(record.ConsumerGroupTargetAssignmentMemberKey),
			record.NewConsumerGroupTargetAssignmentMemberValue(),
		},
		currentType: {
			"current",
			new(record.ConsumerGroupCurrentMemberAssignmentKey),
			record.NewConsumerGroupCurrentMemberAssignmentValue(),
		},
		patternType: {
			"pattern", new(record.ConsumerGroupRegularExpressionKey), record.NewConsumerGroupRegularExpressionValue(),
		},
	}
	n, ok := names[typ]
	if !ok {
		return fmt.Sprintf("record of type %d", typ)
	}
	_ = n.key.Read(r.Key[2:], 0)
	_, key, _ := strings.Cut(n.key.String(), " ")
	if r.Value == nil {
		return n.name + " " + key + " gone"
	}
	_ = n.value.Read(r.Value[2:], 0)
	_, value, _ := strings.Cut(n.value.String(), " ")
	for i := range 9 {
		value = strings.ReplaceAll(value, model.UUID{15: byte(i)}.String(), fmt.Sprint("#", i))
	}
	return n.name + " " + key + ": " + value
}

// owned parses a partition list such as t/0,t/1,u/0.
func (w *harness) owned(s string) []kmsg.ConsumerGroupHeartbeatRequestTopic {
	out := []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	for _, word := range list(s) {
		topic, p, _ := partition(word)
		out = append(out, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: w.topicID(topic), Partitions: []int32{p}})
	}
	return out
}

// The command "hb NAME EPOCH [topics=… regex=… own=… instance=… assignor=… rebalance=…
// rack=…]" sends ConsumerGroupHeartbeat. With epoch 0, the fields required for a join get
// defaults.
func (w *harness) playHeartbeat(a args) {
	name := a.words[0]
	r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	r.Group = a.str("group", "g")
	r.MemberID = name
	r.InstanceID = a.ptr("instance")
	r.RackID = a.ptr("rack")
	r.ServerAssignor = a.ptr("assignor")
	_, err := fmt.Sscan(a.words[1], &r.MemberEpoch)
	if err != nil {
		w.t.Fatalf("%v", err)
	}
	r.SubscribedTopicRegex = a.ptr("regex")
	if r.MemberEpoch == 0 {
		r.RebalanceTimeoutMillis = 30000
		r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		if r.SubscribedTopicRegex == nil {
			r.SubscribedTopicNames = []string{"t"}
		}
	}
	if _, ok := a.keys["rebalance"]; ok {
		r.RebalanceTimeoutMillis = a.ms("rebalance", "")
	}
	if t, ok := a.keys["topics"]; ok {
		r.SubscribedTopicNames = append([]string{}, list(t)...)
	}
	if o, ok := a.keys["own"]; ok {
		r.Topics = w.owned(o)
	}
	w.do(r, 1, func(resp kmsg.Response) {
		b := resp.(*kmsg.ConsumerGroupHeartbeatResponse)
		fmt.Fprintf(&w.out, "%s: %s", name, code(b.ErrorCode))
		if b.ErrorCode == 0 {
			fmt.Fprintf(&w.out, " epoch=%d", b.MemberEpoch)
		} else if b.ErrorMessage == nil || *b.ErrorMessage == "" {
			w.t.Errorf("no words for an error")
		}
		if b.Assignment != nil {
			w.out.WriteString(" has")
			for _, t := range b.Assignment.Topics {
				topic, _ := w.img.TopicByID(t.TopicID)
				fmt.Fprintf(&w.out, " %s%v", topic.Name, t.Partitions)
			}
		}
		w.out.WriteString("\n")
	})
}

// The command "look" sends ConsumerGroupDescribe.
func (w *harness) playLook(a args) {
	r := kmsg.NewPtrConsumerGroupDescribeRequest()
	r.Groups = []string{a.str("group", "g")}
	w.do(r, 1, func(resp kmsg.Response) {
		g := resp.(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
		fmt.Fprintf(&w.out, "%s %s epoch=%d assignment=%d by %s\n",
			code(g.ErrorCode), g.State, g.Epoch, g.AssignmentEpoch, g.AssignorName)
		parts := func(a kmsg.Assignment) (s string) {
			for _, t := range a.TopicPartitions {
				s += fmt.Sprint(t.Topic, t.Partitions)
			}
			return s
		}
		for _, m := range g.Members {
			fmt.Fprintf(&w.out, "- %s instance=%s epoch=%d type=%d topics=%v regex=%q has=%s shall=%s\n",
				m.MemberID, text(m.InstanceID), m.MemberEpoch, m.MemberType, m.SubscribedTopics,
				text(m.SubscribedTopicRegex), parts(m.Assignment), parts(m.TargetAssignment))
		}
	})
}

// The command "grow TOPIC N" increases a topic's partition count to N.
func (w *harness) playGrow(a args) {
	t, _ := w.img.Topic(a.words[0])
	n := 0
	_, _ = fmt.Sscan(a.words[1], &n)
	var recs []record.Metadata
	for p := t.NumPartitions(); p < n; p++ {
		r := record.NewPartitionRecord()
		r.TopicID = t.ID
		r.PartitionID = int32(p)
		recs = append(recs, r)
	}
	w.change(recs...)
}

// The command "wait N" sets the group's assignment interval to N seconds.
func (w *harness) playWait(a args) {
	n := 0
	_, _ = fmt.Sscan(a.words[0], &n)
	value := strings.Repeat("s", n) // the Settings function of newHarness reads the length as seconds
	r := record.NewConfigRecord()
	r.ResourceType = image.GroupConfig
	r.ResourceName = a.str("group", "g")
	r.Name = "wait"
	r.Value = &value
	w.change(r)
}

func (w *harness) playMigration(a args) {
	w.cfg.Migration = Migration{Upgrade: slices.Contains(a.words, "up"), Downgrade: slices.Contains(a.words, "down")}
	w.m.cfg = w.cfg
}
