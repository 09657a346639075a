package statetopic

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// witnessInterval is the shortest time between two writes of a witness.
	witnessInterval = 5 * time.Second
	// lastWriteTimeout limits the write with which an instance stops, and the read before it.
	lastWriteTimeout = time.Second
	// compareTimeout limits the wait of CheckAndKeepWitness. The comparison goes on after it.
	compareTimeout = 10 * time.Second
)

// A WitnessStore is a place outside a topic that keeps a small JSON object for later instances.
type WitnessStore interface {
	// Load returns the last object that any instance has stored, or nil.
	Load(ctx context.Context) ([]byte, error)
	Store(ctx context.Context, witness []byte) error
}

// A witness is how far a follower has read its topic. See docs/formats/state.md.
type witness struct {
	ClusterID string `json:"cluster_id"`
	TopicID   []byte `json:"topic_id"`
	// Marked is the timestamp of the last record that reports or accepts a loss.
	Marked     int64                `json:"marked,omitempty"`
	Partitions map[int32]lastRecord `json:"partitions"`
}

// A lastRecord identifies a record. Unlike the leader epoch, the timestamp is the same in a copy of the topic.
type lastRecord struct {
	Offset    int64 `json:"offset"`
	Epoch     int32 `json:"epoch"`
	Timestamp int64 `json:"timestamp"`
}

// KeepWitness finds a loss that happened while no instance ran. In the background, it compares the topic with the
// stored witness, calls MarkLoss if records are missing, and then keeps the witness up to date. If the store cannot be
// read, it logs that once and does nothing.
//
// The witness covers only records that an instance had read when the witness was written. It cannot reveal the loss of
// unread records or of records read in the last seconds before a crash, nor a loss that includes the witness itself.
//
// stop writes the witness a last time. It must be called while the store is still open.
func (f *Follower) KeepWitness(store WitnessStore) (stop func()) {
	_, stop = f.startKeeper(store)
	return stop
}

// CheckAndKeepWitness is KeepWitness for an instance that may stop at once, such as a source that soon finishes. It
// waits for the comparison and logs a gap, and stop first reads what the instance has written.
func (f *Follower) CheckAndKeepWitness(ctx context.Context, store WitnessStore) (stop func()) {
	compared, stopKeeper := f.startKeeper(store)
	limited, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	select {
	case <-compared:
		if f.Verify(limited) == nil {
			f.logGap()
		}
	case <-limited.Done():
	}
	return func() {
		limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastWriteTimeout)
		defer cancel()
		_ = f.Sync(limited, fetch.ReadCommitted) // otherwise the witness is older, but still true
		stopKeeper()
	}
}

// startKeeper closes compared when the comparison has succeeded or failed.
func (f *Follower) startKeeper(store WitnessStore) (compared <-chan struct{}, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	k := &witnessKeeper{Follower: f, store: store, compared: make(chan struct{})}
	var running sync.WaitGroup
	running.Go(func() { k.keep(ctx) })
	return k.compared, func() {
		// No witness is written before the comparison. Without this wait, an instance that stops right after its start
		// would leave none for the records that it wrote.
		select {
		case <-k.compared:
		case <-time.After(lastWriteTimeout):
		}
		cancel()
		running.Wait()
	}
}

type witnessKeeper struct {
	*Follower
	store     WitnessStore
	compared  chan struct{}
	clusterID string
	stored    []byte
}

func (k *witnessKeeper) keep(ctx context.Context) {
	err := Retry(ctx, func() error { return k.compare(ctx) })
	close(k.compared)
	if err != nil {
		if ctx.Err() == nil && k.Err() == nil {
			k.log.Warn("cannot check whether a service's topic has lost records while no instance ran",
				"topic", k.cfg.Topic, "error", err)
		}
		return
	}
	for ctx.Err() == nil {
		_, changed := k.progressOf(0) // it is that of all partitions, and is also closed by an empty fetch
		if k.update(ctx) {
			_ = retry.Sleep(ctx, witnessInterval)
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastWriteTimeout)
	defer cancel()
	k.update(ctx)
}

// update stores the witness if it has changed, and reports whether it has tried to.
func (k *witnessKeeper) update(ctx context.Context) bool {
	id := k.topic.Metadata().ID
	k.mu.Lock()
	now := witness{ClusterID: k.clusterID, TopicID: id[:], Marked: k.evidence.marked}
	now.Partitions = maps.Clone(k.evidence.last)
	// Until a loss is accepted, the witness stays that of the old topic, which may yet be undeleted.
	isLost := k.evidence.marks.witnessed != "" || IsLost(k.Err())
	k.mu.Unlock()
	if isLost || len(now.Partitions) == 0 {
		return false
	}
	text, err := json.Marshal(now)
	if err != nil || bytes.Equal(text, k.stored) {
		return false
	}
	if k.store.Store(ctx, text) == nil { // the service reports an outage of the topic that has the store
		k.stored = text
	}
	return true
}

// compare marks a loss if the topic lacks a record of the stored witness.
func (k *witnessKeeper) compare(ctx context.Context) error {
	stored, err := k.store.Load(ctx)
	if err != nil {
		return err
	}
	if err := k.Sync(ctx, fetch.ReadCommitted); err != nil {
		return err
	}
	info, err := Check(ctx, k.syncing, Spec{Name: k.cfg.Topic, AnyPolicy: true})
	if err != nil {
		return err
	}
	k.clusterID = info.ClusterID
	k.stored = stored

	// A restored or standby cluster has a copy of the witness, which need not be as old as its copy of the topic.
	var seen witness
	if json.Unmarshal(stored, &seen) != nil || seen.ClusterID != info.ClusterID {
		return nil
	}
	k.mu.Lock()
	isKnown := k.evidence.marked > seen.Marked // the loss has been reported or accepted since
	k.mu.Unlock()
	if isKnown {
		return nil
	}
	lost, err := k.findLoss(ctx, seen)
	if err != nil || lost == nil {
		return err
	}
	connect := func(more ...kgo.Opt) (*kgo.Client, error) {
		return kgo.NewClient(slices.Concat(k.cfg.Options, more)...)
	}
	if err := MarkLoss(ctx, connect, lost); err != nil {
		return fmt.Errorf("cannot record that %s: %w", lost.Error(), err)
	}
	return k.Sync(ctx, fetch.ReadCommitted)
}

// findLoss returns nil if the topic has all records of a witness, or has had them before compaction.
func (k *witnessKeeper) findLoss(ctx context.Context, seen witness) (*LostError, error) {
	ends, err := k.Ends(ctx, fetch.ReadUncommitted)
	if err != nil {
		return nil, err
	}
	id := k.topic.Metadata().ID
	isSameTopic := bytes.Equal(seen.TopicID, id[:])
	for _, partition := range slices.Sorted(maps.Keys(seen.Partitions)) {
		last := seen.Partitions[partition]
		if last.Offset < ends[partition].Offset {
			has, err := k.hasRecord(ctx, partition, last, isSameTopic)
			if err != nil {
				return nil, err
			}
			if has {
				continue
			}
		}
		cause := "it was created again while no instance ran"
		if isSameTopic {
			cause = "it was truncated while no instance ran, as by an unclean leader election"
		}
		missing := fmt.Errorf("%s, and partition %d lacks its record at offset %d", cause, partition, last.Offset)
		return &LostError{Topic: k.cfg.Topic, Err: missing}, nil
	}
	return nil, nil
}

// hasRecord reports whether a record below the end of a partition is, or was, the one at its offset.
func (k *witnessKeeper) hasRecord(
	ctx context.Context, partition int32, last lastRecord, isSameTopic bool,
) (bool, error) {
	var found *kgo.Record
	cluster := fetch.Via(k.syncing)
	bounds := fetch.Range{From: fetch.At(last.Offset), To: last.Offset + 1}
	cfg := fetch.Config{Isolation: fetch.ReadUncommitted}
	topic := fetch.NewTopic(cluster, k.cfg.Topic)
	err := fetch.ReadRange(ctx, topic, partition, bounds, cfg, func(r *kgo.Record) error {
		found = r
		return nil
	})
	switch {
	case errors.As(err, new(*fetch.DeletedError)): // the log start offset shows that Gap
		return isSameTopic, nil
	case err != nil:
		return false, err
	case found != nil:
		return found.Timestamp.UnixMilli() == last.Timestamp, nil
	case !isSameTopic:
		return false, nil
	}

	// Compaction has removed a record, or a transaction marker has taken its offset. Only the leader epoch shows which.
	metadata := k.topic.Metadata()
	after := fetch.Position{Offset: last.Offset + 1, Epoch: last.Epoch}
	cursor := fetch.NewCursor(k.cfg.Topic, metadata.ID, partition, after)
	_, err = cluster.Validate(ctx, metadata.Leader(partition), cursor)
	if fetch.IsLoss(err) {
		return false, nil
	}
	return err == nil, err
}
