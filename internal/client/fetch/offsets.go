package fetch

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Latest is the timestamp that stands for the end of a log in an OffsetQuery.
const Latest = -1

// An OffsetQuery describes a ListOffsets request for one partition.
type OffsetQuery struct {
	Topic     string
	Partition int32
	// Timestamp is a time in Unix milliseconds, Earliest or Latest.
	Timestamp int64
	// Isolation decides whether the log ends at the last stable offset or at the high watermark.
	Isolation Isolation
}

// ListOffset makes one attempt to list an offset. It returns -1 if no record has the timestamp or a
// later one.
func (c Cluster) ListOffset(ctx context.Context, leader Leader, query OffsetQuery) (int64, error) {
	if leader.ID < 0 {
		return 0, kerr.LeaderNotAvailable
	}
	return listOffset(ctx, c.Broker(leader.ID), leader.Epoch, query)
}

// ListStarts makes one attempt to list the log start offsets of partitions of one leader, with one request. A result
// has only LogStart or an error.
func (c Cluster) ListStarts(ctx context.Context, leader int32, requests []Request) []Result {
	query := OffsetQuery{Timestamp: Earliest, Isolation: ReadUncommitted}
	return c.listAll(ctx, leader, requests, query, func(r *Result, offset int64) { r.LogStart = offset })
}

// ListEnds is like ListStarts for the ends of the logs, which Result.End returns for the same isolation.
func (c Cluster) ListEnds(ctx context.Context, leader int32, requests []Request, isolation Isolation) []Result {
	query := OffsetQuery{Timestamp: Latest, Isolation: isolation}
	return c.listAll(ctx, leader, requests, query, func(r *Result, offset int64) {
		r.LastStable = offset
		r.HighWatermark = offset
	})
}

// listAll sends the timestamp and the isolation of query for each request, and passes the offsets to set.
func (c Cluster) listAll(
	ctx context.Context, leader int32, requests []Request, query OffsetQuery, set func(*Result, int64),
) []Result {
	results, all := newResults(requests)
	if len(all) == 0 {
		return nil
	}
	if leader < 0 {
		fail(all, kerr.LeaderNotAvailable)
		return results
	}
	resp, err := send[*kmsg.ListOffsetsResponse](ctx, c.Broker(leader), newListRequest(all, query))
	if err != nil {
		fail(all, err)
		return results
	}
	pending := byPartition(all)
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if r := pending.take(t.Topic, p.Partition); r != nil {
				set(r, p.Offset)
				r.Err = kerr.ErrorForCode(p.ErrorCode)
			}
		}
	}
	pending.fail(&RequestError{Key: kmsg.ListOffsets, Err: errNotInResponse})
	return results
}

func newListRequest(results []*Result, query OffsetQuery) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = query.Isolation.level()
	req.ReplicaID = consumerReplicaID
	indexes := map[string]int{}
	for _, r := range results {
		i, listed := indexes[r.Cursor.Topic]
		if !listed {
			i = len(req.Topics)
			indexes[r.Cursor.Topic] = i
			req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: r.Cursor.Topic})
		}
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition = r.Cursor.Partition
		p.CurrentLeaderEpoch = r.leaderEpoch
		p.Timestamp = query.Timestamp
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, p)
	}
	return req
}

func listOffset(ctx context.Context, broker kmsg.Requestor, leaderEpoch int32, query OffsetQuery) (int64, error) {
	p := kmsg.NewListOffsetsRequestTopicPartition()
	p.Partition = query.Partition
	p.CurrentLeaderEpoch = leaderEpoch
	p.Timestamp = query.Timestamp
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID = consumerReplicaID
	req.IsolationLevel = query.Isolation.level()
	req.Topics = []kmsg.ListOffsetsRequestTopic{
		{Topic: query.Topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}},
	}
	resp, err := send[*kmsg.ListOffsetsResponse](ctx, broker, req)
	if err != nil {
		return 0, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return 0, &RequestError{Key: kmsg.ListOffsets, Err: errNotInResponse}
	}
	listed := resp.Topics[0].Partitions[0]
	return listed.Offset, kerr.ErrorForCode(listed.ErrorCode)
}
