package fetch

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// One broker's metadata may lag, so a topic counts as deleted only when it has been missing from
	// this many consecutive responses, and for this long.
	missingResponses = 4
	missingTime      = time.Second

	fetchAttempts = 5
	fetchBackoff  = 100 * time.Millisecond // times the number of failed attempts
)

// A Topic is the topic that had a name when it was first found. It never reads from a later topic of
// that name.
type Topic struct {
	cluster Cluster
	name    string
	cache   *Metadata

	mu           sync.Mutex
	metadata     TopicMetadata // the last with the topic's own ID
	missing      int           // consecutive refreshes without that ID
	missingSince time.Time
}

// NewTopic returns a topic without sending a request. The topic need not exist yet.
func NewTopic(cluster Cluster, name string) *Topic {
	return &Topic{cluster: cluster, name: name, cache: NewMetadata(cluster, name)}
}

// Metadata returns the topic's ID and leaders as of the last successful refresh.
func (t *Topic) Metadata() TopicMetadata {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.metadata
}

// Refresh loads the metadata once. If the topic is missing or has another ID, the error is
// kerr.UnknownTopicOrPartition, which is retriable. If the topic was found before and that persists,
// the error becomes ErrTopicDeleted.
func (t *Topic) Refresh(ctx context.Context) error {
	if err := t.cache.Refresh(ctx); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	current := t.cache.Topic(t.name)
	found := len(t.metadata.Leaders) > 0
	if len(current.Leaders) > 0 && (!found || current.ID == t.metadata.ID) {
		t.metadata = current
		t.missing = 0
		return nil
	}
	if t.missing == 0 {
		t.missingSince = time.Now()
	}
	t.missing++
	if found && t.missing >= missingResponses && time.Since(t.missingSince) >= missingTime {
		return ErrTopicDeleted
	}
	return kerr.UnknownTopicOrPartition
}

// Fetch fetches a partition from a position. It makes a few attempts, over about a second, and so
// suits a caller for whom a user is waiting. A result without an error has advanced, unless the
// position is at or after Result.End.
func (t *Topic) Fetch(ctx context.Context, partition int32, from Position, opts Options) (result Result) {
	cursor := NewCursor(t.name, [16]byte{}, partition, from)
	for attempt := range retry.Every(fetchBackoff).Times(fetchAttempts).Loop(ctx) {
		result = t.attempt(ctx, cursor, opts, attempt.Number > 1)
		if !Retriable(result.Err) {
			break
		}
		cursor = result.Cursor
		attempt.SetPause(time.Duration(attempt.Number) * fetchBackoff)
	}
	return result
}

func (t *Topic) attempt(ctx context.Context, cursor Cursor, opts Options, retry bool) Result {
	partition := cursor.Partition
	var err error
	if retry || int(partition) >= len(t.Metadata().Leaders) {
		err = t.Refresh(ctx)
	}
	metadata := t.Metadata()
	if err == nil && int(partition) >= len(metadata.Leaders) {
		err = kerr.UnknownTopicOrPartition
	}
	leader := metadata.Leader(partition)
	cursor.TopicID = metadata.ID
	request := Request{Cursor: cursor, LeaderEpoch: leader.Epoch}
	if err != nil {
		result := newResult(request)
		result.Err = err
		return result
	}
	result := t.cluster.Fetch(ctx, leader.ID, []Request{request}, opts)[0]
	if result.Err == nil && !result.Advanced() && result.From < result.End(opts.Isolation) {
		result.Err = kerr.OffsetNotAvailable // the broker is throttling, or still reading remote storage
	}
	return result
}
