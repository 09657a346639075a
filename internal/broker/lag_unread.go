package broker

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/storage"
)

// For the metric ottla_group_lag_seconds, a group's coordinator (lag_age.go) asks each partition leader for the
// timestamp of the first record that the group has not read. This file is the leader's side.
//
// That record is often not at the committed offset. Say a group has committed offset 10, and the log ends with a
// transaction marker at 10: the group has read everything, and the marker's age must not raise an alert. The offset may
// also hold an aborted record, retention or compaction may have removed it, or a restore may have skipped it. A record
// of an open transaction counts as unread, since the group waits for it.

// unreadOperation takes a list of unreadQuery, and returns the timestamp of the oldest unread record for each.
const unreadOperation = "lag.unread"

// Special results of unreadOperation. Their values are chosen so that results can be combined with min: an unknown time
// overrides everything, and nothingUnread overrides nothing.
const (
	unknownTime   = -1            // also the timestamp of a record that has none
	nothingUnread = math.MaxInt64 // later than every record, so it is never the oldest
)

// unreadTimeout is how long a leader reads for one request. An unfinished search is cached, and the next request
// continues it.
const unreadTimeout = 500 * time.Millisecond

// unreadQuery has the offsets from which a group has yet to read some partitions of a topic. With thousands of
// partitions, two lists of numbers are much cheaper to encode than an object for each.
type unreadQuery struct {
	Topic      string         `json:"topic"`
	Partitions []int32        `json:"partitions"`
	Offsets    []model.Offset `json:"offsets"`

	group string // known only to the coordinator
}

func (m *LagMeter) serveUnread(ctx context.Context, _ operation.Caller, list []unreadQuery) ([]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, unreadTimeout)
	defer cancel()
	m.unread.expire(time.Now())

	times := slices.Repeat([]int64{nothingUnread}, len(list))
	var remote []func()
	for i, query := range list {
		if len(query.Offsets) != len(query.Partitions) {
			return nil, operation.Errorf(kerr.InvalidRequest, "%s needs one offset for each partition", unreadOperation)
		}
		for j, from := range query.Offsets {
			p := m.meta.partition(model.TopicPartition{Topic: query.Topic, Partition: query.Partitions[j]})
			search := func() { times[i] = min(times[i], m.findUnread(ctx, p, from).timestamp) }
			switch {
			case p == nil || p.Log() == nil:
				times[i] = unknownTime
			case p.Tiered() && from < p.Log().StartOffset():
				remote = append(remote, search)
			default:
				search()
			}
		}
	}
	// The object store comes last, so that a slow download does not use up the time of the local logs.
	for _, search := range remote {
		search()
	}
	return times, nil
}

// firstUnread returns an offset below which a group at the offset from has no record left to read.
func (m *LagMeter) firstUnread(ctx context.Context, p *Partition, from model.Offset) model.Offset {
	ctx, cancel := context.WithTimeout(ctx, unreadTimeout)
	defer cancel()
	m.unread.expire(time.Now())
	high := p.High()
	search := m.findUnread(ctx, p, from)
	if search.timestamp == nothingUnread && !search.found {
		return max(from, high)
	}
	return search.next
}

// findUnread searches for the first record from an offset on. The timestamp of the result may be nothingUnread or
// unknownTime.
func (m *LagMeter) findUnread(ctx context.Context, p *Partition, from model.Offset) unreadSearch {
	role, err := p.Lead(model.NoEpoch)
	if err != nil || !p.Settled() {
		return unreadSearch{next: from, timestamp: unknownTime}
	}
	start, err := p.ExactStart()
	if err != nil {
		return unreadSearch{next: from, timestamp: unknownTime}
	}
	key := unreadKey{topic: p.Topic.ID, partition: p.Index, epoch: role.Epoch, from: max(from, start)}
	search := m.unread.get(key)

	// Compaction can remove the record at any time, so a compacted log is always read again.
	if !search.final || p.Topic.Settings().Compact {
		// Load the last stable offset first. The record's transaction may be aborted during the read, and a later value
		// would then make an aborted record look final.
		stable := p.Stable()
		search.run(ctx, p, m.codecs)
		search.final = search.found && search.next < stable
	}
	m.unread.put(key, search)
	return search
}

// unreadSearch is the progress of the search for a record.
type unreadSearch struct {
	next      model.Offset // no earlier offset has an unread record
	timestamp int64
	found     bool // timestamp belongs to a record, and is not a special result
	final     bool // the record is in no open transaction
}

// run continues the search until it has a result, a read fails, or ctx ends.
func (s *unreadSearch) run(ctx context.Context, p *Partition, codecs *batch.Codecs) {
	const (
		maxBytes = 1 << 20
		// The first batch nearly always has the record. If it does not, a long aborted transaction may follow.
		laterSpan = 4096
	)
	s.timestamp = unknownTime
	s.found = false
	high := p.High()
	for span := model.Offset(0); !s.found; span = laterSpan {
		s.next = model.Offset(p.Gaps().Skip(int64(s.next)))
		if s.next >= high {
			s.timestamp = nothingUnread
			return
		}
		if ctx.Err() != nil || p.Log().LogDir().Stalled() > 0 {
			return
		}
		read, batches := p.ReadBatches(storage.BatchRead{
			From:      s.next,
			Through:   s.next + span,
			Limit:     high,
			MaxBytes:  maxBytes,
			MinOne:    true,
			Committed: true,
		})
		// The batches are in the object store. Wait for their download and read again.
		if read.Pending != nil && read.Pending.Downloading() {
			select {
			case <-read.Pending.retry.Done():
			case <-ctx.Done():
			}
			continue
		}
		if read.Err != nil || read.Pending != nil {
			return
		}
		if len(batches) == 0 { // compaction has removed the rest
			read.Chunk.Close()
			s.timestamp = nothingUnread
			return
		}
		err := s.advance(&read.Chunk, batches, codecs)
		read.Chunk.Close()
		if err != nil {
			return
		}
	}
}

// advance finds the record in the first batch of a chunk, or else moves to the next batch that may have it.
func (s *unreadSearch) advance(chunk *storage.Chunk, batches []storage.BatchSummary, codecs *batch.Codecs) error {
	for i, summary := range batches {
		if !summary.Empty && !summary.Aborted {
			s.next = max(s.next, summary.First)
			// Only the chunk's first batch can be decoded here. The next read starts at this batch.
			if i > 0 {
				return nil
			}
			if err := s.readFirstBatch(chunk, codecs); err != nil || s.found {
				return err
			}
		}
		s.next = summary.Last + 1
	}
	return nil
}

// readFirstBatch looks for the record in the first batch of a chunk.
func (s *unreadSearch) readFirstBatch(chunk *storage.Chunk, codecs *batch.Codecs) error {
	header := make(batch.Batch, batch.HeaderSize)
	if _, err := chunk.ReadAt(header, 0); err != nil {
		return err
	}
	if headerHasTime(header) {
		s.timestamp = header.MaxTimestamp()
		s.found = true
		return nil
	}

	// The header is not precise enough, so decode the records.
	whole := make(batch.Batch, min(chunk.Len(), batch.LengthEnd+int64(header.Length())))
	if _, err := chunk.ReadAt(whole, 0); err != nil {
		return err
	}
	if err := whole.Check(); err != nil {
		return err
	}
	for record, err := range codecs.Skim(whole) {
		if err != nil {
			return err
		}
		if record.Offset >= s.next {
			s.timestamp = record.Timestamp
			s.found = true
			break
		}
	}
	return nil
}

// headerHasTime reports whether a batch's largest timestamp can stand for the record at each of its offsets. A producer
// usually fills a batch within milliseconds, so a scrape rarely has to read and decompress records.
func headerHasTime(header batch.Batch) bool {
	const toleranceMillis = 100
	// In a compacted batch, the records at and after the wanted offset may all have been removed.
	compacted := header.HasHorizon() || header.Count() != header.LastOffsetDelta()+1
	spread := header.MaxTimestamp() - header.BaseTimestamp()
	return !compacted && (header.LogAppendTime() || spread >= 0 && spread <= toleranceMillis)
}

// unreadKey identifies a search. It has the leader epoch, because the log may be truncated between two epochs.
type unreadKey struct {
	topic     model.UUID
	partition int32
	epoch     model.Epoch
	from      model.Offset
}

// unreadCache keeps the searches of recent requests. A stopped group has the same offsets at every scrape, and would
// otherwise cost a disk read or a download for each of its partitions each time.
//
// The cache has two generations. A search that is not repeated during one generation is dropped.
type unreadCache struct {
	mu                sync.Mutex
	current, previous map[unreadKey]unreadSearch
	since             time.Time // the start of the current generation
}

// expire starts a new generation if the current one is old or large. It must be called before put.
func (c *unreadCache) expire(now time.Time) {
	const (
		maxAge      = 5 * time.Minute // longer than usual scrape intervals
		maxSearches = 50_000
	)
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.since) > maxAge || len(c.current) > maxSearches {
		c.previous = c.current
		c.current = make(map[unreadKey]unreadSearch)
		c.since = now
	}
}

// get returns the cached search for a key, or a new search that starts at the key's offset.
func (c *unreadCache) get(key unreadKey) unreadSearch {
	c.mu.Lock()
	defer c.mu.Unlock()
	if search, ok := c.current[key]; ok {
		return search
	}
	if search, ok := c.previous[key]; ok {
		return search
	}
	return unreadSearch{next: key.from}
}

func (c *unreadCache) put(key unreadKey, search unreadSearch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current[key] = search
}
