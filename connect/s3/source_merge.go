package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"ottla.dev/ottla/connect"
)

// This file emits the records of a queue in order. The files of one partition can overlap: with FieldPartitioner,
// country=DE may have the offsets 0 and 2, and country=FR the offset 1. So the files are read side by side, and their
// indexes decide whose record is next. A file without an index is emitted whole, at its first offset.

// lookAhead is how many units are downloaded before their turn.
const lookAhead = parallelUploads

// A merge is one pass over a queue.
type merge struct {
	*source
	queue *queue

	units   []*unit // the confirmed start of the queue
	fetches []chan fetched
	opened  int       // how many of the units have had their turn
	cursors []*cursor // by descending offset, so that the last one has the next record
	limit   int64     // records from this offset on may follow a record that is not available
	settled int64     // see hasPredecessor; negative until it is needed

	finished    int    // units
	unconfirmed bool   // the queue has further units, which the next listing will confirm
	waitsFor    string // why the pass has ended early
}

func (m *merge) run(ctx context.Context, listedAt time.Time) error {
	var fetching sync.WaitGroup
	defer fetching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	m.units = m.queue.units
	m.settled = -1
	m.limit = math.MaxInt64
	if m.restores {
		if m.queue.beyond != nil {
			m.limit = m.queue.beyond.start
		}
		if i := slices.IndexFunc(m.units, func(u *unit) bool { return !m.confirmed(u, listedAt) }); i >= 0 {
			m.unconfirmed = true
			m.stopAt(i)
		}
	}
	for {
		var next *cursor
		if len(m.cursors) > 0 {
			next = m.cursors[len(m.cursors)-1]
		}
		var err error
		switch {
		case m.opened < len(m.units) && (next == nil || m.units[m.opened].start < next.offset):
			m.fetchAhead(ctx, &fetching)
			err = m.open(ctx)
		case next == nil, next.offset >= m.limit:
			return nil
		case !m.hasPredecessor(ctx, next):
			m.waitsFor = fmt.Sprintf("no object has the record at offset %d yet; start the sink, or set %s=skip",
				next.previous, missingProperty)
			return ctx.Err()
		default:
			m.cursors = m.cursors[:len(m.cursors)-1]
			err = m.emit(ctx, next)
		}
		if errors.Is(err, errChanged) { // the next scan finds the new version
			m.waitsFor = "an object has been replaced or removed since it was listed"
			return nil
		} else if err != nil {
			return err
		}
	}
}

// stopAt leaves the unit at i, and all records after its start, to a later pass.
func (m *merge) stopAt(i int) {
	m.limit = min(m.limit, m.units[i].start)
	m.units = m.units[:i]
}

func (m *merge) fetchAhead(ctx context.Context, fetching *sync.WaitGroup) {
	for len(m.fetches) < min(len(m.units), m.opened+lookAhead) {
		u := m.units[len(m.fetches)]
		result := make(chan fetched, 1)
		m.fetches = append(m.fetches, result)
		fetching.Go(func() { result <- m.fetch(ctx, u) })
	}
}

// open adds the cursor of the next unit.
func (m *merge) open(ctx context.Context) error {
	c := &cursor{source: m.source, unit: m.units[m.opened], fetched: <-m.fetches[m.opened]}
	if c.err != nil {
		return c.err
	}
	var err error
	if c.at, err = m.ledger.offset(ctx, c.unit); err != nil {
		return err
	}
	c.partition = m.ledger.partitionOf(c.unit.first().name)
	if err = c.openIndex(); err == nil {
		if m.waitsFor = c.lacks(); m.waitsFor != "" {
			m.stopAt(m.opened)
			return nil
		}
		err = c.openParts()
	}
	m.opened++
	m.report("reading " + c.unit.first().name)
	for skipped := int64(0); err == nil && skipped <= c.at.Records; skipped++ {
		err = cmp.Or(c.advance(), ctx.Err())
	}
	return m.resume(ctx, c, err)
}

// resume puts a cursor among the others after it has advanced with the result err, or ends its unit.
func (m *merge) resume(ctx context.Context, c *cursor, err error) error {
	if err == nil {
		i := sort.Search(len(m.cursors), func(i int) bool { return m.cursors[i].offset < c.offset })
		m.cursors = slices.Insert(m.cursors, i, c)
		return nil
	}
	if failure := cmp.Or(ctx.Err(), c.requestError()); failure != nil {
		return failure
	}
	if err != io.EOF { // a wrapped io.EOF stands for an object that ends too early
		where := fmt.Sprintf("%s after %d records", c.unit.first().name, c.at.Records)
		if err := m.reject(where, c.explain(err)); err != nil {
			return err
		}
	}
	m.ledger.finish(c.unit, c.at)
	m.finished++
	m.unread--
	return nil
}

// hasPredecessor reports whether the record before the cursor's has been emitted, or will never come. The sink uploads
// the files of a partition in parallel, and may crash between two of them.
func (m *merge) hasPredecessor(ctx context.Context, c *cursor) bool {
	if c.previous < c.unit.lane.Next || c.previous < c.settled || m.skipsGaps {
		return true
	}
	// If the sink has gone on to later files, it has uploaded the record, and a user or a lifecycle rule has deleted it.
	if m.settled < 0 {
		last := &cursor{source: m.source, unit: m.units[len(m.units)-1]}
		m.settled = 0
		last.fetched = m.fetch(ctx, last.unit)
		if last.err == nil && last.openIndex() == nil {
			m.settled = last.settled // a failure recurs when the unit has its turn
		}
	}
	return c.previous < m.settled
}

// emit passes on the record of a cursor, and advances the cursor.
func (m *merge) emit(ctx context.Context, c *cursor) error {
	c.at.Records++
	if c.index != nil {
		c.at.Next = c.offset + 1
		c.unit.lane.Next = max(c.unit.lane.Next, c.at.Next)
	}
	r := connect.SourceRecord{Record: c.record, Position: connect.Position{Partition: c.partition, Offset: c.at}}
	r.Topic = c.unit.topic
	if m.restores {
		if c.target == "" {
			c.target = strings.ReplaceAll(m.topic, "${topic}", c.unit.topic)
		}
		r.Topic = c.target
	}
	if m.keepsPartitions && c.unit.hasPartition {
		r.Partition = c.unit.partition
		r.HasPartition = true
		r.TopicPartitions = max(m.partitions[c.unit.topic], c.partitions)
	}
	if m.aiven != nil {
		m.aiven.setKey(&r.Record, c.unit.file)
	}
	if c.bad == nil {
		if err := m.task.Emit(ctx, &r); err != nil {
			return err
		}
	} else {
		where := fmt.Sprintf("%s, record %d", c.unit.first().name, c.at.Records)
		if err := m.reject(where, c.explain(c.bad)); err != nil {
			return err
		}
		m.task.Advance(r.Position)
	}
	return m.resume(ctx, c, c.advance())
}
