package audit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file is the minimal producer with which a Writer sends a batch of audit lines. It finds the leader in the node's
// own metadata image, and connects to it through the inter-broker listener. It makes one attempt, and Writer.flush
// repeats a failed batch. There is no producer ID, so a retry after a lost response duplicates the lines.

// sendTimeout limits one attempt to write a batch.
const sendTimeout = 10 * time.Second

// produceVersion is the last Produce version that identifies topics by name.
const produceVersion = 12

// send produces lines as one batch and waits for all in-sync replicas (acks=all).
func (t *Writer) send(ctx context.Context, lines []line) error {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	addr, partition, err := t.leader()
	if err != nil {
		return err
	}
	req, err := t.request(partition, lines)
	if err != nil {
		return err
	}
	c, err := t.conns.Get(ctx, addr)
	if err != nil {
		return err
	}
	resp, err := c.Do(ctx, req)
	if err != nil {
		t.conns.Drop(addr, c)
		return err
	}
	// The request has one partition, so the first result is the only result.
	for _, topic := range resp.(*kmsg.ProduceResponse).Topics {
		for _, p := range topic.Partitions {
			return kerr.ErrorForCode(p.ErrorCode)
		}
	}
	return fmt.Errorf("the Produce response from %s contains no partition", addr)
}

// isFinal reports whether err is permanent, so that retrying the batch cannot succeed.
func isFinal(err error) bool {
	return errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) ||
		errors.Is(err, kerr.InvalidRecord)
}

// leader returns this node's partition of the audit topic and the address of its leader.
func (t *Writer) leader() (addr string, partition int32, err error) {
	img := t.cfg.Image()
	topic, ok := img.Topic(t.cfg.Topic)
	if !ok || topic.NumPartitions() == 0 {
		return "", 0, fmt.Errorf("topic %s does not exist; create it", t.cfg.Topic)
	}
	// A node writes all its lines to one partition, which keeps them in order.
	partition = int32(int(t.cfg.Node) % topic.NumPartitions())
	p, ok := topic.Partition(partition)
	if !ok || p.Leader < 0 {
		return "", 0, fmt.Errorf("partition %d has no leader", partition)
	}
	b, ok := img.Broker(p.Leader)
	if !ok {
		return "", 0, fmt.Errorf("broker %d, which leads partition %d, is not registered", p.Leader, partition)
	}
	ep, ok := b.Endpoint(t.cfg.Listener)
	if !ok {
		return "", 0, fmt.Errorf("broker %d has no listener %s (inter.broker.listener.name)", p.Leader, t.cfg.Listener)
	}
	return ep.Address(), partition, nil
}

// request builds a Produce request with one record for each line. A record's timestamp is the time at which its line
// was logged, however long the line has been queued.
func (t *Writer) request(partition int32, lines []line) (*kmsg.ProduceRequest, error) {
	var b batch.Builder
	b.Reset(batch.Plain(0, model.NoEpoch))
	for _, l := range lines {
		b.Add(l.at.UnixMilli(), nil, l.text)
	}
	records, err := b.Build()
	if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrProduceRequest()
	req.SetVersion(produceVersion)
	req.Acks = -1
	req.TimeoutMillis = int32(sendTimeout.Milliseconds())
	topic := kmsg.NewProduceRequestTopic()
	p := kmsg.NewProduceRequestTopicPartition()
	topic.Topic = t.cfg.Topic
	p.Partition = partition
	p.Records = records
	topic.Partitions = append(topic.Partitions, p)
	req.Topics = append(req.Topics, topic)
	return req, nil
}
