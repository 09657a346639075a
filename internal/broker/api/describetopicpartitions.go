package api

import (
	"iter"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
)

// A Metadata response for a cluster with 100,000 partitions has them all at once. DescribeTopicPartitions returns them
// in pages instead, sorted by topic name and partition. A full page ends with a cursor, the first partition that did
// not fit, which the client sends in its next request. The broker keeps no state between pages.

// describeTopicPartitions handles DescribeTopicPartitions (key 75, version 0), which returns
// paginated topic metadata, including eligible leader replicas (KIP-966).
func (c call) describeTopicPartitions() {
	req := c.msg.(*kmsg.DescribeTopicPartitionsRequest)
	resp := kmsg.NewPtrDescribeTopicPartitionsResponse()
	img := c.image()
	limit := int(c.s.cfg.Settings.Int(config.MaxRequestPartitionSizeLimit))
	// A page has at least one partition, so that a client always makes progress.
	left := min(limit, max(1, int(req.ResponsePartitionLimit)))
	from := ""
	first := int32(0)
	if req.Cursor != nil {
		from = req.Cursor.Topic
		first = req.Cursor.Partition
		if first < 0 || !mentions(req, from) {
			c.fail(req, kerr.InvalidRequest)
			return
		}
	}
	var rejected []string
	for name := range requestedTopics(img, req, from) {
		// A listing of all topics silently omits the topics that the client may not describe. A topic that the client
		// has named gets an error, whether or not it exists.
		if len(req.Topics) == 0 {
			if !c.mayQuiet(acl.Describe, acl.Topic, name) {
				continue
			}
		} else if !c.may(acl.Describe, acl.Topic, name) {
			rejected = append(rejected, name)
			continue
		}
		if left == 0 {
			resp.NextCursor = cursor(name, 0)
			break
		}
		t, ok := img.Topic(name)
		if !ok {
			missing := unknownTopic(name)
			missing.AuthorizedOperations = c.operations(acl.Topic, name)
			resp.Topics = append(resp.Topics, missing)
			continue
		}
		// The cursor's partition applies only to the cursor's topic.
		start := int32(0)
		if name == from {
			start = first
		}
		dt := describeTopic(t)
		dt.AuthorizedOperations = c.operations(acl.Topic, name)
		for index, p := range t.Partitions() {
			if index < start {
				continue
			}
			if left == 0 {
				resp.NextCursor = cursor(name, index)
				break
			}
			left--
			dt.Partitions = append(dt.Partitions, c.describePartition(img, index, p))
		}
		resp.Topics = append(resp.Topics, dt)
		if resp.NextCursor != nil {
			break
		}
	}
	for _, name := range rejected {
		resp.Topics = append(resp.Topics, deniedTopic(name))
	}
	c.reply(resp)
}

func deniedTopic(name string) kmsg.DescribeTopicPartitionsResponseTopic {
	t := kmsg.NewDescribeTopicPartitionsResponseTopic()
	t.ErrorCode = denied(acl.Topic).Code
	t.Topic = &name
	t.AuthorizedOperations = opsOmitted
	return t
}

// mentions reports whether a request covers a topic, either by name or because it requests all
// topics.
func mentions(req *kmsg.DescribeTopicPartitionsRequest, topic string) bool {
	return len(req.Topics) == 0 ||
		slices.ContainsFunc(req.Topics, func(t kmsg.DescribeTopicPartitionsRequestTopic) bool {
			return t.Topic == topic
		})
}

// fail responds with the same error for every requested topic.
func (c call) fail(req *kmsg.DescribeTopicPartitionsRequest, err *kerr.Error) {
	resp := kmsg.NewPtrDescribeTopicPartitionsResponse()
	for _, rt := range req.Topics {
		t := unknownTopic(rt.Topic)
		t.ErrorCode = err.Code
		resp.Topics = append(resp.Topics, t)
	}
	c.reply(resp)
}

// requestedTopics returns the sorted names of the requested topics, or of all topics, starting at
// the cursor.
func requestedTopics(img *image.Image, req *kmsg.DescribeTopicPartitionsRequest, from string) iter.Seq[string] {
	if len(req.Topics) == 0 {
		return func(yield func(string) bool) {
			for t := range img.TopicsFrom(from) {
				if !yield(t.Name) {
					return
				}
			}
		}
	}
	var names []string
	for _, rt := range req.Topics {
		if rt.Topic >= from {
			names = append(names, rt.Topic)
		}
	}
	slices.SortFunc(names, strings.Compare)
	return slices.Values(slices.Compact(names))
}

func cursor(topic string, partition int32) *kmsg.DescribeTopicPartitionsResponseNextCursor {
	n := kmsg.NewDescribeTopicPartitionsResponseNextCursor()
	n.Topic = topic
	n.Partition = partition
	return &n
}

func unknownTopic(name string) kmsg.DescribeTopicPartitionsResponseTopic {
	t := kmsg.NewDescribeTopicPartitionsResponseTopic()
	t.ErrorCode = kerr.UnknownTopicOrPartition.Code
	t.Topic = &name
	if model.CheckTopicName(name) != nil {
		t.ErrorCode = kerr.InvalidTopicException.Code
	}
	t.IsInternal = model.InternalTopic(name)
	t.AuthorizedOperations = opsOmitted
	return t
}

func describeTopic(t *image.Topic) kmsg.DescribeTopicPartitionsResponseTopic {
	name := t.Name
	dt := kmsg.NewDescribeTopicPartitionsResponseTopic()
	dt.Topic = &name
	dt.TopicID = t.ID
	dt.IsInternal = model.InternalTopic(name)
	return dt
}

func (c call) describePartition(
	img *image.Image, index int32, p *image.Partition,
) kmsg.DescribeTopicPartitionsResponseTopicPartition {
	dp := kmsg.NewDescribeTopicPartitionsResponseTopicPartition()
	listener := c.Conn().Listener()
	dp.Partition = index
	dp.LeaderID = int32(reachable(img, p, listener))
	dp.LeaderEpoch = int32(p.LeaderEpoch)
	dp.Replicas = ids(p.Replicas)
	dp.ISR = ids(p.ISR)
	dp.EligibleLeaderReplicas = ids(p.ELR)
	dp.LastKnownELR = ids(p.LastKnownELR)
	dp.OfflineReplicas = offline(img, p, listener)
	return dp
}
