package instant

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	ongoing       = 1
	prepareCommit = 2
	prepareAbort  = 3
	orders        = "orders"
)

// A source is a broker whose coordinators' topics have one partition each. A test writes their records, which gives
// states that a real broker has for microseconds.
type source struct {
	t        *testing.T
	follower *Follower

	logs     map[string][]batch.Batch // each batch has one record
	epoch    int32
	diverges model.Offset // where the epochs before the current one end in __consumer_offsets
	ordersID model.UUID
	delay    time.Duration // of each fetch, which returns one batch
	cuts     int
	// afterCut is called once, between a cut and its first fetch.
	afterCut func()
}

func newSource(t *testing.T) *source {
	s := &source{t: t, logs: map[string][]batch.Batch{}, ordersID: model.UUID{9}}
	cluster := fetch.Cluster{Any: s, Broker: func(int32) kmsg.Requestor { return s }}
	s.follower = newFollower(cluster, batch.NewCodecs(), s.cut)
	t.Cleanup(s.follower.Close)
	if _, err := s.follower.Take(t.Context(), nil); err != nil { // so that the next cut is not void for lack of leaders
		t.Fatal(err)
	}
	return s
}

func idOf(topic string) model.UUID { return model.UUID{byte(len(topic))} }

func (s *source) end(topic string) model.Offset {
	if log := s.logs[topic]; len(log) > 0 {
		return log[len(log)-1].NextOffset()
	}
	return 0
}

func (s *source) cut(context.Context, []string) (standbyop.CutResponse, error) {
	s.cuts++
	topics := map[string]standbyop.CutTopic{orders: {ID: s.ordersID}}
	for _, name := range []string{model.OffsetsTopic, model.TxnTopic} {
		topics[name] = standbyop.CutTopic{ID: idOf(name), Partitions: []standbyop.CutPartition{{End: s.end(name)}}}
	}
	if after := s.afterCut; after != nil {
		s.afterCut = nil
		after()
	}
	return standbyop.CutResponse{Topics: topics}, nil
}

func (s *source) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	switch req := req.(type) {
	case *kmsg.MetadataRequest:
		resp := kmsg.NewPtrMetadataResponse()
		for _, t := range req.Topics {
			resp.Topics = append(resp.Topics, kmsg.MetadataResponseTopic{
				Topic: t.Topic, TopicID: idOf(*t.Topic),
				Partitions: []kmsg.MetadataResponseTopicPartition{{Leader: 1, LeaderEpoch: s.epoch}},
			})
		}
		return resp, nil
	case *kmsg.OffsetForLeaderEpochRequest:
		resp := kmsg.NewPtrOffsetForLeaderEpochResponse()
		for _, t := range req.Topics {
			p := kmsg.OffsetForLeaderEpochResponseTopicPartition{
				LeaderEpoch: t.Partitions[0].LeaderEpoch, EndOffset: int64(s.end(t.Topic)),
			}
			if t.Topic == model.OffsetsTopic && p.LeaderEpoch < s.epoch {
				p.EndOffset = int64(s.diverges)
			}
			resp.Topics = append(resp.Topics, kmsg.OffsetForLeaderEpochResponseTopic{
				Topic: t.Topic, Partitions: []kmsg.OffsetForLeaderEpochResponseTopicPartition{p},
			})
		}
		return resp, nil
	case *kmsg.FetchRequest:
		return s.fetch(req), retry.Sleep(ctx, s.delay)
	}
	return nil, kerr.UnsupportedVersion
}

func (s *source) fetch(req *kmsg.FetchRequest) *kmsg.FetchResponse {
	resp := kmsg.NewPtrFetchResponse()
	for _, t := range req.Topics {
		p := kmsg.FetchResponseTopicPartition{HighWatermark: int64(s.end(t.Topic))}
		if t.Partitions[0].CurrentLeaderEpoch != s.epoch {
			p.ErrorCode = kerr.FencedLeaderEpoch.Code
		}
		for _, b := range s.logs[t.Topic] {
			if int64(b.BaseOffset()) >= t.Partitions[0].FetchOffset && (s.delay == 0 || p.RecordBatches == nil) {
				p.RecordBatches = append(p.RecordBatches, b...)
			}
		}
		resp.Topics = append(resp.Topics,
			kmsg.FetchResponseTopic{Topic: t.Topic, Partitions: []kmsg.FetchResponseTopicPartition{p}})
	}
	return resp
}

func (s *source) add(topic string, b batch.Batch) {
	b.SetBaseOffset(s.end(topic))
	b.SetLeaderEpoch(model.Epoch(s.epoch))
	s.logs[topic] = append(s.logs[topic], b)
}

// write appends a record, in a transaction unless the producer is negative.
func (s *source) write(topic string, producer int64, key, value []byte) {
	opts := batch.Plain(0, 0)
	if producer >= 0 {
		opts.Producer = model.Producer{ID: producer}
		opts.Sequence = 0
		opts.Transactional = true
	}
	var builder batch.Builder
	builder.Reset(opts)
	builder.Add(0, key, value)
	b, err := builder.Build()
	if err != nil {
		s.t.Fatal(err)
	}
	s.add(topic, b)
}

func offsetKey(group string) []byte {
	return (&kmsg.OffsetCommitKey{Version: 1, Group: group, Topic: orders}).AppendTo(nil)
}

func (s *source) commitIn(producer int64, group string, offset int64) {
	value := kmsg.OffsetCommitValue{Version: 4, Offset: offset, TopicID: s.ordersID}
	s.write(model.OffsetsTopic, producer, offsetKey(group), value.AppendTo(nil))
}

func (s *source) commit(group string, offset int64) { s.commitIn(-1, group, offset) }

func (s *source) delete(group string) { s.write(model.OffsetsTopic, -1, offsetKey(group), nil) }

func (s *source) marker(producer int64, commit bool) {
	s.add(model.OffsetsTopic, batch.EndTxnMarker(model.Producer{ID: producer}, commit, 0, 0))
}

func transactionKey(producer int64) []byte {
	key := record.TransactionLogKey{TransactionalID: string(rune('a' + producer))}
	return key.Append([]byte{0, 0}, 0)
}

// decide writes the state of a transaction that has records and offsets.
func (s *source) decide(producer int64, status int8) {
	value := record.NewTransactionLogValue()
	value.ProducerID = producer
	value.TransactionStatus = status
	value.TransactionPartitions = []record.TransactionPartitions{
		{Topic: orders, PartitionIDs: []int32{0}}, {Topic: model.OffsetsTopic, PartitionIDs: []int32{0}},
	}
	s.write(model.TxnTopic, -1, transactionKey(producer), value.Append([]byte{0, 0}, 0))
}

// compact removes records of __consumer_offsets.
func (s *source) compact(offsets ...model.Offset) {
	s.logs[model.OffsetsTopic] = slices.DeleteFunc(s.logs[model.OffsetsTopic], func(b batch.Batch) bool {
		return slices.Contains(offsets, b.BaseOffset())
	})
}

// truncate elects a leader that has __consumer_offsets only below an offset.
func (s *source) truncate(offset model.Offset) {
	s.epoch++
	s.diverges = offset
	s.logs[model.OffsetsTopic] = s.logs[model.OffsetsTopic][:offset]
}
