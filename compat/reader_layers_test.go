package compat_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	reader "ottla.dev/ottla/internal/client/fetch" // this package has a function named fetch
	"ottla.dev/ottla/internal/kafka/batch"
)

const (
	// decompressionLimit is the most bytes to which a batch may decompress in any layer.
	decompressionLimit = 1 << 20
	readerMaxWait      = 50 * time.Millisecond
	readerMetadataAge  = 500 * time.Millisecond
)

// A readStep is the outcome of one call of a layer.
type readStep struct {
	records  []string // see showRecord
	position reader.Position
	fetched  bool // only the layers that keep a cursor set this
	err      error
}

// A readerLayer is one way to use the partition reader.
type readerLayer struct {
	name string
	// remembers is true if the layer keeps a cursor, and with it the start of each leader epoch. The
	// others have only a position, like a consumer that resumes at a committed offset.
	remembers bool
	steps     func(*layerReader, context.Context, func(readStep) bool)
}

func readerLayers() []readerLayer {
	return []readerLayer{
		{name: "Cluster.Fetch", remembers: true, steps: (*layerReader).clusterFetch},
		{name: "Topic.Fetch", steps: (*layerReader).topicFetch},
		{name: "Reader.Poll", remembers: true, steps: (*layerReader).poll},
		{name: "Follow", remembers: true, steps: (*layerReader).follow},
		{name: "ReadRange", steps: (*layerReader).readRange},
	}
}

// A layerReader reads one partition through one layer. It is suspended between calls of next, so a
// test decides what happens to the cluster between two fetches.
type layerReader struct {
	readerLayer
	cluster   reader.Cluster
	topic     *reader.Topic
	source    testTopic
	isolation reader.Isolation

	next     func() (readStep, bool)
	cancel   context.CancelFunc
	position reader.Position // after the last step
	goal     int64           // the offset that the test is waiting for
	lastErr  string          // the last event, if that was an error
}

// layerReaders are readers of one partition that must all see the same.
type layerReaders []*layerReader

// open returns a reader of committed records for each layer.
func (p testTopic) open(t *testing.T, from reader.Position) layerReaders {
	t.Helper()
	return p.openWith(t, from, reader.ReadCommitted)
}

func (p testTopic) openWith(t *testing.T, from reader.Position, isolation reader.Isolation) (all layerReaders) {
	t.Helper()
	for _, layer := range readerLayers() {
		r := &layerReader{readerLayer: layer, source: p, isolation: isolation, position: from}
		r.cluster = reader.Via(p.client(t, kgo.MaxDecompressBatchBytes(decompressionLimit)))
		r.topic = reader.NewTopic(r.cluster, p.name)
		ctx, cancel := context.WithCancel(t.Context())
		next, stop := iter.Pull(func(yield func(readStep) bool) { layer.steps(r, ctx, yield) })
		t.Cleanup(stop)
		r.next = next
		r.cancel = cancel
		all = append(all, r)
	}
	return all
}

// remembering returns the readers that do or do not keep a cursor.
func (all layerReaders) remembering(remembers bool) layerReaders {
	return slices.DeleteFunc(slices.Clone(all), func(r *layerReader) bool { return r.remembers != remembers })
}

// expect reads on until each reader has seen these events, separated by spaces, and has reached an
// offset. An event is a record or an error that is not retriable; see showRecord and showReadError.
func (all layerReaders) expect(t *testing.T, events string, end int64) {
	t.Helper()
	failures := make([]error, len(all))
	var wg sync.WaitGroup
	for i, r := range all {
		wg.Go(func() { failures[i] = r.expect(strings.Fields(events), end) })
	}
	wg.Wait()
	if err := errors.Join(failures...); err != nil {
		t.Fatalf("%s: want [%s] and offset %d\n%v", all[0].source.name, events, end, err)
	}
}

func (r *layerReader) expect(want []string, end int64) error {
	defer time.AfterFunc(readerTimeout, r.cancel).Stop()
	r.goal = end
	var got []string
	var retried error
	for len(got) < len(want) || r.position.Offset < end {
		step, ok := r.next()
		if !ok {
			break
		}
		if reader.Retriable(step.err) {
			retried = step.err
		}
		got = append(got, r.events(step)...)
		if !slices.Equal(got, want[:min(len(got), len(want))]) {
			break
		}
	}
	if !slices.Equal(got, want) || r.position.Offset != end {
		return errors.Join(fmt.Errorf("%s: got %v and offset %d", r.name, got, r.position.Offset), retried)
	}
	return nil
}

// awaitStep reads on until each reader has made a step that is accepted. No event may occur.
func (all layerReaders) awaitStep(t *testing.T, accept func(readStep) bool) {
	t.Helper()
	for _, r := range all {
		timeout := time.AfterFunc(readerTimeout, r.cancel)
		for accepted := false; !accepted; {
			step, ok := r.next()
			if events := r.events(step); !ok || len(events) > 0 {
				t.Fatalf("%s: got %v instead of the awaited step", r.name, events)
			}
			accepted = accept(step)
		}
		timeout.Stop()
	}
}

// events applies a step. An error that repeats at the same position is one event.
func (r *layerReader) events(step readStep) []string {
	if step.position.Offset != r.position.Offset {
		r.lastErr = ""
	}
	r.position = step.position
	if step.err == nil || reader.Retriable(step.err) || showReadError(step.err) == r.lastErr {
		return step.records
	}
	r.lastErr = showReadError(step.err)
	return append(step.records, r.lastErr)
}

// showRecord returns "offset=value", with only the length of a long value.
func showRecord(offset int64, value []byte) string {
	const longest = 20
	if len(value) > longest {
		return fmt.Sprintf("%d=%dB", offset, len(value))
	}
	return fmt.Sprintf("%d=%s", offset, value)
}

func showRecords(records ...*kgo.Record) (shown []string) {
	for _, r := range records {
		shown = append(shown, showRecord(r.Offset, r.Value))
	}
	return shown
}

func showReadError(err error) string {
	if e, ok := errors.AsType[*reader.TruncationError](err); ok {
		if !e.Exact {
			return fmt.Sprintf("truncated(%d,%d-or-earlier)", e.Offset, e.Divergence)
		}
		return fmt.Sprintf("truncated(%d,%d)", e.Offset, e.Divergence)
	}
	if e, ok := errors.AsType[*reader.DeletedError](err); ok {
		return fmt.Sprintf("deleted(%d,%d)", e.Offset, e.LogStart)
	}
	if e, ok := errors.AsType[*reader.BeyondEndError](err); ok {
		return fmt.Sprintf("beyond-end(%d,%d)", e.Offset, e.HighWatermark)
	}
	switch {
	case errors.Is(err, reader.ErrTopicDeleted):
		return "topic-deleted"
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return "denied"
	case errors.Is(err, kgo.ErrMaxDecompress), errors.Is(err, batch.ErrTooLarge):
		return "too-large"
	}
	return err.Error()
}

// clusterFetch schedules its own requests, as a stream task does. Each fetches a single batch, so
// every transaction spans several responses.
func (r *layerReader) clusterFetch(ctx context.Context, yield func(readStep) bool) {
	name := r.source.name
	metadata := reader.NewMetadata(r.cluster, name)
	cursor := reader.NewCursor(name, [16]byte{}, r.source.partition, r.position)
	opts := reader.Options{Isolation: r.isolation, MaxWait: readerMaxWait, MaxBytes: 1}
	for stale := true; ctx.Err() == nil; {
		var step readStep
		if stale {
			time.Sleep(readerMaxWait)
			step.err = metadata.Refresh(ctx)
		}
		topic := metadata.Topic(name)
		if cursor.TopicID == [16]byte{} {
			cursor.TopicID = topic.ID
		}
		if step.err == nil && cursor.TopicID != topic.ID {
			step.err = reader.ErrTopicDeleted
		}
		if step.err == nil {
			leader := topic.Leader(cursor.Partition)
			result := r.cluster.Fetch(ctx, leader.ID, []reader.Request{{Cursor: cursor, LeaderEpoch: leader.Epoch}},
				opts)[0]
			r.cluster.NewDecoder(decompressionLimit).Decode(&result, func(_ reader.Kind, records []*kgo.Record) {
				step.records = append(step.records, showRecords(records...)...)
			})
			cursor = result.Cursor
			step.fetched = true
			step.err = result.Err
		}
		stale = step.err != nil
		step.position = cursor.Position()
		if !yield(step) {
			return
		}
	}
}

// topicFetch iterates over the records in place, as the console does.
func (r *layerReader) topicFetch(ctx context.Context, yield func(readStep) bool) {
	codecs := batch.NewCodecs()
	opts := reader.Options{Isolation: r.isolation, MaxWait: readerMaxWait}
	for ctx.Err() == nil {
		result := r.topic.Fetch(ctx, r.source.partition, r.position, opts)
		if !yield(readInPlace(codecs, &result)) {
			return
		}
	}
}

func readInPlace(codecs *batch.Codecs, result *reader.Result) readStep {
	step := readStep{position: result.Cursor.Position(), err: result.Err}
	for _, b := range result.Batches {
		complete := len(step.records)
		for record, err := range b.Records(codecs, decompressionLimit) {
			if err != nil {
				position := result.Cursor.PositionAt(int64(b.Data.BaseOffset()))
				return readStep{records: step.records[:complete], position: position, err: err}
			}
			if int64(record.Offset) >= result.From {
				step.records = append(step.records, showRecord(int64(record.Offset), record.Value))
			}
		}
	}
	return step
}

func (r *layerReader) config() reader.Config {
	bounds := reader.Range{From: r.position, To: reader.NoEnd}
	return reader.Config{
		Select:      func(partition int32) (reader.Range, bool) { return bounds, partition == r.source.partition },
		Isolation:   r.isolation,
		MaxWait:     readerMaxWait,
		MetadataAge: readerMetadataAge,
		Timeout:     readerTimeout,
	}
}

func (r *layerReader) stepOf(u reader.Update) readStep {
	if u.Partition == reader.NoPartition {
		return readStep{position: r.position, err: u.Err}
	}
	return readStep{records: showRecords(u.Records...), position: u.Position, fetched: u.Fetched, err: u.Err}
}

func (r *layerReader) poll(ctx context.Context, yield func(readStep) bool) {
	polled := reader.NewReader(r.topic, r.config())
	defer polled.Close()
	for ctx.Err() == nil {
		updates, err := polled.Poll(ctx)
		step := readStep{position: r.position, err: err}
		if len(updates) > 0 {
			step = r.stepOf(updates[0])
		}
		if !yield(step) {
			return
		}
	}
}

func (r *layerReader) follow(ctx context.Context, yield func(readStep) bool) {
	stopped := errors.New("the test has ended")
	err := reader.Follow(ctx, r.topic, r.config(), func(u reader.Update) error {
		if !yield(r.stepOf(u)) {
			return stopped
		}
		return nil
	})
	if !errors.Is(err, stopped) {
		yield(readStep{position: r.position, err: err})
	}
}

// readRange reads a range up to each goal, and derives its position from the records and errors.
func (r *layerReader) readRange(ctx context.Context, yield func(readStep) bool) {
	for ctx.Err() == nil {
		step := readStep{position: r.position}
		bounds := reader.Range{From: r.position, To: max(r.goal, r.position.Offset+1)}
		step.err = reader.ReadRange(
			ctx,
			r.topic,
			r.source.partition,
			bounds,
			r.config(),
			func(record *kgo.Record) error {
				step.records = append(step.records, showRecords(record)...)
				step.position = reader.Position{Offset: record.Offset + 1, Epoch: record.LeaderEpoch}
				return nil
			},
		)
		if e, ok := errors.AsType[*reader.TruncationError](step.err); ok {
			step.position = reader.At(e.Divergence)
		} else if e, ok := errors.AsType[*reader.DeletedError](step.err); ok {
			step.position = reader.At(e.LogStart)
		} else if step.err == nil && step.position.Offset < bounds.To {
			step.position = reader.At(bounds.To)
		}
		if !yield(step) {
			return
		}
	}
}
