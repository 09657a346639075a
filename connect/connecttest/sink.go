package connecttest

import (
	"context"
	"fmt"

	"ottla.dev/ottla/connect"
)

// SinkTask is a connect.SinkTask that collects rejected records.
type SinkTask struct {
	Tolerate bool // as errors.tolerance=all
	Rejected []*connect.SinkRecord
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
