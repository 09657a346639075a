package sql_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// functionIndex is shared by all statements, as in a session, because building an index costs more than most queries.
var functionIndex = function.NewIndex()

// topics holds records in the order in which a reader returns them.
type topics map[string][]*kgo.Record

// jsonTopic returns one partition with a record for each second from the epoch.
func jsonTopic(values ...string) (records []*kgo.Record) {
	for i, v := range values {
		records = append(records, &kgo.Record{Offset: int64(i), Value: []byte(v), Timestamp: time.Unix(int64(i), 0)})
	}
	return records
}

var wallClock = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// setup is a way to run a query.
type setup struct {
	batch   int
	memory  int64
	strict  bool
	lenient bool // see sql.Options.NullOnError
	zone    value.SessionZone
	tables  []sql.Table
	discard bool // the rows

	// A live query gets the records after the first few (history) as new ones. Then all partitions
	// become idle, unless stayBusy is set, and the query is canceled.
	follow      bool
	history     int
	grace       time.Duration
	stayBusy    bool
	corrections time.Duration
}

// memorySource applies the bounds of a request as a cluster does, so a wrong one loses rows.
type memorySource struct {
	setup
	topics
	unfinished atomic.Int32
	polled     atomic.Int64
	cancel     func()
}

func (s *memorySource) Topics(context.Context) ([]string, error) {
	return slices.Sorted(maps.Keys(s.topics)), nil
}

func (s *memorySource) Open(_ context.Context, req sql.Request) (sql.Reader, error) {
	r := &memoryReader{source: s}
	reached := map[int32]bool{}
	for _, record := range s.topics[req.Topic] {
		if !slices.Contains(r.partitions, record.Partition) {
			if !req.Partition(record.Partition) {
				continue
			}
			r.partitions = append(r.partitions, record.Partition)
		}
		reached[record.Partition] = reached[record.Partition] || req.Since < 0 ||
			record.Timestamp.UnixMilli() >= req.Since
		if reached[record.Partition] && record.Offset >= req.FirstOffset && record.Offset <= req.LastOffset {
			r.records = append(r.records, record)
		}
	}
	if req.Tail > 0 && req.Latest {
		r.records = r.records[max(len(r.records)-int(req.Tail), 0):]
	}
	r.total = len(r.records)
	if req.Follow {
		r.total = min(r.total, s.history)
	}
	if req.Tail == 0 { // otherwise the planner only looks at the last records
		s.unfinished.Add(1)
	}
	return r, nil
}

type memoryReader struct {
	source            *memorySource
	records           []*kgo.Record
	partitions        []int32
	total, next, idle int
	started           bool
}

func (r *memoryReader) Close() {}

func (r *memoryReader) Extent() (int, int, int64) {
	return len(r.partitions), len(r.partitions), int64(r.total)
}

func (r *memoryReader) Poll(ctx context.Context) (sql.Fetch, error) {
	end := min(r.next+max(23, 4*r.source.batch), len(r.records))
	if r.next < r.total {
		end = min(end, r.total)
	}
	f := sql.Fetch{Records: r.records[r.next:end], Remaining: int64(max(0, r.total-end)), Time: wallClock}
	if r.next == r.total && r.source.follow && !r.started {
		f.Records = nil
		end = r.next
	}
	r.started = true
	if r.next == len(r.records) {
		r.idle++
	}
	idle := r.idle > 1 && !r.source.stayBusy
	if r.idle > 1 {
		f.Time = wallClock.Add(time.Hour)
	}
	for _, p := range r.partitions {
		f.Partitions = append(f.Partitions, sql.PartitionState{ID: p, Active: !idle, AtEnd: idle})
	}
	r.next = end
	r.source.polled.Add(int64(len(f.Records)))
	if r.idle == 4 { // the third was accepted, so the second has been processed
		if r.source.unfinished.Add(-1) == 0 {
			r.source.cancel()
		}
		<-ctx.Done()
	}
	return f, ctx.Err()
}

type memoryFile struct {
	data   []byte
	open   *int
	result *result
}

func (f *memoryFile) Close() error {
	*f.open--
	f.result.written -= len(f.data)
	return nil
}

func (f *memoryFile) Write(b []byte) (int, error) {
	f.data = append(f.data, b...)
	f.result.written = f.result.written + len(b)
	f.result.onDisk = max(f.result.onDisk, f.result.written)
	return len(b), nil
}

func (f *memoryFile) ReadAt(b []byte, at int64) (int, error) {
	return bytes.NewReader(f.data).ReadAt(b, at)
}

type result struct {
	changes         []sql.Change
	warnings        []string
	plan            []string
	files, writes   int
	written, onDisk int // the bytes in all files: now, and at most
	retracts        bool
	columns         int
	polled          int64 // the records that the query has read
	discard         bool
}

func (*result) Flush() error { return nil }

func (r *result) Write(rows []sql.Change) error {
	r.writes++
	if r.discard {
		return nil
	}
	for _, c := range rows {
		row := make(value.Row, len(c.Value))
		for i, v := range c.Value {
			row[i] = v.Clone()
		}
		r.changes = append(r.changes, sql.Change{Value: row, Retract: c.Retract})
	}
	return nil
}

// String returns the rows as JSON values, with a minus before a retracted row.
func (r *result) String() string {
	var lines []string
	for _, c := range r.changes {
		var cells []string
		if c.Retract {
			cells = []string{"-"}
		}
		for _, v := range c.Value {
			cells = append(cells, string(value.AppendJSON(nil, v)))
		}
		lines = append(lines, strings.Join(cells, " "))
	}
	return strings.Join(lines, "; ")
}

func (s setup) run(tb testing.TB, data topics, text string) (*result, error) {
	tb.Helper()
	statements, err := syntax.Parse(text)
	if err != nil || len(statements) == 0 {
		return nil, cmp.Or(err, errors.New("no statement"))
	}
	ctx, cancel := context.WithCancel(tb.Context())
	defer cancel()
	r := &result{discard: s.discard}
	open := 0
	if s.memory == 0 {
		s.memory = 1 << 30
	}
	source := &memorySource{setup: s, topics: data, cancel: cancel}
	q, err := sql.Prepare(ctx, statements[0], sql.Options{
		Source: source, Now: wallClock, Strict: s.strict,
		Follow: s.follow, Grace: s.grace, Idle: time.Minute, Memory: s.memory, Batch: s.batch,
		Corrections: s.corrections, Zone: s.zone, NullOnError: s.lenient, Functions: functionIndex,
		Warn:   func(w string) { r.warnings = append(r.warnings, w) },
		Tables: func(context.Context, []string) ([]sql.Table, error) { return s.tables, nil },
		TempFile: func() (store.File, error) {
			r.files = r.files + 1
			open = open + 1
			return &memoryFile{open: &open, result: r}, nil
		},
	})
	if err != nil {
		return nil, err
	}
	defer q.Close()
	r.plan = q.Explain()
	r.retracts = q.Retracts
	r.columns = len(q.Columns)
	if err = q.Run(ctx, r); s.follow && errors.Is(err, context.Canceled) {
		err = nil
	}
	r.polled = source.polled.Load()
	if open != 0 {
		tb.Errorf("%s\nleft %d temporary files open", text, open)
	}
	return r, err
}

func (s setup) must(tb testing.TB, data topics, text string) *result {
	tb.Helper()
	r, err := s.run(tb, data, text)
	if err != nil {
		tb.Fatalf("%s\n%v", text, err)
	}
	return r
}
