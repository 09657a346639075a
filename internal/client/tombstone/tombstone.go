// Package tombstone finds the partitions that a tombstone must reach.
//
// Compaction removes a value only if the tombstone is in the same partition. But the key does not tell that partition:
// librdkafka hashes keys differently from Java, and a topic may have had fewer partitions when the value was written.
// Sending each tombstone to all partitions is the last resort, because a reader of several partitions can get such a
// stray tombstone after a newer value of the key.
//
// So an Index reads the topic's keys. What it knows of a partition depends on what it could read:
//
//   - All keys: the tombstone goes there if its key is among them.
//   - A sample, because the partition exceeds its share of the budget: if a common partitioner explains every key of
//     the sample, that partitioner decides. Otherwise each tombstone goes there.
//   - Nothing, because the user may only write: each tombstone goes there, unless the partition is empty.
//
// To run the main tests of this package:
//
//	go test ./internal/client/tombstone ./internal/restproxy ./internal/console/topics
//	go test ./internal/cli -run TestTranscripts
package tombstone

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/keyhash"
)

const (
	// exactTime is how long an update reads all keys, before it only samples the rest.
	exactTime = 5 * time.Second
	// An index is stale after minAge, or after ageFactor times the duration of its last update if that is longer.
	minAge    = time.Second
	ageFactor = 10

	parallelReads = 4
)

// Is reports whether a record with this key and value is a tombstone.
func Is(key, value []byte) bool { return key != nil && value == nil }

// Options configure an Index.
type Options struct {
	// Budget is how many bytes of records are read in full. The index takes less than half as much memory.
	Budget int64
	// Timeout limits each request, with its retries.
	Timeout time.Duration
}

// An Index knows which partitions of a topic hold a key. It belongs to one goroutine.
type Index struct {
	client *kgo.Client
	topic  string
	opts   Options

	id         [16]byte
	isPlain    bool // the topic is known not to be compacted, so a null value deletes nothing
	mayRead    bool
	partitions []*partition
	staleAt    time.Time
}

// NewIndex returns a stale index. It sends no request.
func NewIndex(client *kgo.Client, topic string, opts Options) *Index {
	return &Index{client: client, topic: topic, opts: opts}
}

// IsStale reports whether the caller should call Update, because other producers may have written new keys.
func (x *Index) IsStale() bool { return !time.Now().Before(x.staleAt) }

// MayRead reports whether the user may read the topic, as of the last update.
func (x *Index) MayRead() bool { return x.mayRead }

// FitsMurmur2 reports whether Java's partitioner explains all keys that have been read.
func (x *Index) FitsMurmur2() bool {
	return !slices.ContainsFunc(x.partitions, func(p *partition) bool { return !p.fitsMurmur2() })
}

// Update reads the keys that were written since the last update. The topic need not exist.
func (x *Index) Update(ctx context.Context) error {
	start := time.Now()
	starts, ends, err := x.describe(ctx)
	if err == nil {
		err = x.read(ctx, starts, ends)
	}
	if err != nil {
		return fmt.Errorf("cannot find the partitions that hold the key of a tombstone: %w", err)
	}
	x.staleAt = time.Now().Add(max(minAge, ageFactor*time.Since(start)))
	return nil
}

// describe returns the offsets of the partitions. It returns none if the topic is missing or not compacted.
func (x *Index) describe(ctx context.Context) (starts, ends map[int32]int64, _ error) {
	ctx, cancel := context.WithTimeout(ctx, x.opts.Timeout)
	defer cancel()
	// Asking for the rights first keeps denials, which the user did not cause, out of the audit log.
	all, err := admin.ReadTopicRights(ctx, x.client, x.topic)
	if err != nil || len(all) != 1 || all[0].Err != nil { // the write creates the topic, or reports its error
		return nil, nil, err
	}
	rights := all[0]
	if rights.ID != x.id {
		x.id = rights.ID
		x.partitions = nil
	}
	x.mayRead = rights.Allows(kmsg.ACLOperationRead)
	if x.partitions == nil && rights.Allows(kmsg.ACLOperationDescribeConfigs) {
		values, err := admin.ConfigValues(ctx, x.client, admin.TopicResource(x.topic), "cleanup.policy")
		x.isPlain = err == nil && !strings.Contains(values["cleanup.policy"], "compact")
	}
	if x.isPlain {
		return nil, nil, nil
	}
	adm := kadm.NewClient(x.client)
	if starts, err = admin.ListOffsets(ctx, adm.ListStartOffsets, x.topic, nil); err != nil {
		return nil, nil, err
	}
	ends, err = admin.ListOffsets(ctx, adm.ListEndOffsets, x.topic, nil)
	return starts, ends, err
}

// read brings each partition up to its end offset.
func (x *Index) read(ctx context.Context, starts, ends map[int32]int64) error {
	count := int32(len(ends))
	if int(count) != len(x.partitions) {
		x.partitions = nil
		for id := range count {
			x.partitions = append(x.partitions, newPartition(id, count, x.opts.Budget/int64(count)))
		}
	}
	source := source{
		topic:      fetch.NewTopic(fetch.Via(x.client), x.topic),
		timeout:    x.opts.Timeout,
		exactUntil: time.Now().Add(exactTime),
	}
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(parallelReads)
	for _, p := range x.partitions {
		p.next = max(p.next, starts[p.id])
		switch end := ends[p.id]; {
		case p.next >= end:
		case !x.mayRead:
			p.giveUp()
		default:
			reads.Go(func() error {
				err := p.read(ctx, source, end)
				if errors.Is(err, kerr.TopicAuthorizationFailed) { // a broker that does not report rights
					p.giveUp()
					return nil
				}
				return err
			})
		}
	}
	return reads.Wait()
}

// Wrote adds a key that the caller has left to Java's partitioner since the last update.
func (x *Index) Wrote(key []byte) {
	if count := int32(len(x.partitions)); count > 0 {
		x.partitions[keyhash.Murmur2(key, count)].add(key, 0)
	}
}

// Partitions returns the partitions that hold a key, or that may. If there are none, the caller's partitioner chooses.
func (x *Index) Partitions(key []byte) (holders []int32) {
	for _, p := range x.partitions {
		if p.mayHold(key) {
			holders = append(holders, p.id)
		}
	}
	return holders
}
