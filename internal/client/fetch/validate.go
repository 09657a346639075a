package fetch

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
)

// maxStaleAttempts is how often a position beyond the end of a log is blamed on stale metadata.
const maxStaleAttempts = fetchAttempts - 1

// Validate makes one attempt to confirm a cursor with the leader, as Fetch does by itself. It is for a
// caller that must know of a truncation before it fetches. After a TruncationError the returned
// cursor is at the divergence, and has yet to be confirmed.
func (c Cluster) Validate(ctx context.Context, leader Leader, cursor Cursor) (Cursor, error) {
	if leader.ID < 0 {
		return cursor, kerr.LeaderNotAvailable
	}
	r := newResult(Request{Cursor: cursor, LeaderEpoch: leader.Epoch})
	if cursor.needsValidation(leader.Epoch) {
		validate(ctx, c.Broker(leader.ID), []*Result{&r})
	}
	return r.Cursor, r.Err
}

// ValidateAll is Validate for partitions of one leader, with one request. A result has only a cursor and an error.
func (c Cluster) ValidateAll(ctx context.Context, leader int32, requests []Request) []Result {
	results, all := newResults(requests)
	validate(ctx, c.Broker(leader), filter(all, (*Result).needsValidation))
	return results
}

func (r *Result) needsValidation() bool { return r.Cursor.needsValidation(r.leaderEpoch) }

// validate checks that the leader has the records before each cursor (KIP-320), and sets the error
// of each result for which it does not confirm that.
func validate(ctx context.Context, broker kmsg.Requestor, results []*Result) {
	queries := make([]EpochQuery, len(results))
	for i, r := range results {
		queries[i] = EpochQuery{
			Name:        model.TopicPartition{Topic: r.Cursor.Topic, Partition: r.Cursor.Partition},
			LeaderEpoch: r.leaderEpoch,
			Epoch:       r.Cursor.epochToValidate(),
		}
	}
	for i, found := range FindEpochEnds(ctx, broker, queries) {
		r := results[i]
		r.Err = found.Err
		if r.Err == nil {
			r.Err = r.compareLogs(ctx, broker, found.End)
		}
	}
}

// An EpochQuery asks for a leader's last epoch that is not above Epoch, and where that ends.
type EpochQuery struct {
	Name model.TopicPartition
	// LeaderEpoch is the current epoch according to the metadata that named the leader.
	LeaderEpoch int32
	Epoch       int32
}

// An EpochResult is the outcome of an EpochQuery.
type EpochResult struct {
	End Position
	Err error
}

// FindEpochEnds returns a result for each query, with at most one request. The queries must name different partitions.
func FindEpochEnds(ctx context.Context, leader kmsg.Requestor, queries []EpochQuery) []EpochResult {
	if len(queries) == 0 {
		return nil
	}
	resp, err := send[*kmsg.OffsetForLeaderEpochResponse](ctx, leader, newEpochRequest(queries))
	if err != nil {
		return slices.Repeat([]EpochResult{{Err: err}}, len(queries))
	}
	results := make([]EpochResult, len(queries))
	indexes := make(map[model.TopicPartition]int, len(queries))
	unanswered := &RequestError{Key: kmsg.OffsetForLeaderEpoch, Err: errNotInResponse}
	for i, q := range queries {
		results[i].Err = unanswered
		indexes[q.Name] = i
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if i, isAsked := indexes[model.TopicPartition{Topic: t.Topic, Partition: p.Partition}]; isAsked {
				results[i].End = Position{Offset: p.EndOffset, Epoch: p.LeaderEpoch}
				results[i].Err = kerr.ErrorForCode(p.ErrorCode)
			}
		}
	}
	return results
}

func newEpochRequest(queries []EpochQuery) *kmsg.OffsetForLeaderEpochRequest {
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = consumerReplicaID
	indexes := map[string]int{}
	for _, q := range queries {
		i, isListed := indexes[q.Name.Topic]
		if !isListed {
			i = len(req.Topics)
			indexes[q.Name.Topic] = i
			req.Topics = append(req.Topics, kmsg.OffsetForLeaderEpochRequestTopic{Topic: q.Name.Topic})
		}
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, kmsg.OffsetForLeaderEpochRequestTopicPartition{
			Partition:          q.Name.Partition,
			CurrentLeaderEpoch: q.LeaderEpoch,
			LeaderEpoch:        q.Epoch,
		})
	}
	return req
}

// compareLogs applies the leader's end of the cursor's epoch.
func (r *Result) compareLogs(ctx context.Context, broker kmsg.Requestor, end Position) error {
	truncation := r.Cursor.divergence(end)
	if truncation != nil {
		confirmed, err := r.confirm(ctx, broker, truncation.Divergence, end)
		if err != nil {
			return err
		}
		if confirmed {
			return r.truncate(ctx, broker, truncation, end.Epoch)
		}
	}
	r.Cursor.validated = r.leaderEpoch
	return nil
}

// truncate moves the cursor to the divergence. If the leader lacks the epoch of that position too,
// validation is repeated until both logs have the same one.
func (r *Result) truncate(ctx context.Context, broker kmsg.Requestor, found *TruncationError, epoch int32) error {
	r.Cursor.truncate(found.Divergence, epoch)
	if next := r.Cursor.epochToValidate(); next < 0 || next >= epoch {
		return found
	}
	validate(ctx, broker, []*Result{r})
	if earlier, ok := errors.AsType[*TruncationError](r.Err); ok {
		earlier.Offset = found.Offset
		return earlier
	}
	found.Exact = r.Err == nil // after another error, the next fetch validates again
	return found
}

// confirm fetches one batch at a divergence, and reports whether the log was really truncated. Unlike
// OffsetForLeaderEpoch, a Fetch request has the topic ID, so it fails if the topic was recreated.
func (r *Result) confirm(ctx context.Context, broker kmsg.Requestor, from int64, end Position) (bool, error) {
	probe := Result{Cursor: r.Cursor, From: from, leaderEpoch: r.leaderEpoch}
	probe.Cursor.seek(At(from))
	fetchValidated(ctx, broker, []*Result{&probe}, &Options{Isolation: ReadUncommitted, KeepControl: true, MaxBytes: 1})
	if end.Offset < r.Cursor.offset && !Retriable(probe.Err) {
		return true, nil
	}
	// Otherwise the only evidence is that the leader lacks the cursor's epoch. So does a replica that
	// copied the log after compaction had removed all batches of that epoch, but it has no others there.
	switch {
	case errors.Is(probe.Err, kerr.OffsetOutOfRange):
		return true, nil // the records were deleted, so nothing explains the missing epoch
	case probe.Err != nil:
		return false, probe.Err
	case probe.HighWatermark <= from:
		return false, kerr.OffsetNotAvailable // the high watermark of a new leader lags
	case len(probe.Batches) == 0 || probe.Batches[0].Legacy():
		return false, nil
	}
	return int64(probe.Batches[0].Data.BaseOffset()) < r.Cursor.offset, nil
}

// explainOutOfRange returns the cause of OFFSET_OUT_OF_RANGE. A cursor at Earliest has only guessed
// offset 0, and is fetched again at the log start offset.
func (r *Result) explainOutOfRange(ctx context.Context, broker kmsg.Requestor, opts *Options) error {
	query := OffsetQuery{Topic: r.Cursor.Topic, Partition: r.Cursor.Partition, Isolation: ReadUncommitted}
	query.Timestamp = Earliest
	start, err := listOffset(ctx, broker, r.leaderEpoch, query)
	if err != nil {
		return err
	}
	if r.Cursor.offset == Earliest {
		r.From = start
		immediate := *opts
		immediate.MaxWait = 0
		fetchValidated(ctx, broker, []*Result{r}, &immediate)
		if errors.Is(r.Err, kerr.OffsetOutOfRange) {
			return kerr.OffsetNotAvailable // the log start offset has moved again
		}
		return r.Err
	}
	if r.From < start {
		r.Cursor.seek(At(start))
		return &DeletedError{Offset: r.From, LogStart: start}
	}
	if r.Cursor.epochToValidate() >= 0 {
		// A broker that loses the end of its log may keep its leader epoch.
		validate(ctx, broker, []*Result{r})
		if r.Err != nil {
			return r.Err
		}
	}
	query.Timestamp = Latest
	end, err := listOffset(ctx, broker, r.leaderEpoch, query)
	if err != nil {
		return err
	}
	if r.From <= end {
		return kerr.OffsetNotAvailable // the log has grown since the fetch
	}
	if r.leaderEpoch >= 0 && r.Cursor.Position().Epoch > r.leaderEpoch && r.Cursor.staleAttempts < maxStaleAttempts {
		// The metadata probably names a former leader. KIP-320 waits for newer metadata, but the epoch may
		// also come from another cluster, and then that never arrives.
		r.Cursor.staleAttempts++
		return kerr.UnknownLeaderEpoch
	}
	return &BeyondEndError{Offset: r.From, HighWatermark: end}
}
