package fetch

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

const (
	defaultMaxWait     = 500 * time.Millisecond
	defaultMetadataAge = 5 * time.Second
	defaultTimeout     = 30 * time.Second

	// retryBackoff is the pause of a partition after an error, and between refreshes while one fails.
	retryBackoff = 250 * time.Millisecond
	// responseGrace is how much longer than MaxWait a poll waits for a response. A slower request
	// continues in the background, and its broker is left out of the next polls.
	responseGrace = 150 * time.Millisecond
)

// NoEnd is the end of a range that is read for ever.
const NoEnd = math.MaxInt64

// A Range is the offsets of a partition from From up to, but without, To.
type Range struct {
	From Position
	To   int64
}

// Config describes what a Reader reads. The zero value follows the committed records of all
// partitions from their start.
type Config struct {
	// Select is called once for each partition when the reader finds it, and returns whether and what
	// to read.
	Select    func(partition int32) (Range, bool)
	Isolation Isolation
	// MaxWait is how long a leader may wait for new records. The default is 500 ms.
	MaxWait time.Duration
	// MetadataAge is how often the reader checks for new partitions and leaders while nothing fails.
	// The default is 5 s.
	MetadataAge time.Duration
	// Timeout limits a Metadata request, and how long ReadRange retries without progress. The default
	// is 30 s.
	Timeout time.Duration
	// Pool, which may be nil, supplies the structs of the records.
	Pool *RecordPool

	keepsBatches bool // for ScanRange, which decodes them itself
}

// An Update is what a poll found out about one partition.
type Update struct {
	Partition int32
	// Records are those within the range, without control records.
	Records []*kgo.Record
	// Position is where reading continues: everything before it has been returned. It also moves
	// without records, and may pass the end of the range.
	Position Position
	// Fetched is false if the poll has no result for the partition: its range has ended, its leader is
	// slow, or it is pausing after an error. The fields below are then zero.
	Fetched bool
	// Advanced reports whether the position has moved forward.
	Advanced bool
	// Compacted reports that compaction may have removed some of the offsets that the position has passed.
	Compacted bool
	// HighWatermark is the leader's, or -1.
	HighWatermark int64
	// AtEnd reports that the position was at the high watermark at some time during this poll.
	AtEnd bool
	// Err is the error of the fetch. Whatever it is, a later poll continues at Position.
	Err error

	undecoded *Result // in place of Records, with Config.keepsBatches
}

// A Reader reads the partitions of a topic in rounds, from all leaders at once. A broker that does
// not respond delays only its own partitions.
type Reader struct {
	topic *Topic
	cfg   Config

	partitions []*partition
	known      int // the number of partitions that have been offered to Select
	round      int
	fetchBytes int // to request in a round, from all brokers together

	calls     []*call       // outstanding, at most one for each broker
	completed wakeup.Signal // signaled when a call ends
	lookup    *lookup       // outstanding, or nil
	refreshed time.Time     // when the last lookup ended

	// ctx is that of the background requests, which outlast a poll.
	ctx        context.Context
	cancel     context.CancelFunc
	background sync.WaitGroup
}

type partition struct {
	cursor  Cursor
	end     int64
	leader  Leader
	behind  bool      // the leader probably has more records
	busy    bool      // a call is fetching it
	retryAt time.Time // zero unless the last fetch failed
	update  Update    // of the current poll
}

// A lookup is a refresh in the background, since it may also go to a broker that does not respond.
type lookup struct {
	err  error
	done chan struct{}
}

// NewReader returns a reader, which must be closed. It calls cfg.Select for the partitions that the
// topic already knows, but sends no request.
func NewReader(topic *Topic, cfg Config) *Reader {
	cfg.MaxWait = cmp.Or(cfg.MaxWait, defaultMaxWait)
	cfg.MetadataAge = cmp.Or(cfg.MetadataAge, defaultMetadataAge)
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout)
	if cfg.Select == nil {
		cfg.Select = func(int32) (Range, bool) { return Range{From: At(Earliest), To: NoEnd}, true }
	}
	r := &Reader{topic: topic, cfg: cfg, completed: wakeup.New()}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.applyMetadata()
	if r.known > 0 {
		r.refreshed = time.Now()
	}
	return r
}

// Close cancels the outstanding requests and waits for them. It does not close the client.
func (r *Reader) Close() {
	r.cancel()
	r.background.Wait()
}

// Poll fetches from every leader once, and returns an update for each selected partition, in the
// order of the partitions. It waits little longer than MaxWait.
//
// The error is that of ctx, ErrTopicDeleted, or why the topic has not been found yet, which may be
// retriable. Poll pauses after failures by itself, so it can be called in a loop.
func (r *Reader) Poll(ctx context.Context) ([]Update, error) {
	return r.poll(ctx, r.awaitAll)
}

func (r *Reader) poll(ctx context.Context, wait func(context.Context)) ([]Update, error) {
	if err := r.refresh(ctx); err != nil {
		return nil, err
	}
	r.startCalls()
	if len(r.calls) > 0 {
		wait(ctx)
	} else if r.known == 0 || r.failing() {
		_ = retry.Sleep(ctx, retryBackoff)
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	r.finishCalls()
	updates := make([]Update, len(r.partitions))
	for i, p := range r.partitions {
		updates[i] = p.update
		updates[i].Partition = p.cursor.Partition
		updates[i].Position = p.cursor.Position()
		p.update = Update{}
	}
	return updates, nil
}

// failing reports whether a partition has an error, or a broker is late.
func (r *Reader) failing() bool {
	return slices.ContainsFunc(r.partitions, func(p *partition) bool { return !p.retryAt.IsZero() }) ||
		slices.ContainsFunc(r.calls, func(c *call) bool { return time.Now().After(c.due) })
}

// refresh starts a lookup if one is due, and applies its result if it has one.
func (r *Reader) refresh(ctx context.Context) error {
	if r.lookup == nil {
		age := time.Since(r.refreshed)
		urgent := r.known == 0 || r.failing()
		if age < r.cfg.MetadataAge && (!urgent || age < retryBackoff) {
			return nil
		}
		r.startLookup()
		wakeup.Signal(r.lookup.done).Await(ctx, retryBackoff)
	}
	if !wakeup.IsClosed(r.lookup.done) {
		return nil
	}
	err := r.lookup.err
	r.lookup = nil
	r.refreshed = time.Now()
	r.applyMetadata()
	if r.known == 0 || errors.Is(err, ErrTopicDeleted) {
		return err
	}
	return nil // the fetches show whether the failure matters
}

func (r *Reader) startLookup() {
	l := &lookup{done: make(chan struct{})}
	r.lookup = l
	r.background.Go(func() {
		defer close(l.done)
		ctx, cancel := context.WithTimeout(r.ctx, r.cfg.Timeout)
		defer cancel()
		l.err = r.topic.Refresh(ctx)
	})
}

// applyMetadata adds the new partitions, and updates the leaders.
func (r *Reader) applyMetadata() {
	metadata := r.topic.Metadata()
	for ; r.known < len(metadata.Leaders); r.known++ {
		id := int32(r.known)
		if bounds, ok := r.cfg.Select(id); ok {
			cursor := NewCursor(r.topic.name, metadata.ID, id, bounds.From)
			r.partitions = append(r.partitions, &partition{cursor: cursor, end: bounds.To, behind: true})
		}
	}
	for _, p := range r.partitions {
		if leader := metadata.Leader(p.cursor.Partition); leader != p.leader {
			if leader.ID != p.leader.ID {
				r.interrupt(leader.ID)
			}
			p.leader = leader
			p.retryAt = time.Time{}
		}
	}
}

// interrupt ends a long wait at a broker, which would delay a partition that the broker now leads.
func (r *Reader) interrupt(broker int32) {
	for _, c := range r.calls {
		if c.leader == broker && r.cfg.MaxWait > defaultMaxWait {
			c.cancel()
		}
	}
}
