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

// This file is the worker's side of package repair, except for sweeps.

// maxResponses bounds the responses of Capture.Acknowledge in a status.
const maxResponses = 8

var _ repair.Worker[*connect.SourceRecord] = (*source)(nil)

// Capture lets the worker read the tables of a running source that captures changes. It is safe for concurrent use.
type Capture struct {
	Config
	source  *source
	running context.Context // ends with the attempt

	// These belong to the source's goroutine.
	handled []string // the IDs of the waiting requests that were passed to OnRequest
	reading *tableRead

	mu    sync.Mutex
	calls []func(context.Context, repair.Source)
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
	if rejection != nil {
		response.Error = rejection.Error()
	}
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

// Read reads a table in chunks that agree with the stream. It returns when the stream has passed the last one, and
// all earlier records are committed. It calls no function of o afterwards.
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

// visit is a call of Read.
type tableRead struct {
	*Capture
	options ReadOptions
	ctx     context.Context
	cancel  context.CancelCauseFunc
	read    chan struct{} // closed after the last row
	swept   <-chan repair.Swept

	calling sync.Mutex // held during a function of options
}

func (v *tableRead) close() {
	v.cancel(nil)
	v.calling.Lock()
	defer v.calling.Unlock()
}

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
		v.read = make(chan struct{})
		v.swept = v.source.startSweep(v.ctx, plan, v.read)
	}
	if v.options.Start != nil {
		v.options.Start(plan.Route.Topic, estimatedRows)
	}
	v.Capture.reading = v
	return nil
}

// writes passes a record to Each.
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

// readRow is a row of a reading on its way through emit.
type readRow struct {
	repair.Row
	topic string
}

// inspect follows the conversion of a record while tables are read or swept, and reports whether to write it. row
// may be nil. The caller holds s.mu.
func (s *source) inspect(r *kgo.Record, row *readRow) bool {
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

func (s *source) Requests() (snapshots []repair.Request) {
	c := s.capture
	var handled []string
	for _, r := range s.Config.Requests() {
		switch {
		case r.Kind == store.SnapshotRequest:
			snapshots = append(snapshots, repair.Request{ID: r.ID, Tables: r.Tables})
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

func (s *source) Calls() []func(context.Context, repair.Source) {
	c := s.capture
	c.mu.Lock()
	defer c.mu.Unlock()
	calls := c.calls
	c.calls = nil
	return calls
}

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

func (s *source) HasOutbox() bool { return slices.ContainsFunc(s.pipeline.steps, step.isOutbox) }

// Rewound implements repair.Worker.
func (s *source) Rewound(ctx context.Context, partition string) (bool, error) {
	return s.Offsets.Rewound(ctx, s.Env.Connector, []byte(partition))
}

func (s step) isOutbox() bool {
	_, is := s.transform.(repair.Outbox)
	return is
}

// Route applies each transform that accepts the sample. One that needs a column of the table does not, and is
// assumed to keep the record.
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

// sample applies the steps that do not fail for a record, also after one that drops it.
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
