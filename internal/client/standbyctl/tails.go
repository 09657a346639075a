package standbyctl

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// A failover returns to its checkpoint, and removes what was copied later. If the source never comes back, no other
// copy of these records exists. This file saves them first.

// saveTails passes on each committed record that a failover removes or aborts.
func (p *Pair) saveTails(ctx context.Context, tails []standbyop.Tail) error {
	for i, t := range tails {
		topic := p.Standby.topic(t.Topic)
		// The lost source never ends its open transactions, and read_committed would stop at the first of them.
		read := func() records {
			return topic.read(t.Partition, fetch.ReadUncommitted, int64(t.Handover.Stable), int64(t.High))
		}
		if err := saveTail(ctx, read, t.Handover, p.Saver.Add); err != nil {
			return fmt.Errorf("saving %s-%d: %w", t.Topic, t.Partition, err)
		}
		p.Observe.report(Progress{Step: SaveTails, Done: int64(i + 1), Total: int64(len(tails))})
	}
	return p.Saver.Commit()
}

// A marker is the end of a transaction.
type marker struct {
	offset  int64
	commits bool
}

// saveTail reads the records twice, so that it needs memory only for the markers.
func saveTail(ctx context.Context, read func() records, h mirror.Handover, add func(*kgo.Record) error) error {
	markers := map[int64][]marker{} // by producer
	err := each(ctx, read(), func(r *kgo.Record) error {
		if r.Attrs.IsControl() {
			markers[r.ProducerID] = append(markers[r.ProducerID], marker{r.Offset, isCommit(r)})
		}
		return nil
	})
	if err != nil {
		return err
	}
	return each(ctx, read(), func(r *kgo.Record) error {
		later := markers[r.ProducerID]
		if r.Attrs.IsControl() && len(later) > 0 {
			markers[r.ProducerID] = later[1:]
		}
		if r.Attrs.IsControl() || !isLost(r, later, h) {
			return nil
		}
		return add(r)
	})
}

// isLost reports whether a record is committed in the copy, but not after a handover. later has the markers of the
// record's producer that follow it.
func isLost(r *kgo.Record, later []marker, h mirror.Handover) bool {
	isRemoved := r.Offset >= int64(h.End)
	if !r.Attrs.IsTransactional() {
		return isRemoved
	}
	if len(later) == 0 || !later[0].commits || later[0].offset < int64(h.End) {
		return false
	}
	isProducer := func(id int64) bool { return mirror.CopiedProducerID(id) == mirror.CopiedProducerID(r.ProducerID) }
	return isRemoved || !slices.ContainsFunc(h.Commit, isProducer)
}

// isCommit reads the key of a control record, which has a version and a type.
func isCommit(r *kgo.Record) bool {
	const typeAt = 2
	return len(r.Key) >= typeAt+2 && binary.BigEndian.Uint16(r.Key[typeAt:]) == uint16(kmsg.ControlRecordKeyTypeCommit)
}

// each calls visit with the remaining records, until that fails.
func each(ctx context.Context, in records, visit func(*kgo.Record) error) error {
	for {
		r, err := in.peek(ctx)
		if err != nil || r == nil {
			return err
		}
		in.skip()
		if err := visit(r); err != nil {
			return err
		}
	}
}
