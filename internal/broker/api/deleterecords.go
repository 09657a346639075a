package api

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/acl"
)

// DeleteRecords removes the records below an offset without waiting for retention. Moving only the leader's log start
// offset would not be enough, because the records would reappear if a follower were elected next. So the response waits
// for the live followers, and reports the lowest log start offset among the replicas (the low watermark).

// deleteRecords handles DeleteRecords (key 21, versions 0 to 2, KIP-107), which advances the log
// start offset on all live replicas of each partition.
func (c call) deleteRecords() {
	req := c.msg.(*kmsg.DeleteRecordsRequest)
	resp := kmsg.NewPtrDeleteRecordsResponse()
	img := c.image()
	type response struct {
		err error
		*broker.Deletion
	}
	var list []*broker.Deletion
	results := make(map[model.TopicPartition]response)

	// Check each partition, and collect the deletions.
	for _, rt := range req.Topics {
		for _, rp := range rt.Partitions {
			tp := model.TopicPartition{Topic: rt.Topic, Partition: rp.Partition}
			if a, twice := results[tp]; twice { // for a duplicate partition the last offset wins, and there is one result
				if a.Deletion != nil {
					a.To = model.Offset(rp.Offset)
				}
				continue
			}
			if !c.may(acl.Delete, acl.Topic, rt.Topic) {
				results[tp] = response{err: denied(acl.Topic)}
				continue
			}
			p, err := c.s.partition(img, rt.Topic, rp.Partition)
			// The records of internal topics are the coordinators' state.
			if err == nil && model.InternalTopic(rt.Topic) {
				err = kerr.InvalidTopicException
			}
			if err != nil {
				results[tp] = response{err: err}
				continue
			}
			d := &broker.Deletion{Partition: p, To: model.Offset(rp.Offset), By: c.principal().String()}
			list = append(list, d)
			results[tp] = response{Deletion: d}
		}
	}

	// Run all deletions under one timeout. The wait does not count against the client's request quota.
	ctx, cancel := context.WithTimeout(c.s.ctx, time.Duration(req.TimeoutMillis)*time.Millisecond)
	defer cancel()
	c.usage.exclude(func() { c.s.cfg.Broker.DeleteRecords(ctx, list) })

	// Respond in the order of the request. A result is removed when it is used, so a duplicate partition appears once.
	for _, rt := range req.Topics {
		t := kmsg.NewDeleteRecordsResponseTopic()
		t.Topic = rt.Topic
		for _, rp := range rt.Partitions {
			tp := model.TopicPartition{Topic: rt.Topic, Partition: rp.Partition}
			a, ok := results[tp]
			if !ok {
				continue
			}
			delete(results, tp)
			out := kmsg.NewDeleteRecordsResponseTopicPartition()
			out.Partition = rp.Partition
			out.LowWatermark = -1
			if a.Deletion != nil {
				out.LowWatermark = int64(a.Low)
				a.err = a.Err
			}
			out.ErrorCode = code(a.err)
			t.Partitions = append(t.Partitions, out)
		}
		if len(t.Partitions) > 0 {
			resp.Topics = append(resp.Topics, t)
		}
	}
	c.reply(resp)
}
