package connecttest

import (
	"context"
	"fmt"

	"ottla.dev/ottla/connect"
)

// SinkTask is a connect.SinkTask that collects rejected records and losses.
type SinkTask struct {
	Tolerate bool // as errors.tolerance=all
	Rejected []*connect.SinkRecord
	// Losses has the message of each lasting warning, by partition and kind, such as "orders-0 truncate".
	Losses map[string]string
	// Partitions is the number of partitions of each topic. Zero means one.
	Partitions int32
}

// CountPartitions implements connect.PartitionCounter.
func (t *SinkTask) CountPartitions(context.Context, string) (int32, error) {
	return max(t.Partitions, 1), nil
}

// ReportLoss implements connect.LossReporter.
func (t *SinkTask) ReportLoss(partition connect.TopicPartition, kind, message string) {
	if t.Losses == nil {
		t.Losses = map[string]string{}
	}
	t.Losses[partition.String()+" "+kind] = message
}

// RetractLoss implements connect.LossReporter.
func (t *SinkTask) RetractLoss(partition connect.TopicPartition, kind string) {
	delete(t.Losses, partition.String()+" "+kind)
}

// Reject records r, and returns an error unless Tolerate is set.
func (t *SinkTask) Reject(_ context.Context, r *connect.SinkRecord, cause error) error {
	t.Rejected = append(t.Rejected, r)
	if t.Tolerate {
		return nil
	}
	return fmt.Errorf("record %v: %w", r.Origin, cause)
}

// SinkRecords returns records with consecutive offsets, starting at first.
func SinkRecords(first int64, records ...connect.Record) []*connect.SinkRecord {
	out := make([]*connect.SinkRecord, len(records))
	for i, r := range records {
		r.HasPartition = true
		partition := connect.TopicPartition{Topic: r.Topic, Partition: r.Partition}
		out[i] = &connect.SinkRecord{
			Record: r,
			Origin: connect.Origin{TopicPartition: partition, Offset: first + int64(i)},
		}
	}
	return out
}
