package pgwire

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

// maxStreams limits the paused queries of a connection, each of which may hold the memory of a query.
const maxStreams = 16

// stream is a query on a goroutine of its own, which blocks until the connection takes its next event.
type stream struct {
	events chan event // closed when the query has ended
	cancel context.CancelFunc
	err    error // of the query; valid once events is closed

	// The connection's goroutine has the rest.
	columns []column
	pending []value.Row
	ended   bool
}

// event has one of its fields.
type event struct {
	columns  []column // the query has started
	rows     []value.Row
	warning  string
	caughtUp bool // the query is about to wait for records
}

// streamOutput is the sql.Output of a stream.
type streamOutput struct {
	ctx            context.Context
	events         chan<- event
	isSubscription bool
	unflushed      bool
}

func (o *streamOutput) send(e event) error {
	select {
	case o.events <- e:
		return nil
	case <-o.ctx.Done():
		return o.ctx.Err()
	}
}

func (o *streamOutput) Write(changes []sql.Change) error {
	if len(changes) == 0 {
		return nil
	}
	rows := make([]value.Row, len(changes))
	for i, change := range changes {
		row := make(value.Row, 0, len(change.Value)+1)
		if o.isSubscription {
			row = append(row, opOf(change))
		}
		rows[i] = appendClones(row, change.Value)
	}
	o.unflushed = true
	return o.send(event{rows: rows})
}

func (o *streamOutput) Flush() error {
	if !o.isSubscription || !o.unflushed {
		return nil
	}
	o.unflushed = false
	return o.send(event{caughtUp: true})
}

func appendClones(dst, row value.Row) value.Row {
	for _, v := range row {
		dst = append(dst, v.Clone())
	}
	return dst
}

// startStream starts the query of a portal, and waits until it is planned and the end of its history is fixed.
func (c *conn) startStream(ctx context.Context, p *portal) error {
	if c.streams >= maxStreams {
		return sqlstate.Errorf(sqlstate.ProgramLimitExceeded,
			"too many open cursors: the limit is %d for a connection; close some", maxStreams)
	}
	running, cancel := context.WithCancel(c.ctx)
	s := &stream{events: make(chan event), cancel: cancel}
	p.stream = s
	c.streams++

	query := p.statement.query()
	out := &streamOutput{ctx: running, events: s.events, isSubscription: p.statement.isSubscription()}
	o := c.options(query)
	o.Warn = func(text string) { _ = out.send(event{warning: text}) } // a stopped query needs no warnings
	open := func(found []sql.Column, _ bool) (sql.Output, error) {
		columns, err := resultColumns(query, found)
		if err != nil {
			return nil, err
		}
		return out, out.send(event{columns: columns})
	}
	go func() {
		defer close(s.events)
		s.err = c.guarded(func() error {
			_, err := c.runQuery(running, p, o, open)
			return err
		})
	}()

	for s.columns == nil && !s.ended {
		if _, err := c.receive(ctx, s, nil); err != nil {
			return err
		}
	}
	return nil
}

// stopStream cancels the query of a portal, if it is still running, and waits for its goroutine.
func (c *conn) stopStream(p *portal) {
	s := p.stream
	if s == nil || s.ended {
		return
	}
	s.cancel()
	for range s.events {
		// The goroutine closes the channel when it ends.
	}
	s.ended = true
	c.streams--
}

// progress is why receive has returned.
type progress int

const (
	received progress = iota
	caughtUp
	timedOut
)

// receive waits for the next event of a stream. timeout may be nil.
func (c *conn) receive(ctx context.Context, s *stream, timeout <-chan time.Time) (progress, error) {
	select {
	case <-ctx.Done():
		return received, ctx.Err()
	case <-timeout:
		return timedOut, nil
	case e, open := <-s.events:
		switch {
		case !open:
			s.cancel()
			s.ended = true
			c.streams--
			return received, s.err
		case e.caughtUp:
			return caughtUp, nil
		case e.warning != "":
			c.warnOfQuery(e.warning)
		case e.columns != nil:
			s.columns = e.columns
		default:
			s.pending = e.rows
		}
		return received, nil
	}
}

// demand is when to stop taking rows from a stream, other than at its end.
type demand struct {
	limit   int64            // or syntax.AllRows
	timeout <-chan time.Time // may be nil
	// untilCaughtUp stops after some rows if a subscription has no more for now.
	untilCaughtUp bool
}

// pump passes rows from a stream to w. It reports whether it has stopped at the limit.
func (c *conn) pump(ctx context.Context, s *stream, w *rowWriter, d demand) (atLimit bool, _ error) {
	for {
		for len(s.pending) > 0 && w.count != d.limit {
			if err := w.writeRow(s.pending[0]); err != nil {
				return false, err
			}
			s.pending = s.pending[1:]
		}
		if w.count == d.limit || s.ended {
			return w.count == d.limit, nil
		}
		p, err := c.receive(ctx, s, d.timeout)
		if err != nil || p == timedOut || p == caughtUp && d.untilCaughtUp && w.count > 0 {
			return false, err
		}
		if p == caughtUp {
			c.flush()
		}
	}
}

// runStream executes a query with a row limit, or continues one.
func (c *conn) runStream(ctx context.Context, p *portal, limit int64) (tag string, err error) {
	if p.stream == nil {
		if err := c.startStream(ctx, p); err != nil {
			return "", err
		}
	}
	w, err := c.beginRows(p, p.stream.columns)
	if err != nil {
		return "", err
	}
	atLimit, err := c.pump(ctx, p.stream, w, demand{limit: limit})
	if atLimit {
		return suspended, err
	}
	return rowsTag(p.statement.command, w.count), err
}

// lowerLimit returns the lower of two row limits.
func lowerLimit(a, b int64) int64 {
	if a == syntax.AllRows || b == syntax.AllRows {
		return max(a, b)
	}
	return min(a, b)
}
