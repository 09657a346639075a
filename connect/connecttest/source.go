package connecttest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
)

// timeout bounds the wait for a record, so that a broken source fails its test.
const timeout = 2 * time.Minute

// Offsets are source offsets as JSON objects.
type Offsets map[connect.SourcePartition]string

// Source is a running source task. Its Emit blocks until the test takes the record with Next, and
// the record's position is then committed at once. A test can therefore stop a source after any
// record, and restart it from there.
type Source struct {
	tb      testing.TB
	records chan connect.SourceRecord
	taken   chan struct{} // Next has committed the position of the record
	cancel  context.CancelFunc
	done    chan struct{}
	err     error // set before done is closed

	mu       sync.Mutex
	offsets  Offsets
	onCommit func(connect.Position)
	next     int64 // the Kafka offset of the next record
}

// StartSource starts a source task from the given offsets, which may be nil. The task is stopped
// at the end of the test. Rejected input is not tolerated.
func StartSource(tb testing.TB, c connect.Connector, env connect.Env, from Offsets) *Source {
	ctx, cancel := context.WithCancel(context.Background())
	s := &Source{
		tb:      tb,
		records: make(chan connect.SourceRecord),
		taken:   make(chan struct{}),
		cancel:  cancel,
		done:    make(chan struct{}),
		offsets: Offsets{},
	}
	maps.Copy(s.offsets, from)
	go func() {
		defer close(s.done)
		if err := c.Source(ctx, env, sourceTask{s}); ctx.Err() == nil || !errors.Is(err, context.Canceled) {
			s.err = err
		}
	}()
	tb.Cleanup(func() {
		cancel()
		<-s.done
	})
	return s
}

// Next returns the next record as a transform would get it: a plain Go struct, for example, has
// become a connect.Struct or a connect.Map. Next fails the test if the task ends first.
func (s *Source) Next() connect.SourceRecord {
	s.tb.Helper()
	select {
	case r := <-s.records:
		s.acknowledge(r)
		return r
	case <-s.done:
		s.tb.Fatalf("the source ended before the next record: %v", s.err)
	case <-time.After(timeout):
		s.tb.Fatalf("the source emitted no record within %v", timeout)
	}
	return connect.SourceRecord{}
}

// Wait returns the remaining records and the result of a task that ends by itself.
func (s *Source) Wait() (records []connect.SourceRecord, err error) {
	s.tb.Helper()
	for {
		select {
		case r := <-s.records:
			s.acknowledge(r)
			records = append(records, r)
		case <-s.done:
			return records, s.err
		case <-time.After(timeout):
			s.tb.Fatalf("the source did not end within %v", timeout)
		}
	}
}

// Stop stops the task and returns its offsets. It fails the test if the task has failed.
func (s *Source) Stop() Offsets {
	s.tb.Helper()
	s.cancel()
	<-s.done
	if s.err != nil {
		s.tb.Fatalf("the source failed: %v", s.err)
	}
	return s.Offsets()
}

// Offsets returns the committed offsets.
func (s *Source) Offsets() Offsets {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.offsets)
}

func (s *Source) acknowledge(r connect.SourceRecord) {
	if r.Done != nil {
		r.Done(
			connect.Origin{
				TopicPartition: connect.TopicPartition{Topic: r.Topic, Partition: r.Partition},
				Offset:         s.next,
			},
			nil,
		)
	}
	s.next++
	sourceTask{s}.Advance(r.Position)
	s.taken <- struct{}{}
}

// sourceTask is the connect.SourceTask of a Source.
type sourceTask struct{ s *Source }

func (t sourceTask) Offset(_ context.Context, partition connect.SourcePartition, v any) (bool, error) {
	text, ok := t.s.Offsets()[partition]
	if !ok {
		return false, nil
	}
	return true, json.Unmarshal([]byte(text), v)
}

func (t sourceTask) Emit(ctx context.Context, r *connect.SourceRecord) error {
	record := *r
	if err := new(connect.Normalizer).Record(&record.Record); err != nil {
		return err
	}
	select {
	case t.s.records <- record:
		<-t.s.taken
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t sourceTask) Advance(p connect.Position) {
	if p.Partition == "" {
		return
	}
	text, err := json.Marshal(p.Offset)
	if err != nil {
		t.s.tb.Errorf("invalid offset of %s: %v", p.Partition, err)
	}
	t.s.mu.Lock()
	t.s.offsets[p.Partition] = string(text)
	if p.Offset == nil {
		delete(t.s.offsets, p.Partition)
	}
	onCommit := t.s.onCommit
	t.s.mu.Unlock()
	if onCommit != nil {
		onCommit(p)
	}
}

func (t sourceTask) Commit(ctx context.Context) error { return ctx.Err() }

func (t sourceTask) OnCommit(f func(connect.Position)) {
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	t.s.onCommit = f
}

func (t sourceTask) Reject(where string, cause error) error {
	return fmt.Errorf("%s: %w", where, cause)
}
