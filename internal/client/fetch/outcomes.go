package fetch

import (
	"context"
	"errors"
	"fmt"
	"sort"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/batch"
)

// Say a partition has a record of an open transaction, and then three committed records. A read_committed fetch stops
// at the first, so a reader that is to print or count "all records" would miss three. A read_uncommitted fetch returns
// all four, but does not show which were aborted. This file finds that out from the transaction markers, which works
// with any broker and needs only the right to read.

// Outcomes knows how the transactions in a range of one partition have ended. It belongs to one goroutine.
type Outcomes struct {
	topic     *Topic
	partition int32

	from, to int64 // the offsets whose markers have been read
	markers  markers

	// written has the producers with records after their last marker, in the order of scan.
	written      map[int64]bool
	hasCommitted bool
}

// markers has the transaction markers of each producer ID, in order. Of consecutive markers with the same outcome, only
// the last is needed.
type markers map[int64][]marker

type marker struct {
	offset  int64
	outcome Kind // Committed or Aborted
}

func (ms markers) add(producer int64, m marker) {
	own := ms[producer]
	if n := len(own); n > 0 && own[n-1].outcome == m.outcome {
		own = own[:n-1]
	}
	ms[producer] = append(own, m)
}

// NewOutcomes returns Outcomes that cover no offsets yet.
func (t *Topic) NewOutcomes(partition int32) *Outcomes {
	return &Outcomes{topic: t, partition: partition, markers: markers{}, written: map[int64]bool{}}
}

// OutcomesAt returns the outcomes of the offsets from from up to, but without, end, as they were when the log ended
// there. A transaction with a later marker is Undecided, so each call has the same result. It is safe for concurrent
// use unless Cover is called.
func (t *Topic) OutcomesAt(ctx context.Context, partition int32, from, end int64) (*Outcomes, error) {
	o := t.NewOutcomes(partition)
	o.from = from
	var err error
	o.to, err = o.scan(ctx, from, end, o.markers)
	return o, err
}

// HasCommitted reports whether the range of OutcomesAt has a record for which IsCommitted holds.
func (o *Outcomes) HasCommitted() bool { return o.hasCommitted }

// IsCommitted reports whether a covered record belongs to a committed transaction, or to none.
func (o *Outcomes) IsCommitted(r *kgo.Record) bool {
	kind := o.KindOf(r)
	return kind == Plain || kind == Committed
}

// Cover makes KindOf valid for the offsets from from up to, but without, to. A transaction may end anywhere after its
// records, so Cover reads on to the high watermark. It does not read the same offsets twice.
func (o *Outcomes) Cover(ctx context.Context, from, to int64) error {
	if o.from == o.to {
		o.from = from
		o.to = from
	}
	if from < o.from {
		earlier := markers{}
		if _, err := o.scan(ctx, from, o.from, earlier); err != nil {
			return err
		}
		for producer, own := range earlier {
			o.markers[producer] = append(own, o.markers[producer]...)
		}
		o.from = from
	}
	if to <= o.to {
		return nil
	}
	var err error
	o.to, err = o.scan(ctx, o.to, NoEnd, o.markers)
	return err
}

// scan adds the markers before end, or before the high watermark of its first fetch. It returns the offset after the
// last batch that it has read.
func (o *Outcomes) scan(ctx context.Context, from, end int64, found markers) (next int64, _ error) {
	opts := Options{Isolation: ReadUncommitted, KeepControl: true}
	at := At(from)
	for at.Offset < end {
		result := o.topic.Fetch(ctx, o.partition, at, opts)
		switch {
		case errors.As(result.Err, new(*DeletedError)): // the reader of the records reports it
		case result.Err != nil:
			return at.Offset, fmt.Errorf("reading the transaction markers from offset %d: %w", at.Offset, result.Err)
		default:
			end = min(end, result.HighWatermark)
		}
		for _, b := range result.Batches {
			if b.Next <= end {
				o.note(b, found)
			}
		}
		at = result.Cursor.Position()
	}
	return max(from, end), nil
}

// note adds a batch to found if it is a marker, and keeps hasCommitted current.
func (o *Outcomes) note(b Batch, found markers) {
	switch outcome := outcomeOf(b); {
	case b.Kind == Plain:
		o.hasCommitted = true
	case b.Kind != Control:
		o.written[b.Data.Producer().ID] = true
	case outcome != Undecided:
		producer := b.Data.Producer().ID
		found.add(producer, marker{offset: b.Next - 1, outcome: outcome})
		o.hasCommitted = o.hasCommitted || outcome == Committed && o.written[producer]
		delete(o.written, producer)
	}
}

// outcomeOf returns Committed or Aborted for a transaction marker, and Undecided for any other batch.
func outcomeOf(b Batch) Kind {
	switch {
	case b.Kind != Control:
	case isMarker(b.Data, batch.Commit):
		return Committed
	case isMarker(b.Data, batch.Abort):
		return Aborted
	}
	return Undecided
}

// KindOf returns the kind of a covered record: Plain, Committed, Aborted, or Undecided if its transaction is open.
func (o *Outcomes) KindOf(r *kgo.Record) Kind {
	if !r.Attrs.IsTransactional() {
		return Plain
	}
	own := o.markers[r.ProducerID]
	i := sort.Search(len(own), func(i int) bool { return own[i].offset > r.Offset })
	if i == len(own) {
		return Undecided
	}
	return own[i].outcome
}

// ReadPastOpen is ReadRange for the committed records of a range that ends after the last stable offset. It does not
// wait for open transactions, but leaves their records out, and returns how many those are. It ignores cfg.Isolation.
//
// The range is fetched twice, so a caller reads up to the last stable offset in the usual way first. The caller must
// not commit an offset in the range to a group: the open transactions may still commit.
func ReadPastOpen(
	ctx context.Context, topic *Topic, partition int32, bounds Range, cfg Config, each func(*kgo.Record) error,
) (open int64, _ error) {
	outcomes := topic.NewOutcomes(partition)
	if err := outcomes.Cover(ctx, max(bounds.From.Offset, 0), bounds.To); err != nil {
		return 0, err
	}
	cfg.Isolation = ReadUncommitted
	err := ReadRange(ctx, topic, partition, bounds, cfg, func(r *kgo.Record) error {
		switch outcomes.KindOf(r) {
		case Aborted:
			return nil
		case Undecided:
			open++
			return nil
		default:
			return each(r)
		}
	})
	return open, err
}
