package browse

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/metadata/gap"
)

const (
	bufferBytes     = 16 << 20  // what a Reader aims to hold, over all partitions
	maxHeldBytes    = 128 << 20 // what it may hold, if every partition has a large record
	recordOverhead  = 200
	parallelFetches = 4
)

// State is the state of a record's transaction.
type State string

// The states. A record outside a transaction has the empty State.
const (
	Committed State = "committed"
	Aborted   State = "aborted"
	Undecided State = "undecided" // the transaction is open
)

// Record is a record with the state of its transaction.
type Record struct {
	kgo.Record
	State State
}

// Size returns the bytes of the key, the value and the headers.
func (r *Record) Size() int {
	n := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += len(h.Key) + len(h.Value)
	}
	return n
}

// Fetch returns some records of a partition from an offset on, without transaction markers, and the
// offset at which to continue, which is greater than from. It is called concurrently.
type Fetch func(
	ctx context.Context, partition int32, from int64, maxBytes int,
) (records []*Record, next int64, err error)

// Without returns a Fetch that leaves out the records with some states.
func (f Fetch) Without(states ...State) Fetch {
	return func(ctx context.Context, partition int32, from int64, maxBytes int) ([]*Record, int64, error) {
		records, next, err := f(ctx, partition, from, maxBytes)
		return slices.DeleteFunc(records, func(r *Record) bool { return slices.Contains(states, r.State) }), next, err
	}
}

// Reader returns the records of a Cursor in order.
type Reader struct {
	fetch   Fetch
	newest  bool
	partial bool
	budget  int // bytes for each partition
	parts   []*part
	queue   []*part // those with buffered records; the next record is that of the last
	empty   []*part // those to fill before the next record is chosen
	held    int
}

type part struct {
	Range            // includes the buffer
	buffer []*Record // in the order of reading
	step   int64     // how many offsets to read backward at once
	gaps   gap.List
}

// NewReader returns a Reader that starts with the newest records, or with the oldest.
func NewReader(fetch Fetch, c Cursor, newest bool) *Reader {
	n := max(1, len(c.Ranges))
	r := &Reader{fetch: fetch, newest: newest, partial: c.Partial, budget: min(bufferBytes/n, 1<<20)}
	for _, bounds := range c.Ranges {
		r.parts = append(r.parts, &part{Range: bounds, step: int64(max(4, 64/n))})
	}
	r.empty = slices.Clone(r.parts)
	return r
}

// Skipping spares a new Reader the search for the records before the gaps of its topic. It returns r.
func (r *Reader) Skipping(gaps gap.Topic) *Reader {
	for _, p := range r.parts {
		p.gaps = gaps[p.Partition]
	}
	return r
}

// Cursor returns what Next has not returned yet, also after an error.
func (r *Reader) Cursor() Cursor {
	c := Cursor{Partial: r.partial}
	for _, p := range r.parts {
		c.Ranges = append(c.Ranges, p.Range)
	}
	return c
}

// Peek returns the next record without consuming it, or nil at the end.
func (r *Reader) Peek(ctx context.Context) (*Record, error) {
	if err := r.fill(ctx); err != nil || len(r.queue) == 0 {
		return nil, err
	}
	return r.queue[len(r.queue)-1].buffer[0], nil
}

// Next returns the next record, or nil at the end.
func (r *Reader) Next(ctx context.Context) (*Record, error) {
	record, err := r.Peek(ctx)
	if record == nil {
		return nil, err
	}
	p := r.queue[len(r.queue)-1]
	r.queue = r.queue[:len(r.queue)-1]
	r.held = r.held - record.Size()
	p.buffer[0] = nil
	p.buffer = p.buffer[1:]
	if r.newest {
		p.High = record.Offset
	} else {
		p.Low = record.Offset + 1
	}
	if len(p.buffer) == 0 {
		r.empty = append(r.empty, p)
	} else {
		r.enqueue(p)
	}
	return record, nil
}

func (r *Reader) enqueue(p *part) {
	i, _ := slices.BinarySearchFunc(r.queue, p, func(a, b *part) int {
		order := cmp.Or(a.buffer[0].Timestamp.Compare(b.buffer[0].Timestamp), cmp.Compare(a.Partition, b.Partition))
		if r.newest {
			return order
		}
		return -order
	})
	r.queue = slices.Insert(r.queue, i, p)
}

func (r *Reader) fill(ctx context.Context) error {
	for len(r.empty) > 0 {
		some := r.empty[:min(parallelFetches, len(r.empty))]
		var g errgroup.Group
		for _, p := range some {
			g.Go(func() error {
				if r.newest {
					return r.fillBackward(ctx, p)
				}
				return r.fillForward(ctx, p)
			})
		}
		if err := g.Wait(); err != nil {
			return err
		}
		for _, p := range some {
			if len(p.buffer) > 0 {
				r.enqueue(p)
			}
			for _, record := range p.buffer {
				r.held += record.Size()
			}
		}
		r.empty = r.empty[len(some):]
		if r.held > maxHeldBytes {
			return fmt.Errorf("the records are too large to merge %d partitions within %d MiB; choose fewer partitions",
				len(r.parts), maxHeldBytes>>20)
		}
	}
	return nil
}

// read returns the records of one fetch that are before the end of the range.
func (r *Reader) read(ctx context.Context, p *part, from int64) ([]*Record, int64, error) {
	records, next, err := r.fetch(ctx, p.Partition, from, r.budget)
	return slices.DeleteFunc(records, func(record *Record) bool {
		return record.Offset >= p.High
	}), min(next, p.High), err
}

func (r *Reader) fillForward(ctx context.Context, p *part) error {
	for len(p.buffer) == 0 && p.Low < p.High {
		records, next, err := r.read(ctx, p, p.Low)
		if err != nil {
			return err
		}
		p.buffer = r.keep(records)
		if len(records) == 0 {
			p.Low = next
		}
	}
	return nil
}

// fillBackward reads the last offsets of the range. A log can only be read forward, so it reads a
// window that ends at High. The window grows over gaps, and is halved if it holds too much.
func (r *Reader) fillBackward(ctx context.Context, p *part) error {
	growth := int64(8)
window:
	for len(p.buffer) == 0 && p.Low < p.High {
		from := max(p.Low, p.gaps.Move(p.High, -p.step))
		size := 0
		var found []*Record
		for at := from; at < p.High; {
			if size > 2*r.budget {
				p.step = max(1, p.gaps.Count(at, p.High)/2)
				growth = 1
				continue window
			}
			records, next, err := r.read(ctx, p, at)
			if err != nil {
				return err
			}
			for _, record := range records {
				size += record.Size() + recordOverhead
			}
			found = append(found, records...)
			at = next
		}
		slices.Reverse(found)
		switch p.buffer = r.keep(found); {
		case len(found) == 0:
			p.High = from
			p.step = min(p.step*growth, 1<<56)
		case len(p.buffer) < len(found):
			p.step = max(1, p.gaps.Count(p.buffer[len(p.buffer)-1].Offset, p.High))
		default:
			p.step = min(p.step*2, 1<<56)
		}
	}
	return nil
}

// keep returns copies of the first records, up to the budget, so that the response can be freed.
func (r *Reader) keep(records []*Record) (kept []*Record) {
	size := 0
	for _, record := range records {
		if size += record.Size() + recordOverhead; size > r.budget && len(kept) > 0 {
			break
		}
		record.Key = bytes.Clone(record.Key)
		record.Value = bytes.Clone(record.Value)
		record.Headers = slices.Clone(record.Headers)
		for i, h := range record.Headers {
			record.Headers[i].Value = bytes.Clone(h.Value)
		}
		kept = append(kept, record)
	}
	return kept
}
