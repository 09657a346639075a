package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/bench/rig"
)

// serving waits until every partition of the topics returns its end offset. It returns the elapsed
// and CPU time since the broker started.
func serving(ctx context.Context, r *rig.Broker, topics ...string) (result, error) {
	cl, err := kgo.NewClient(
		kgo.SeedBrokers(r.Addr),
		kgo.MetadataMinAge(20*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
	)
	if err != nil {
		return result{}, err
	}
	defer cl.Close()
	if err := r.Poll(ctx, r.Accepts); err != nil { // avoids the client's backoff after a failed dial
		return result{}, err
	}
	err = r.Poll(ctx, func() error { return ends(ctx, cl, topics) })
	return result{time.Since(r.Started), r.CPU()}, err
}

// ends requests the end offsets of all partitions of the topics, and returns an error unless all
// are positive.
func ends(ctx context.Context, cl *kgo.Client, topics []string) error {
	meta := kmsg.NewPtrMetadataRequest()
	for _, name := range topics {
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = &name
		meta.Topics = append(meta.Topics, t)
	}
	resp, err := meta.RequestWith(ctx, cl)
	if err != nil {
		return err
	}
	req := kmsg.NewPtrListOffsetsRequest()
	for _, t := range resp.Topics {
		if t.ErrorCode != 0 {
			return fmt.Errorf("metadata of %s: code %d", *t.Topic, t.ErrorCode)
		}
		lt := kmsg.NewListOffsetsRequestTopic()
		lt.Topic = *t.Topic
		for _, p := range t.Partitions {
			lp := kmsg.NewListOffsetsRequestTopicPartition()
			lp.Partition = p.Partition
			lp.Timestamp = -1
			lt.Partitions = append(lt.Partitions, lp)
		}
		req.Topics = append(req.Topics, lt)
	}
	listed, err := req.RequestWith(ctx, cl)
	if err != nil {
		return err
	}
	for _, t := range listed.Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 || p.Offset <= 0 {
				return fmt.Errorf("end of %s-%d: %d, code %d", t.Topic, p.Partition, p.Offset, p.ErrorCode)
			}
		}
	}
	return nil
}
