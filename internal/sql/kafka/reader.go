package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/admin"
	"ottla.dev/ottla/internal/sql"
)

const (
	pollMemory    = 8 << 20 // what the records of a poll should take once they are decompressed
	recordMemory  = 256     // of a kgo.Record
	minFetchBytes = 64 << 10
	maxWait       = 100 * time.Millisecond
	retryBackoff  = 250 * time.Millisecond
	metadataAge   = 500 * time.Millisecond // after which a live query looks for new partitions; below the default grace period
	batchHeader   = 61
)

// reader fetches in rounds, from all leaders at once.
type reader struct {
	sql.Request
	client       *kgo.Client
	broker       func(id int32) kmsg.Requestor
	timeout      time.Duration
	decompressor kgo.Decompressor
	topicID      [16]byte

	selected, counted int // partitions at the start; these and total never change
	total             int64

	partitions []*partition
	known      int // the number of the topic's partitions
	refreshed  time.Time
	round      int
	bytes      int // to request in a round, from all brokers together
	missing    int // consecutive Metadata responses without the topic
	warnings   []string
	flights    []*flight // that have outlasted their round
	lookup     *lookup
}

type partition struct {
	id, leader, epoch int32
	next, end         int64 // end is that of the history
	behind            bool  // the last response showed more records
	last              lastRecord
	started           bool // a response has advanced next
	failingSince      time.Time
	warned            bool
	flying            bool // a flight has it

	// The result of the current round.
	fetched           bool
	records           []*kgo.Record
	bytes, memory     int  // of the record batches: as fetched, and decompressed
	advanced, stalled bool // the response had more of the log, or had nothing
	atEnd             bool

	err error
}

func (r *reader) Extent() (int, int, int64) { return r.selected, r.counted, r.total }
func (r *reader) Close()                    { r.client.Close() }

// update applies metadata. A new partition is read from its start.
func (r *reader) update(meta kmsg.MetadataResponseTopic) {
	byID := make(map[int32]*partition, len(r.partitions))
	for _, p := range r.partitions {
		byID[p.id] = p
	}
	for _, m := range meta.Partitions {
		p := byID[m.Partition]
		if p == nil && int(m.Partition) >= r.known && (r.Follow || r.known == 0) && r.Partition(m.Partition) {
			p = &partition{id: m.Partition, behind: true}
			r.partitions = append(r.partitions, p)
		}
		if p != nil {
			p.leader = m.Leader
			p.epoch = m.LeaderEpoch
		}
	}
	r.known = max(r.known, len(meta.Partitions))
	r.refreshed = time.Now()
}

func (r *reader) Poll(ctx context.Context) (sql.Fetch, error) {
	failing := slices.ContainsFunc(r.partitions, func(p *partition) bool { return p.err != nil || p.flying })
	age := time.Since(r.refreshed)
	if r.lookup != nil || failing && age >= retryBackoff || r.Follow && age >= metadataAge {
		if err := r.refresh(ctx); err != nil {
			return sql.Fetch{}, err
		}
	}
	f := sql.Fetch{Time: time.Now()}
	r.fetchAll(ctx)
	r.adjustBytes()
	r.checkProgress()
	responded := len(r.flights) > 0 // the round has waited
	for _, p := range r.partitions {
		if ctx.Err() != nil {
			return f, ctx.Err()
		}
		if p.fetched {
			r.skipDeleted(ctx, p)
			if err := r.checkPartition(p, f.Time); err != nil {
				return f, err
			}
		}
		responded = responded || p.fetched && p.err == nil
		f.Records = append(f.Records, p.records...)
		f.Remaining = f.Remaining + max(0, p.end-p.next)
		f.Partitions = append(f.Partitions, sql.PartitionState{ID: p.id, Active: len(p.records) > 0, AtEnd: p.atEnd})
		p.records = nil
		p.bytes = 0
		p.memory = 0
		p.advanced = false
		p.stalled = false
	}
	if !responded && (r.Follow || f.Remaining > 0) {
		select {
		case <-time.After(retryBackoff):
		case <-ctx.Done():
		}
	}
	f.Warnings = r.warnings
	r.warnings = nil
	return f, nil
}

// adjustBytes sizes the next round by how much the records of this one grew in memory.
func (r *reader) adjustBytes() {
	var fetched, memory int64
	for _, p := range r.partitions {
		fetched = fetched + int64(p.bytes)
		memory = memory + int64(p.memory)
	}
	if memory > 0 {
		r.bytes = min(int(min(pollMemory*fetched/memory, pollMemory)), 2*max(r.bytes, minFetchBytes))
	}
}

// checkProgress makes it an error that can be retried if a round brought nothing of the history.
func (r *reader) checkProgress() {
	if r.Follow || slices.ContainsFunc(r.partitions, func(p *partition) bool { return p.advanced || p.flying }) {
		return
	}
	for _, p := range r.partitions {
		if p.stalled && p.err == nil {
			p.err = fmt.Errorf(
				"the leader returns no records at offset %d, but the log ended at %d when the query started",
				p.next,
				p.end,
			)
		}
	}
}

// skipDeleted moves to the new start of a partition that lost its oldest records while it waited for
// its turn. Once records have been read, a gap remains an error.
func (r *reader) skipDeleted(ctx context.Context, p *partition) {
	if p.started || !errors.Is(p.err, kerr.OffsetOutOfRange) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	starts, err := admin.ListOffsets(ctx, kadm.NewClient(r.client).ListStartOffsets, r.Topic, []int32{p.id})
	if start := starts[p.id]; err == nil && start > p.next {
		r.warnings = append(r.warnings, fmt.Sprintf(
			"%s-%d: offsets %d to %d were deleted after the query started, and are not in the result", r.Topic, p.id,
			p.next, start-1,
		))
		p.next = start
		p.err = nil
		p.behind = true
	}
}

// allowance is a decompressor that stops once the records of a response have taken too much memory.
// The remaining batches are fetched again.
type allowance struct {
	kgo.Decompressor
	left    int
	stopped bool
}

func (a *allowance) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	if a.stopped = a.left <= 0; a.stopped {
		return nil, errors.New("no memory left in this round")
	}
	return a.Decompressor.Decompress(src, codec)
}

// fetch sets the result of the round in the partitions of one leader.
func (r *reader) fetch(
	ctx context.Context, leader int32, partitions []*partition, wait time.Duration, bytes int, memory *allowance,
) {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = int32(wait.Milliseconds())
	req.MinBytes = 1
	req.MaxBytes = int32(bytes)
	req.SessionEpoch = -1
	req.IsolationLevel = 1
	req.Topics = []kmsg.FetchRequestTopic{{Topic: r.Topic, TopicID: r.topicID}}
	byID := make(map[int32]*partition, len(partitions))
	for _, p := range partitions {
		rp := kmsg.NewFetchRequestTopicPartition()
		rp.Partition = p.id
		rp.FetchOffset = p.next
		rp.CurrentLeaderEpoch = p.epoch
		rp.PartitionMaxBytes = int32(bytes)
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, rp)
		byID[p.id] = p
		p.behind = false
	}
	broker := r.broker(leader)
	var resp *kmsg.FetchResponse
	err := checkTruncation(ctx, broker, r.Topic, partitions)
	if err == nil {
		resp, err = req.RequestWith(ctx, broker)
	}
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		for _, p := range partitions {
			p.err = err
		}
		return
	}
	for _, t := range resp.Topics { // none if a quota throttles the client
		for i := range t.Partitions {
			if p := byID[t.Partitions[i].Partition]; p != nil && p.err == nil {
				r.receive(p, &t.Partitions[i], memory)
			}
		}
	}
}

func (r *reader) receive(p *partition, resp *kmsg.FetchResponseTopicPartition, memory *allowance) {
	options := kgo.ProcessFetchPartitionOpts{
		Offset:         p.next,
		IsolationLevel: kgo.ReadCommitted(),
		Topic:          r.Topic,
		Partition:      p.id,
	}
	memory.stopped = false
	got, next := kgo.ProcessFetchPartition(options, resp, memory, func(m kgo.FetchBatchMetrics) {
		size := m.UncompressedBytes + recordMemory*m.NumRecords
		if !memory.stopped {
			p.bytes = p.bytes + batchHeader + m.CompressedBytes
			p.memory = p.memory + size
			memory.left = memory.left - size
		}
	})
	if memory.stopped && resp.ErrorCode == 0 {
		got.Err = nil
	}
	if p.err = got.Err; p.err != nil {
		if resp.ErrorCode == 0 {
			p.err = fmt.Errorf("%w: %w", kerr.CorruptMessage, got.Err)
		}
		return
	}
	if !r.Follow && next == p.next && got.HighWatermark <= next { // it is retried, as a new leader may catch up
		p.err = fmt.Errorf("the log ends at offset %d, but ended at %d when the query started",
			got.HighWatermark, p.end)
	}
	p.advanced = next > p.next
	p.stalled = next == p.next
	p.started = p.started || next > p.next
	p.records = got.Records
	p.next = next
	for !r.Follow && len(p.records) > 0 && p.records[len(p.records)-1].Offset >= p.end {
		p.records = p.records[:len(p.records)-1]
	}
	if n := len(p.records); n > 0 {
		p.last = lastRecord{end: p.records[n-1].Offset + 1, epoch: p.records[n-1].LeaderEpoch, confirmed: p.epoch}
	}
	p.behind = next < got.LastStableOffset && (p.advanced || memory.stopped)
	p.atEnd = next >= got.HighWatermark
}

// checkPartition decides what follows from a partition's error.
func (r *reader) checkPartition(p *partition, now time.Time) error {
	var code *kerr.Error
	name := fmt.Sprintf("%s-%d", r.Topic, p.id)
	switch {
	case p.err == nil:
		if p.warned {
			r.warnings = append(r.warnings, name+" can be read again")
		}
		p.failingSince = time.Time{}
		p.warned = false
		return nil
	case errors.Is(p.err, kerr.CorruptMessage):
		return fmt.Errorf("%s, offset %d: %w\n`ottla doctor` shows the lost offsets and the options",
			name, p.next, p.err)
	case errors.Is(p.err, kerr.OffsetOutOfRange):
		return fmt.Errorf(
			"%s: offset %d is out of range: the records were deleted by retention or truncated before the query "+
				"could read them; run the query again",
			name,
			p.next,
		)
	case errors.Is(p.err, errTruncated), errors.As(p.err, &code) && !code.Retriable:
		return fmt.Errorf("%s: %w", name, p.err)
	case p.failingSince.IsZero():
		p.failingSince = now
	}
	switch failing := time.Since(p.failingSince) >= r.timeout; {
	case failing && !r.Follow:
		return fmt.Errorf("cannot read %s: %w", name, p.err)
	case failing && !p.warned:
		p.warned = true
		r.warnings = append(r.warnings, fmt.Sprintf("cannot read %s: %v; retrying", name, p.err))
	}
	return nil
}
