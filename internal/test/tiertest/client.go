package tiertest

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/test/wait"
)

// The timestamps with which ListOffsets asks for special offsets.
const (
	Latest        = -1
	Earliest      = -2
	EarliestLocal = -4
	LatestTiered  = -5
	FirstPending  = -6
)

const (
	// valueBytes is the size of the values of Produce.
	valueBytes = 1000
	// segmentBytes makes a segment hold about 15 such records.
	segmentBytes = 16 << 10
)

// Tiered returns the configs of a topic that has small segments, and keeps only the active one locally.
func Tiered() Props {
	return Props{
		"remote.storage.enable":  "true",
		"internal.segment.bytes": fmt.Sprint(segmentBytes),
		"local.retention.bytes":  "1",
		"file.delete.delay.ms":   "0",
	}
}

// Client returns a client that is closed with the test. It produces small, uncompressed batches to the
// partition that a record names.
func (c *Cluster) Client(opts ...kgo.Opt) *kgo.Client {
	c.T.Helper()
	base := []kgo.Opt{
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(segmentBytes / 4),
	}
	return c.Cluster.Client(append(base, opts...)...)
}

// Value returns the value of the record with the given number.
func Value(number int) string {
	text := fmt.Sprint(number)
	return text + strings.Repeat(".", valueBytes-len(text))
}

// Produce writes the records with the numbers from first up to, but not including, end.
func (c *Cluster) Produce(topic string, partition int32, first, end int) {
	c.T.Helper()
	var records []*kgo.Record
	for number := first; number < end; number++ {
		records = append(records, &kgo.Record{Topic: topic, Partition: partition, Value: []byte(Value(number))})
	}
	client := c.Client()
	defer client.Close()
	if err := client.ProduceSync(c.Context(), records...).FirstErr(); err != nil {
		c.T.Fatalf("producing to %s: %v", topic, err)
	}
}

// Consume reads at least n committed records from the given offset on. A reset of the offset fails the test.
func (c *Cluster) Consume(topic string, partition int32, offset int64, n int) []*kgo.Record {
	c.T.Helper()
	client := c.Client(
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().At(offset)}}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	)
	defer client.Close()
	ctx := c.Context()
	var records []*kgo.Record
	for len(records) < n {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			c.T.Fatalf("after %d of %d records of %s: %v", len(records), n, topic, err)
		}
		records = append(records, fetches.Records()...)
	}
	return records
}

// Expect checks that a partition has, from the offset first on, the records that Produce wrote with the
// same numbers. It counts offsets without the gaps of restores.
func (c *Cluster) Expect(topic string, partition int32, first, end int) {
	c.T.Helper()
	gaps := gap.OfPartition(c.Running().Image(), model.TopicPartition{Topic: topic, Partition: partition})
	for i, r := range c.Consume(topic, partition, gaps.Move(0, int64(first)), end-first) {
		if number := first + i; r.Offset != gaps.Move(0, int64(number)) || string(r.Value) != Value(number) {
			c.T.Fatalf("offset %d of %s has %.10s, want record %d at its own offset", r.Offset, topic, r.Value, number)
		}
	}
}

// Offset returns the answer of ListOffsets to a timestamp. It retries errors.
func (c *Cluster) Offset(topic string, partition int32, timestamp int64) int64 {
	c.T.Helper()
	client := c.Client()
	defer client.Close()
	asked := kmsg.NewListOffsetsRequestTopicPartition()
	asked.Partition = partition
	asked.Timestamp = timestamp
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{
		{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{asked}},
	}
	var offset int64
	wait.Until(c.T, "an offset of "+topic, func() bool {
		resp, err := req.RequestWith(c.Context(), client)
		if err != nil {
			return false
		}
		answer := resp.Topics[0].Partitions[0]
		offset = answer.Offset
		return kerr.ErrorForCode(answer.ErrorCode) == nil
	})
	return offset
}
