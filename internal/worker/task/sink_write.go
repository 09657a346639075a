package task

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
)

// This file converts the records of a poll, passes them to the connector's Put, and advances the sink's positions. A
// failure keeps the progress before it: if the third of five records is malformed, the first two are still written and
// can be committed, so each restart begins at the bad record and does not write duplicates.
//
// Throughout, batch has the records as fetched, and records has the converted subset that the connector gets.

func origin(r *kgo.Record) connect.Origin {
	return connect.Origin{
		TopicPartition: connect.TopicPartition{Topic: r.Topic, Partition: r.Partition},
		Offset:         r.Offset,
	}
}

// convert returns the records for the sink, and the number n of fetched records that it has processed. If a record
// fails and may not be skipped, n is its index, and the records before it are still returned.
func (s *sink) convert(ctx context.Context, batch []*kgo.Record) (records []*connect.SinkRecord, n int, _ error) {
	records = make([]*connect.SinkRecord, 0, len(batch))
	var assignment connect.Assignment
	for i, in := range batch {
		if i == 0 || batch[i-1].Partition != in.Partition || batch[i-1].Topic != in.Topic {
			assignment = s.partitions[origin(in).TopicPartition].assignment
		}
		if in.Attrs.IsControl() || s.precedesStart(ctx, in, assignment.TopicID) {
			continue
		}
		out, failure := s.decode(ctx, in, assignment)
		if failure != nil {
			if err := s.skip(ctx, in, failure); err != nil {
				return records, i, err
			}
			s.audit.auditor.Skipped(origin(in))
		} else if out != nil {
			records = append(records, out)
		}
	}
	return records, len(batch), nil
}

// decode runs the converters and transforms. It returns no record if one fails or filters it out.
func (s *sink) decode(
	ctx context.Context, in *kgo.Record, assignment connect.Assignment,
) (*connect.SinkRecord, *RecordError) {
	out := &connect.SinkRecord{
		Origin:      origin(in),
		Size:        int(size(in)),
		LeaderEpoch: in.LeaderEpoch,
		Assignment:  assignment,
	}
	keep, failure := s.pipeline.decode(ctx, in, out)
	if failure != nil {
		keep, failure = s.pipeline.retry(ctx, failure, func() (bool, *RecordError) {
			return s.pipeline.decode(ctx, in, out)
		})
	}
	if failure != nil {
		failure.key = out.Key
		failure.value = out.Value
	}
	if failure != nil || !keep {
		return nil, failure
	}
	return out, nil
}

// write passes the converted records of a batch to the sink, and advances past the batch. bad is the
// error of the record that follows it, or nil.
func (s *sink) write(ctx context.Context, batch []*kgo.Record, records []*connect.SinkRecord, bad error) error {
	if len(records) > 0 {
		// During Put, Reject looks up the original bytes of a record in s.batch.
		s.batch = batch
		s.index = nil

		count := len(records)
		bytes := totalSize(records)
		first := records[0].Origin
		skipped := s.Meter.skipped.Load()

		err := s.put(ctx, records)
		s.batch = nil
		s.index = nil
		if written := s.keepWritten(records, err); written > 0 {
			s.countWritten(written, totalSize(records[:written]), skipped)
			if written < count {
				count -= written
				first = records[written].Origin
			}
		}
		// A RecordError already names its record. Any other error gets the position of the unwritten records.
		if failure := (*RecordError)(nil); errors.As(err, &failure) {
			return putError{err}
		} else if err != nil {
			return putError{fmt.Errorf("cannot write %d records starting with %s: %w", count, first, err)}
		}
		s.countWritten(count, bytes, skipped)
	}

	// Advance each partition past its last record in the batch, once nothing of it can be lost.
	if err := s.awaitDeadLetters(); err != nil {
		return err
	}
	for i, r := range batch {
		if i == len(batch)-1 || batch[i+1].Partition != r.Partition || batch[i+1].Topic != r.Topic {
			s.partitions[origin(r).TopicPartition].advance(r.Offset, r.LeaderEpoch)
		}
	}
	if err := s.flush(ctx); err != nil {
		return err
	}
	s.updateLag(ctx)
	if bad == nil {
		s.Healthy()
	}
	return bad
}

func totalSize(records []*connect.SinkRecord) (bytes int) {
	for _, r := range records {
		bytes += r.Size
	}
	return bytes
}

// countWritten adds the records of a Put to the meter, less the records that the sink has rejected during the call.
// skipped is the meter's count of skipped records before the Put.
func (s *sink) countWritten(records, bytes int, skipped int64) {
	s.Meter.records.Add(max(0, int64(records)-(s.Meter.skipped.Load()-skipped)))
	s.Meter.bytes.Add(int64(bytes))
	s.Meter.lastRecord.Store(time.Now().UnixMilli())
}

// keepWritten makes the records that a failed Put has written safe to commit, and returns their number.
//
// It does not apply to a BufferedSink, where only Flush tells what is stored.
func (s *sink) keepWritten(records []*connect.SinkRecord, err error) int {
	var partial connect.PartialError
	_, buffered := s.sink.(connect.BufferedSink)
	if buffered || !errors.As(err, &partial) || s.awaitDeadLetters() != nil {
		return 0
	}
	written := records[:max(0, min(partial.Written, len(records)))]
	for _, r := range written {
		p := s.partitions[r.Origin.TopicPartition]
		p.advance(r.Origin.Offset, r.LeaderEpoch)
		p.safe = p.next
	}
	return len(written)
}

func (s *sink) put(ctx context.Context, records []*connect.SinkRecord) error {
	defer s.Meter.await(waitingForSink)()
	return withoutValues(s.sink.Put(ctx, records), records)
}

// CountPartitions implements connect.PartitionCounter.
func (s *sink) CountPartitions(ctx context.Context, topic string) (int32, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	return partitionCount(ctx, s.client(), topic)
}
