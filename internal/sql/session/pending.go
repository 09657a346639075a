package session

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file lets a transaction read its own writes. After BEGIN and an INSERT, a SELECT gets the committed records of
// the topic, and then the pending ones, as if they had been appended. So the plan needs to know nothing of transactions.

// withPendingRows returns the options for a statement of a transaction that has pending rows.
func (c *call) withPendingRows(s syntax.Statement) sql.Options {
	o := c.options
	if c.usesIndexes() {
		o.Source = indexedSource{Source: o.Source, call: c}
	}
	if !Defines(s, o) { // a persistent query gets the rows after the commit
		o.Source = pendingSource{Source: o.Source, buffers: maps.Clone(c.tx.buffers), end: c.tx.next}
		o.Cache = nil // other connections share it
	}
	return o
}

// pendingSource adds the records that were pending when a statement began.
type pendingSource struct {
	sql.Source
	buffers map[string]*topicBuffer
	end     int64 // the number of the statement's own first record
}

func (s pendingSource) Open(ctx context.Context, req sql.Request) (sql.Reader, error) {
	b := s.buffers[req.Topic]
	if b == nil || b.records == 0 {
		return s.Source.Open(ctx, req)
	}
	if req.Follow {
		return nil, sqlstate.Errorf(sqlstate.ActiveTransaction,
			"cannot follow %s, because this transaction has written it; commit first", req.Topic)
	}
	r := &pendingReader{buffer: b, end: s.end, count: b.records}
	if req.Lookup != nil && req.Lookup.Layout == b.layout {
		if err := r.narrow(req.Lookup.Ranges); err != nil {
			return nil, err
		}
	}
	committed, err := s.Source.Open(ctx, req)
	if err != nil || r.count == 0 {
		return committed, err
	}
	r.Reader = committed
	return r, nil
}

// pendingReader returns the records of another reader, and then those of a buffer.
type pendingReader struct {
	sql.Reader
	buffer     *topicBuffer
	next, end  int64         // the numbers that are left
	count      int64         // of the pending records
	found      []*kgo.Record // of a lookup
	hasHistory bool          // the other reader has ended
}

// narrow selects only the rows of some keys, if they are few. A transaction with an UPDATE for each of its rows would
// otherwise take quadratic time.
func (r *pendingReader) narrow(ranges []sql.KeyRange) error {
	var keys []sql.RowKey
	for _, keyRange := range ranges {
		more, states, err := r.buffer.rows(string(keyRange.From), string(keyRange.To))
		keys = append(keys, more...)
		isLater := func(s keyState) bool { return s.last >= r.end }
		if err != nil || len(keys) >= pageRecords || slices.ContainsFunc(states, isLater) {
			return err
		}
	}
	for _, key := range keys {
		record, err := r.buffer.lastRecord(key)
		if err != nil {
			return err
		}
		r.found = append(r.found, record)
	}
	r.next = r.end
	r.count = int64(len(r.found))
	return nil
}

// Extent implements sql.Reader.
func (r *pendingReader) Extent() (selected, partitions int, offsets int64) {
	selected, partitions, offsets = r.Reader.Extent()
	return selected, partitions, offsets + r.count
}

// Poll implements sql.Reader.
func (r *pendingReader) Poll(ctx context.Context) (f sql.Fetch, err error) {
	if !r.hasHistory {
		f, err = r.Reader.Poll(ctx)
		r.hasHistory = f.Remaining == 0
		f.Remaining += r.count
		return f, err
	}
	f = sql.Fetch{Time: time.Now(), Records: r.found}
	if r.next < r.end {
		f.Records, r.next, err = r.buffer.page(r.next, r.end)
		f.Remaining = r.end - r.next
	}
	return f, err
}
