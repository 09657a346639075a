package fetch

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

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

// validate checks that the leader has the records before each cursor (KIP-320), and sets the error
// of each result for which it does not confirm that.
func validate(ctx context.Context, broker kmsg.Requestor, results []*Result) {
	if len(results) == 0 {
		return
	}
	resp, err := send[*kmsg.OffsetForLeaderEpochResponse](ctx, broker, newEpochRequest(results))
	if err != nil {
		fail(results, err)
		return
	}
	pending := byPartition(results)
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			r := pending.take(t.Topic, p.Partition)
			if r == nil {
				continue
			}
			r.Err = kerr.ErrorForCode(p.ErrorCode)
			if r.Err == nil {
				r.Err = r.compareLogs(ctx, broker, Position{Offset: p.EndOffset, Epoch: p.LeaderEpoch})
			}
		}
	}
	pending.fail(&RequestError{Key: kmsg.OffsetForLeaderEpoch, Err: errNotInResponse})
}

func newEpochRequest(results []*Result) *kmsg.OffsetForLeaderEpochRequest {
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = consumerReplicaID
	for _, r := range results {
		i := slices.IndexFunc(req.Topics, func(t kmsg.OffsetForLeaderEpochRequestTopic) bool {
			return t.Topic == r.Cursor.Topic
		})
		if i < 0 {
			i = len(req.Topics)
			req.Topics = append(req.Topics, kmsg.OffsetForLeaderEpochRequestTopic{Topic: r.Cursor.Topic})
		}
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, kmsg.OffsetForLeaderEpochRequestTopicPartition{
			Partition:          r.Cursor.Partition,
			CurrentLeaderEpoch: r.leaderEpoch,
			LeaderEpoch:        r.Cursor.Position().Epoch,
		})
	}
	return req
}

// compareLogs applies the leader's end of the cursor's epoch.
func (r *Result) compareLogs(ctx context.Context, broker kmsg.Requestor, end Position) error {
	truncation := r.Cursor.divergence(end)
	if truncation != nil && end.Offset >= r.Cursor.offset {
		// The only evidence is that the leader lacks the cursor's epoch. So does a replica that copied the
		// log after compaction had removed all batches of that epoch.
		replaced, err := r.hasOtherRecords(ctx, broker, truncation.Divergence)
		if err != nil {
			return err
		}
		if !replaced {
			truncation = nil
		}
	}
	if truncation == nil {
		r.Cursor.validated = r.leaderEpoch
		return nil
	}
	r.Cursor.truncate(truncation.Divergence, end.Epoch)
	return truncation
}

// hasOtherRecords reports whether the leader has a batch between an offset and the cursor.
func (r *Result) hasOtherRecords(ctx context.Context, broker kmsg.Requestor, from int64) (bool, error) {
	probe := Result{Cursor: r.Cursor, From: from, leaderEpoch: r.leaderEpoch}
	probe.Cursor.seek(At(from))
	fetchValidated(ctx, broker, []*Result{&probe}, &Options{Isolation: ReadUncommitted, KeepControl: true, MaxBytes: 1})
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
	if len(r.Cursor.epochs) > 0 {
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
	if r.From > end {
		return &BeyondEndError{Offset: r.From, HighWatermark: end}
	}
	return kerr.OffsetNotAvailable // the log has grown since the fetch
}
