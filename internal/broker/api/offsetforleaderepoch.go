package api

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/acl"
)

// Say a consumer has read up to offset 120 in leader epoch 3, and an unclean election then starts epoch 4 at offset
// 100. If the consumer just continued, it would skip the new records at offsets 100 to 119. So after a leader change it
// asks where epoch 3 ends, and learns of the truncation from the response.

// offsetForLeaderEpoch handles OffsetForLeaderEpoch (key 23, versions 2 to 4), which returns the
// end offset of a leader epoch so that clients can detect log truncation (KIP-320).
func (c call) offsetForLeaderEpoch() {
	req := c.msg.(*kmsg.OffsetForLeaderEpochRequest)
	resp := kmsg.NewPtrOffsetForLeaderEpochResponse()
	img := c.image()
	// Brokers send this request too, and need no ACL on the topics.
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
			// With a tagged field, an Ottla broker asks instead how far this replica is compacted. Followers respond to
			// that too, so it precedes the check for leadership.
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

// epochEnd looks up the end of an epoch in one partition.
func epochEnd(p *broker.Partition, asked model.Epoch, out *kmsg.OffsetForLeaderEpochResponseTopicPartition) error {
	epoch, end, err := p.EpochEnd(asked)
	// A leader that has lost records to corruption is about to be replaced by a replica that may have them. Its epochs
	// must not make any reader truncate, so it returns an error on which clients retry.
	if err != nil || p.HistoryIncomplete() {
		return broker.ErrNotLeader
	}
	out.LeaderEpoch = int32(epoch)
	out.EndOffset = int64(end)
	return nil
}
