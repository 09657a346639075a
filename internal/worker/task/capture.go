package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/repair"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/worker/store"
)

// This file lets the worker and a change capture source call each other; see package repair for the interfaces.
//
// Say `ottla connect verify` has to compare a table with its topic. Only the running source can read rows that are
// consistent with its stream of changes, and only the worker has the transforms and converters that turn rows into
// records. So the verification calls Capture.Read, which queues a function. The source collects the function with
// Calls, runs it on its own goroutine, and passes each row to EmitRow. After the conversion, the verification sees the
// record and decides whether it is written.
//
// The removal of keys whose rows no longer exist, called a sweep, is in sweep.go.

// maxResponses bounds the responses of Capture.Acknowledge in a status.
const maxResponses = 8

var _ repair.Worker[*connect.SourceRecord] = (*source)(nil)

// Capture lets the worker read the tables of a running source that captures changes. It is safe for concurrent use.
type Capture struct {
	Config
	source  *source
	running context.Context // ends with the attempt

	// These belong to the source's goroutine.
	handled []string   // the IDs of the waiting requests that were passed to OnRequest
	reading *tableRead // the call of Read whose rows the source is emitting, or nil

	mu    sync.Mutex
	calls []func(context.Context, repair.Source) // queued for the source's goroutine
}

// ReadOptions describes a reading of a whole table. The functions run on the source's goroutine.
type ReadOptions struct {
	Table repair.Table
	// Start, if set, precedes the first row.
	Start func(topic string, estimatedRows int64)
	// Each receives the record of each row, after the transforms and converters. It must not retain it.
	Each func(r *kgo.Record) (write bool, err error)
	// RemoveGone then deletes the keys of the topic for which there was neither a row nor a change.
	RemoveGone bool
}

// Acknowledge responds to a request in the task's status.
func (c *Capture) Acknowledge(id string, tables []string, rejection error) {
	response := connectstatus.Request{ID: id, Tables: tables}
	response.Reject(rejection)
	m := c.Meter
	m.mu.Lock()
	m.responses = append(slices.Clone(m.responses[max(0, len(m.responses)-maxResponses+1):]), response)
	m.mu.Unlock()
	c.Responded()
}

// call runs f on the source's goroutine, and waits until f or a function that it has set up calls done. ctx must end
// with the attempt.
func (c *Capture) call(ctx context.Context, f func(ctx context.Context, s repair.Source, done func(error))) error {
	result := make(chan error, 1)
	c.mu.Lock()
	c.calls = append(c.calls, func(ctx context.Context, s repair.Source) {
		f(ctx, s, func(err error) { result <- err })
	})
	c.mu.Unlock()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Read reads a table in chunks that are consistent with the stream of changes. It returns when the stream has passed
// the last chunk and all earlier records are committed. It calls no function of o afterwards.
func (c *Capture) Read(ctx context.Context, o ReadOptions) error {
	ctx, cancel := context.WithCancelCause(ctx)
	v := &tableRead{Capture: c, options: o, ctx: ctx, cancel: cancel}
	defer v.close()
	err := c.call(ctx, func(_ context.Context, s repair.Source, done func(error)) {
		s.Visit(&repair.Visit{
			Table:    o.Table,
			Start:    v.start,
			Canceled: func() bool { return ctx.Err() != nil },
			End: func(problem string, err error) {
				c.reading = nil
				if problem != "" && err == nil {
					err = errors.New(problem)
				}
				done(cmp.Or(context.Cause(ctx), err))
			},
		})
	})
	if err != nil || v.swept == nil {
		return err
	}

	// All rows have been seen, so the sweep can tell which keys no longer have a row.
	close(v.read)
	switch swept := <-v.swept; {
	case swept.Err != nil:
		return swept.Err
	case swept.Outdated:
		return errors.New("the topic was replaced during the reading")
	case swept.Reshaped+swept.Unremovable+swept.Unknown > 0:
		return fmt.Errorf("some keys that %s has lost need a full repair; run `ottla connect snapshot`", o.Table)
	}
	return nil
}

// tableRead is the state of one call of Read.
type tableRead struct {
	*Capture
	options ReadOptions
	ctx     context.Context
	cancel  context.CancelCauseFunc
	read    chan struct{}       // closed after the last row
	swept   <-chan repair.Swept // the result of the sweep; nil without RemoveGone

	calling sync.Mutex // held during a function of options
}

// close cancels the read. Taking the lock waits for a callback that is still running.
func (v *tableRead) close() {
	v.cancel(nil)
	v.calling.Lock()
	defer v.calling.Unlock()
}

// start is called by the source before the first row.
func (v *tableRead) start(ctx context.Context, plan repair.Sweep, estimatedRows int64) (err error) {
	v.calling.Lock()
	defer v.calling.Unlock()
	if v.ctx.Err() != nil {
		return context.Cause(v.ctx)
	}
	if v.options.RemoveGone {
		if !plan.Route.Event && !plan.Route.Tombstone {
			return errors.New("skipped.operations or a transform drops deletes")
		}
		if plan.Mark, err = v.source.Mark(ctx, plan.Route.Topic); err != nil {
			return err
		}
		// The sweep starts now, so that it notes the key of every row, but it scans the topic only after the last row.
		v.read = make(chan struct{})
		v.swept = v.source.startSweep(v.ctx, plan, v.read)
	}
	if v.options.Start != nil {
		v.options.Start(plan.Route.Topic, estimatedRows)
	}
	v.Capture.reading = v
	return nil
}

// writes passes a record to ReadOptions.Each, and reports whether to produce it.
func (v *tableRead) writes(r *kgo.Record) bool {
	v.calling.Lock()
	defer v.calling.Unlock()
	if v.ctx.Err() != nil {
		return false
	}
	write, err := v.options.Each(r)
	if err != nil {
		v.cancel(err)
	}
	return write && err == nil
}

// readRow carries the arguments of EmitRow through emit, and brings back the topic that the transforms have chosen.
type readRow struct {
	repair.Row
	topic string
}

// inspect shows a converted record to the running sweeps and to the current call of Read, and reports whether to
// produce the record. row is nil unless the record comes from EmitRow. The caller holds s.mu.
func (s *source) inspect(r *kgo.Record, row *readRow) bool {
	// A row that is read but not written still exists, so the sweeps must see its key in either case.
	for _, w := range s.sweeps {
		w.touch(r)
	}
	if row == nil {
		return true
	}
	row.topic = r.Topic
	if row.Complete != nil && r.Topic == row.Topic {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: change.CompleteHeader, Value: row.Complete})
	}
	return !row.Visited || s.capture.reading.writes(r)
}

func (s *source) EmitRow(ctx context.Context, r *connect.SourceRecord, row repair.Row) (string, error) {
	read := readRow{Row: row}
	err := s.emit(ctx, r, &read)
	return read.topic, err
}

// Requests returns the waiting snapshot requests, which the source handles itself, and passes other requests to
// OnRequest. A request stays in the config topic until its sender removes it, so the IDs of the dispatched requests are
// remembered.
func (s *source) Requests() (snapshots []repair.Request) {
	c := s.capture
	var handled []string
	for _, r := range s.Config.Requests() {
		switch {
		case r.Kind == store.SnapshotRequest, r.Kind == store.StartRequest:
			request := repair.Request{ID: r.ID, Tables: r.Tables, Start: r.Kind == store.StartRequest}
			snapshots = append(snapshots, request)
			continue
		case slices.Contains(c.handled, r.ID):
		case s.OnRequest == nil:
			c.Acknowledge(r.ID, nil, fmt.Errorf("the task's worker does not support the request %.50q", r.Kind))
		default:
			s.background.Go(func() { s.OnRequest(c.running, c, r) })
		}
		handled = append(handled, r.ID)
	}
	c.handled = handled
	return snapshots
}

// Calls hands the queued functions to the source, which must run each of them once.
func (s *source) Calls() []func(context.Context, repair.Source) {
	c := s.capture
	c.mu.Lock()
	defer c.mu.Unlock()
	calls := c.calls
	c.calls = nil
	return calls
}

// Report puts the source's tables and responses into the task's status. A new response is published at once, because
// the sender of the request is waiting for it.
func (s *source) Report(tables []connectstatus.Table, requests []connectstatus.Request) {
	m := s.Meter
	m.mu.Lock()
	responded := !slices.EqualFunc(m.requests, requests, func(a, b connectstatus.Request) bool { return a.ID == b.ID })
	m.tables = tables
	m.requests = requests
	m.mu.Unlock()
	if responded {
		s.Responded()
	}
}

// TablesChanged implements repair.TableWatcher.
func (s *source) TablesChanged() { s.tablesChanged.Raise() }

func (s *source) HasOutbox() bool { return slices.ContainsFunc(s.pipeline.steps, step.isOutbox) }

// Rewound implements repair.Worker.
func (s *source) Rewound(ctx context.Context, partition string) (bool, error) {
	return s.Offsets.Rewound(ctx, s.Env.Connector, []byte(partition))
}

func (s step) isOutbox() bool {
	_, is := s.transform.(repair.Outbox)
	return is
}

// Route finds out where the deletes of a table end up, by passing a sample event through the transforms. A transform
// that needs a column of the table fails on the sample, and is assumed to keep the record.
func (s *source) Route(deleteEvent *connect.SourceRecord, tombstone bool) repair.Route {
	s.mu.Lock() // for the transforms
	defer s.mu.Unlock()
	r := deleteEvent.Record
	route := s.pipeline.sample(r)
	if tombstone {
		ofTombstone := s.pipeline.sample(connect.Record{Topic: r.Topic, KeySchema: r.KeySchema, Key: r.Key})
		route.Tombstone = route.Tombstone || ofTombstone.Tombstone
	}
	return route
}

// sample passes a made-up record through the transforms, and ignores their errors. It continues after a transform has
// dropped the record, so that the result always has the final topic.
func (p *pipeline) sample(r connect.Record) (route repair.Route) {
	kept := true
	for _, s := range p.steps {
		_ = Protect(func() error { // an error leaves the record as it is
			if s.predicate != nil && s.predicate.Test(&r) == s.Negate {
				return nil
			}
			router, isRouter := s.transform.(repair.ContentRouter)
			route.Scattered = route.Scattered || isRouter && router.RoutesByContent()
			route.Outbox = route.Outbox || s.isOutbox()
			next := r
			keep, err := s.transform.Apply(&next, nil)
			if err == nil && keep {
				r = next
			}
			kept = kept && (keep || err != nil)
			return err
		})
	}
	route.Topic = r.Topic
	route.Event = kept && r.Value != nil
	route.Tombstone = kept && r.Value == nil
	return route
}
