package fetch

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/batch"
)

// scanBytes is the size of the fetches of ScanRange.
const scanBytes = 1 << 20

// ScanRange is ReadRange for a caller that retains neither a record nor its bytes. It decompresses through a small
// buffer, which is much faster for records that compress well. A record may lack its attributes and its producer.
func ScanRange(
	ctx context.Context, topic *Topic, partition int32, bounds Range, cfg Config, each func(*kgo.Record) error,
) error {
	cfg.keepsBatches = true
	s := scanner{codecs: batch.NewCodecs(), end: bounds.To, each: each}
	return pollRange(ctx, topic, partition, bounds, cfg, s.scan)
}

type scanner struct {
	codecs *batch.Codecs
	end    int64
	each   func(*kgo.Record) error
	record kgo.Record
}

func (s *scanner) scan(u *Update) error {
	if u.undecoded == nil {
		return u.eachRecord(s.each)
	}
	s.record.Topic = u.undecoded.Cursor.Topic
	s.record.Partition = u.Partition
	for _, b := range u.undecoded.Batches {
		s.record.LeaderEpoch = int32(b.Data.LeaderEpoch())
		for in, err := range b.Records(s.codecs, 0) {
			switch offset := int64(in.Offset); {
			case err != nil:
				return fmt.Errorf("batch at offset %d: %w", b.Data.BaseOffset(), err)
			case offset >= s.end:
				return nil
			case offset < u.undecoded.From:
				continue
			}
			if err := s.each(s.convert(&in)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *scanner) convert(in *batch.Record) *kgo.Record {
	out := &s.record
	out.Offset = int64(in.Offset)
	out.Timestamp = time.UnixMilli(in.Timestamp)
	out.Key = in.Key
	out.Value = in.Value
	out.Headers = out.Headers[:0]
	for _, h := range in.Headers {
		out.Headers = append(out.Headers, kgo.RecordHeader{Key: h.Key, Value: h.Value})
	}
	return out
}
