package fetch

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
)

// Values of the protocol.
const (
	consumerReplicaID = -1
	noSession         = -1
	readUncommitted   = 0
	readCommitted     = 1
	// lastVersionWithNames is the last version of Fetch that identifies topics by name.
	lastVersionWithNames = 12
)

const defaultMaxBytes = 1 << 20

// A Cluster sends requests. Tests may replace its fields.
type Cluster struct {
	// Any sends a request to any broker.
	Any kmsg.Requestor
	// Broker returns a Requestor that sends to one broker, without retries.
	Broker func(id int32) kmsg.Requestor
	// Decompressor limits the decompressed size of a batch. If it is nil, the limit is 2 GiB.
	Decompressor kgo.Decompressor
}

// Via returns the cluster that a client is connected to.
func Via(client *kgo.Client) Cluster {
	decompressor, _ := client.OptValue(kgo.WithDecompressor).(kgo.Decompressor)
	return Cluster{
		Any:          clientRequestor{client, client},
		Broker:       func(id int32) kmsg.Requestor { return clientRequestor{client, client.Broker(int(id))} },
		Decompressor: decompressor,
	}
}

// A clientRequestor fails with kgo.ErrClientClosed once its client is closed. franz-go may return
// context.Canceled instead, which looks like the cancellation of a single request.
type clientRequestor struct {
	client *kgo.Client
	to     kmsg.Requestor
}

func (c clientRequestor) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if fetchReq, ok := req.(*kmsg.FetchRequest); ok && slices.ContainsFunc(fetchReq.Topics, lacksID) {
		req = fetchByName{fetchReq}
	}
	resp, err := c.to.Request(ctx, req)
	if err != nil && ctx.Err() == nil && c.client.Context().Err() != nil {
		return nil, kgo.ErrClientClosed
	}
	return resp, err
}

// A fetchByName is for topics without an ID. A broker with an inter.broker.protocol.version below 2.8
// reports none, although it advertises the versions of Fetch that need one.
type fetchByName struct{ *kmsg.FetchRequest }

func (fetchByName) MaxVersion() int16 { return lastVersionWithNames }

func lacksID(t kmsg.FetchRequestTopic) bool { return t.TopicID == [16]byte{} }

// An Isolation is a consumer's isolation.level.
type Isolation int8

const (
	// ReadCommitted reads up to the last stable offset, and leaves out aborted transactions.
	ReadCommitted Isolation = iota
	// ReadUncommitted reads all records up to the high watermark.
	ReadUncommitted
)

// level returns the value in the protocol.
func (i Isolation) level() int8 {
	if i == ReadUncommitted {
		return readUncommitted
	}
	return readCommitted
}

// Options describe a Fetch request. The zero value reads up to 1 MiB of committed records at once.
type Options struct {
	Isolation Isolation
	// KeepAborted and KeepControl also return the batches of those kinds.
	KeepAborted, KeepControl bool
	// MaxWait is how long the leader may wait if it has no records.
	MaxWait time.Duration
	// MaxBytes limits the response, and PartitionMaxBytes, which defaults to it, each partition. The
	// first batch is returned whatever its size (KIP-74), so a limit of 1 fetches exactly one batch.
	MaxBytes, PartitionMaxBytes int32
}

func (o *Options) keeps(kind Kind) bool {
	return (kind != Aborted || o.KeepAborted) && (kind != Control || o.KeepControl)
}

// A Request names a partition to fetch.
type Request struct {
	Cursor Cursor
	// LeaderEpoch is the current epoch according to the metadata that named the leader.
	LeaderEpoch int32
	// MaxBytes, unless it is 0, replaces Options.PartitionMaxBytes.
	MaxBytes int32
}

// A Result is the outcome of a fetch for one partition.
type Result struct {
	// Cursor is where to continue, also after an error.
	Cursor Cursor
	// From is the offset that was fetched.
	From    int64
	Batches []Batch
	// Compacted reports that compaction may have removed some of the offsets that the result covers.
	Compacted bool
	// HighWatermark, LastStable and LogStart are the leader's offsets, or -1 if it did not report them.
	HighWatermark, LastStable, LogStart int64
	// If Err is set, there are no records. See Retriable, and "Lost records" in the package comment.
	Err error

	leaderEpoch, maxBytes int32
}

func newResult(req Request) Result {
	return Result{
		Cursor:        req.Cursor,
		From:          max(req.Cursor.offset, 0),
		HighWatermark: -1,
		LastStable:    -1,
		LogStart:      -1,
		leaderEpoch:   req.LeaderEpoch,
		maxBytes:      req.MaxBytes,
	}
}

// newResults returns a result for each request, and pointers to them.
func newResults(requests []Request) (results []Result, all []*Result) {
	results = make([]Result, len(requests))
	all = make([]*Result, len(requests))
	for i, req := range requests {
		results[i] = newResult(req)
		all[i] = &results[i]
	}
	return results, all
}

// Next returns the offset at which to continue.
func (r *Result) Next() int64 { return r.Cursor.offset }

// Advanced reports whether the result covers any offsets, with or without records.
func (r *Result) Advanced() bool { return r.Cursor.offset > r.From }

// End returns the offset up to which the leader serves records at an isolation level.
func (r *Result) End(isolation Isolation) int64 {
	if isolation == ReadUncommitted {
		return r.HighWatermark
	}
	return r.LastStable
}

// Fetch makes one attempt to fetch partitions from their leader, and returns a result for each
// request, in order. The leader fills its response in that order too, so a caller must vary it to be
// fair. After a retriable error, the caller refreshes its metadata and waits before the next attempt.
func (c Cluster) Fetch(ctx context.Context, leader int32, requests []Request, opts Options) []Result {
	results, all := newResults(requests)
	if leader < 0 {
		fail(all, kerr.LeaderNotAvailable)
		return results
	}
	broker := c.Broker(leader)
	validate(ctx, broker, filter(all, (*Result).needsValidation))
	fetchValidated(ctx, broker, filter(all, func(r *Result) bool { return r.Err == nil }), &opts)
	for _, r := range all {
		if errors.Is(r.Err, kerr.OffsetOutOfRange) {
			r.Err = r.explainOutOfRange(ctx, broker, &opts)
		}
	}
	return results
}

// fetchValidated sends the Fetch request.
func fetchValidated(ctx context.Context, broker kmsg.Requestor, results []*Result, opts *Options) {
	if len(results) == 0 {
		return
	}
	resp, err := send[*kmsg.FetchResponse](ctx, broker, newFetchRequest(results, opts))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		fail(results, err)
		return
	}
	pending := byPartition(results)
	names := topicNames(results)
	var unusable []*Result // those with bytes, but without a batch that they can use
	for _, t := range resp.Topics {
		name := t.Topic
		if name == "" { // from version 13 on, a response has only the ID
			name = names[t.TopicID]
		}
		for i := range t.Partitions {
			r := pending.take(name, t.Partitions[i].Partition)
			if r == nil {
				continue
			}
			r.receive(&t.Partitions[i], opts)
			if r.Err == nil && !r.Advanced() && len(t.Partitions[i].RecordBatches) > 0 {
				unusable = append(unusable, r)
			}
		}
	}
	if !slices.ContainsFunc(results, (*Result).Advanced) {
		// A response must start with a whole batch (KIP-74). The broker has not waited, so without an
		// error the caller would repeat the request at once.
		fail(unusable, kerr.OffsetNotAvailable)
	}
	if resp.ThrottleMillis > 0 {
		pending.fail(ErrThrottled)
	} else {
		pending.fail(&RequestError{Key: kmsg.Fetch, Err: errNotInResponse})
	}
}

func newFetchRequest(results []*Result, opts *Options) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.ReplicaID = consumerReplicaID
	req.SessionEpoch = noSession
	req.IsolationLevel = opts.Isolation.level()
	req.MaxWaitMillis = int32(opts.MaxWait.Milliseconds())
	req.MinBytes = 1
	req.MaxBytes = cmp.Or(opts.MaxBytes, defaultMaxBytes)
	for _, r := range results {
		// A topic may be listed several times, which keeps the order of the partitions.
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != r.Cursor.Topic {
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: r.Cursor.Topic, TopicID: r.Cursor.TopicID})
		}
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition = r.Cursor.Partition
		p.CurrentLeaderEpoch = r.leaderEpoch
		p.FetchOffset = r.From
		p.PartitionMaxBytes = cmp.Or(r.maxBytes, opts.PartitionMaxBytes, req.MaxBytes)
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, p)
	}
	return req
}

func (r *Result) receive(p *kmsg.FetchResponseTopicPartition, opts *Options) {
	r.Err = kerr.ErrorForCode(p.ErrorCode)
	if r.Err != nil {
		return
	}
	r.HighWatermark = p.HighWatermark
	r.LastStable = p.LastStableOffset
	r.LogStart = p.LogStartOffset
	r.Cursor.offset = r.From // it may have been Earliest
	r.Cursor.staleAttempts = 0
	if r.From <= p.HighWatermark {
		r.Cursor.validated = r.leaderEpoch
	}
	r.split(p, opts)
}

// send sends a request once.
func send[Response kmsg.Response](ctx context.Context, to kmsg.Requestor, req kmsg.Request) (Response, error) {
	resp, err := to.Request(ctx, req)
	if err != nil {
		var none Response
		return none, &RequestError{Key: kmsg.Key(req.Key()), Err: err}
	}
	return resp.(Response), nil
}

func filter(results []*Result, keep func(*Result) bool) (kept []*Result) {
	for _, r := range results {
		if keep(r) {
			kept = append(kept, r)
		}
	}
	return kept
}

func fail(results []*Result, err error) {
	for _, r := range results {
		r.Err = err
	}
}

func topicNames(results []*Result) map[[16]byte]string {
	names := map[[16]byte]string{}
	for _, r := range results {
		names[r.Cursor.TopicID] = r.Cursor.Topic
	}
	return names
}

// pendingResults are the results that a response has not covered yet.
type pendingResults map[model.TopicPartition]*Result

func byPartition(results []*Result) pendingResults {
	pending := make(pendingResults, len(results))
	for _, r := range results {
		pending[model.TopicPartition{Topic: r.Cursor.Topic, Partition: r.Cursor.Partition}] = r
	}
	return pending
}

// take removes and returns the result of a partition, or returns nil.
func (p pendingResults) take(topic string, partition int32) *Result {
	key := model.TopicPartition{Topic: topic, Partition: partition}
	r := p[key]
	delete(p, key)
	return r
}

func (p pendingResults) fail(err error) {
	for _, r := range p {
		r.Err = err
	}
}
