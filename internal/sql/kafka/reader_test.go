package kafka

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sql"
)

// requestor is a broker made of a function.
type requestor func(context.Context, kmsg.Request) (kmsg.Response, error)

func (r requestor) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return r(ctx, req)
}

// openReader reads offsets 0 to 2 of each partition of the topic "t". leaders returns their leaders.
func openReader(t *testing.T, timeout time.Duration, leaders func() []fetch.Leader, brokers ...requestor) *reader {
	t.Helper()
	metadata := func(context.Context, kmsg.Request) (kmsg.Response, error) {
		topic := kmsg.MetadataResponseTopic{Topic: new("t")}
		for id, leader := range leaders() {
			p := kmsg.MetadataResponseTopicPartition{Partition: int32(id), Leader: leader.ID, LeaderEpoch: leader.Epoch}
			topic.Partitions = append(topic.Partitions, p)
		}
		return &kmsg.MetadataResponse{Topics: []kmsg.MetadataResponseTopic{topic}}, nil
	}
	cluster := fetch.Cluster{Any: requestor(metadata), Broker: func(id int32) kmsg.Requestor { return brokers[id] }}
	topic := fetch.NewTopic(cluster, "t")
	if err := topic.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	r := &reader{Request: sql.Request{Topic: "t"}, timeout: timeout, partitions: map[int32]*partition{}}
	for id := range leaders() {
		r.newPartition(int32(id)).end = 3
	}
	r.start(topic)
	t.Cleanup(r.fetcher.Close)
	return r
}

func fetchResponse(partitions ...kmsg.FetchResponseTopicPartition) *kmsg.FetchResponse {
	return &kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{{Topic: "t", Partitions: partitions}}}
}

// nextRecords responds with one record of each requested partition.
func nextRecords(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	var partitions []kmsg.FetchResponseTopicPartition
	for _, p := range req.(*kmsg.FetchRequest).Topics[0].Partitions {
		b := batch.NewCodecs().NewBuilder(batch.Plain(model.Offset(p.FetchOffset), 0))
		b.Add(0, nil, []byte("v"))
		built, err := b.Build()
		if err != nil {
			return nil, err
		}
		partitions = append(partitions, kmsg.FetchResponseTopicPartition{
			Partition:        p.Partition,
			HighWatermark:    3,
			LastStableOffset: 3,
			RecordBatches:    built,
		})
	}
	return fetchResponse(partitions...), nil
}

// pollUntilError polls until the query fails, and returns the message.
func pollUntilError(t *testing.T, r *reader) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		f, err := r.Poll(ctx)
		if err != nil {
			return err.Error()
		}
		if f.Remaining == 0 {
			t.Fatal("the query has ended without an error")
		}
	}
}

func TestTruncationFailsTheQuery(t *testing.T) {
	var epoch atomic.Int32
	leader := func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
		fetchReq, isFetch := req.(*kmsg.FetchRequest)
		if !isFetch { // the new leader has only offset 0 of the old epoch
			partitions := []kmsg.OffsetForLeaderEpochResponseTopicPartition{{EndOffset: 1}}
			topics := []kmsg.OffsetForLeaderEpochResponseTopic{{Topic: "t", Partitions: partitions}}
			return &kmsg.OffsetForLeaderEpochResponse{Topics: topics}, nil
		}
		if p := fetchReq.Topics[0].Partitions[0]; p.FetchOffset == 2 && p.CurrentLeaderEpoch == 0 {
			epoch.Store(1)
			return fetchResponse(kmsg.FetchResponseTopicPartition{ErrorCode: kerr.FencedLeaderEpoch.Code}), nil
		}
		return nextRecords(ctx, req)
	}
	r := openReader(t, time.Hour, func() []fetch.Leader { return []fetch.Leader{{Epoch: epoch.Load()}} }, leader)
	want := "t-0: log truncation: the leader does not have offsets 1 to 1 as they were read; run the query again"
	if got := pollUntilError(t, r); got != want {
		t.Errorf("got %q", got)
	}
}

func TestHistoryWithoutProgressTimesOut(t *testing.T) {
	empty := func(context.Context, kmsg.Request) (kmsg.Response, error) {
		return fetchResponse(kmsg.FetchResponseTopicPartition{HighWatermark: 3}), nil
	}
	r := openReader(t, 0, func() []fetch.Leader { return []fetch.Leader{{}} }, empty)
	if got := pollUntilError(t, r); !strings.Contains(got, "no records at offset 0") {
		t.Errorf("got %q", got)
	}
}

// readUntil polls until a number of offsets remain, and checks that each record has the offset in next.
func readUntil(t *testing.T, r *reader, remaining int64, next *[2]int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		f, err := r.Poll(ctx)
		if err != nil {
			t.Fatalf("after the offsets %v: %v", *next, err)
		}
		for _, record := range f.Records {
			if record.Offset != next[record.Partition] {
				t.Fatalf("got offset %d of partition %d, want %v", record.Offset, record.Partition, *next)
			}
			next[record.Partition]++
		}
		if f.Remaining == remaining {
			return
		}
	}
}

func TestBrokerThatHangsDoesNotDelayOtherPartitions(t *testing.T) {
	for _, leaderMoves := range []bool{false, true} {
		recovered := make(chan struct{})
		hanging := func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
			select {
			case <-recovered:
				return nextRecords(ctx, req)
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		var secondLeader atomic.Int32
		secondLeader.Store(1)
		leaders := func() []fetch.Leader { return []fetch.Leader{{ID: 0}, {ID: secondLeader.Load()}} }
		r := openReader(t, time.Hour, leaders, nextRecords, hanging)
		var next [2]int64
		readUntil(t, r, 3, &next)
		if leaderMoves {
			secondLeader.Store(0)
		} else {
			close(recovered)
		}
		readUntil(t, r, 0, &next)
		if next != [2]int64{3, 3} {
			t.Errorf("read up to %v", next)
		}
	}
}
