package api

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/acl"
)

// offsetForLeaderEpoch handles OffsetForLeaderEpoch (key 23, versions 2 to 4), which returns the
// end offset of a leader epoch so that clients can detect log truncation (KIP-320).
func (c call) offsetForLeaderEpoch() {
	req := c.msg.(*kmsg.OffsetForLeaderEpochRequest)
	resp := kmsg.NewPtrOffsetForLeaderEpochResponse()
	img := c.image()
	member := c.mayClusterQuiet(acl.ClusterAction)
	for _, rt := range req.Topics {
		may := member || c.may(acl.Describe, acl.Topic, rt.Topic)
		t := kmsg.NewOffsetForLeaderEpochResponseTopic()
		t.Topic = rt.Topic
		for _, rp := range rt.Partitions {
			out := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
			out.Partition = rp.Partition
			out.LeaderEpoch = -1
			out.EndOffset = -1
			p, err := c.s.partition(img, rt.Topic, rp.Partition)
			if !may {
				err = denied(acl.Topic)
			}
			if err == nil && member && p.ReportCleanedOffset(&rp.UnknownTags, &out.UnknownTags) {
				t.Partitions = append(t.Partitions, out)
				continue
			}
			if err == nil {
				_, err = p.Lead(model.Epoch(rp.CurrentLeaderEpoch))
			}
			if err == nil {
				err = epochEnd(p, model.Epoch(rp.LeaderEpoch), &out)
			}
			out.ErrorCode = code(err)
			t.Partitions = append(t.Partitions, out)
		}
		resp.Topics = append(resp.Topics, t)
	}
	c.reply(resp)
}

// epochEnd looks up one partition. While its history is uncertain, the error makes clients try again.
func epochEnd(p *broker.Partition, asked model.Epoch, out *kmsg.OffsetForLeaderEpochResponseTopicPartition) error {
	epoch, end, err := p.EpochEnd(asked)
	if err != nil || p.HistoryIncomplete() {
		return broker.ErrNotLeader
	}
	out.LeaderEpoch = int32(epoch)
	out.EndOffset = int64(end)
	return nil
}
