package restore

import (
	"context"
	"encoding/binary"
	"slices"
	"sort"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/tier/point"
)

// A partitionCopy sends the committed records of one partition to its new leader.
//
// A marker may be any distance after its records, but is usually in the same chunk or the next. So the batches from
// the first undecided one on are held for one chunk. Only if that is not enough, a second reader goes ahead.
type partitionCopy struct {
	*topicCopy
	from point.Partition
	out  importer
	at   checkpoint
	// blocked is set after a loss that is not accepted. Nothing is sent after it, so that a repair can still fill it.
	// The copy only goes on to list all damage.
	blocked bool

	held []batch.Batch
	// markers and holes are what ends transactions, from the held batches up to the offset scanned.
	markers map[int64][]marker // by producer ID, ascending
	holes   []point.Damage     // ascending
	scanned model.Offset
}

// A marker is the end of a transaction in a partition.
type marker struct {
	offset model.Offset
	commit bool
}

func (c *partitionCopy) run(ctx context.Context) error {
	if err := c.out.open(ctx, c.at.End); err != nil {
		return err
	}
	if c.out.next < c.at.End { // an unclean election has lost records
		c.at.Next = max(c.out.next, c.from.Start)
		c.at.End = c.out.next
	}
	for chunk, err := range c.scanner.Chunks(ctx, c.from, c.at.Next) {
		if err == nil {
			err = c.copyChunk(ctx, chunk)
		}
		if err != nil {
			return err
		}
	}
	c.scanned = c.from.End
	if err := c.send(ctx, c.held); err != nil || c.blocked {
		return err
	}
	if err := c.out.skipTo(max(c.from.End, c.NextOffset)); err != nil {
		return err
	}
	return c.advance(ctx, c.from.End)
}

func (c *partitionCopy) copyChunk(ctx context.Context, chunk point.Chunk) error {
	c.meter.add(chunk.Size())
	c.scan(chunk)
	decided := chunk.Batches
	next := chunk.End
	if i := slices.IndexFunc(decided, c.undecided); i >= 0 {
		next = max(decided[i].BaseOffset(), c.from.Start)
		decided = decided[:i]
	}
	if err := c.send(ctx, slices.Concat(c.held, decided)); err != nil {
		return err
	}
	if chunk.Damage != nil {
		if err := c.note(*chunk.Damage); err != nil {
			return err
		}
	}
	c.held = nil
	for _, b := range chunk.Batches[len(decided):] {
		c.held = append(c.held, slices.Clone(b))
	}
	for producerID := range c.markers {
		c.markers[producerID] = c.markersFrom(producerID, next)
		if len(c.markers[producerID]) == 0 {
			delete(c.markers, producerID)
		}
	}
	return c.advance(ctx, next)
}

// advance sends what is pending, and stores that the point has been copied up to an offset.
func (c *partitionCopy) advance(ctx context.Context, next model.Offset) error {
	if err := c.out.flush(ctx); err != nil || c.blocked || c.out.unconfirmed != nil {
		return err
	}
	c.at.Next = next
	c.at.End = c.out.next
	return c.journal.put(c.at)
}

// note stores damage before any later record is sent. A resumed copy could not find it in the topic.
func (c *partitionCopy) note(d point.Damage) error {
	c.at.note(d)
	c.blocked = c.blocked || (d.IsLoss() && !c.SkipDamaged)
	if c.blocked {
		return nil
	}
	return c.journal.put(c.at)
}

func (c *partitionCopy) send(ctx context.Context, batches []batch.Batch) error {
	for _, b := range batches {
		if b.Control() || b.Count() == 0 {
			continue
		}
		committed, err := c.committed(ctx, b)
		if err == nil && committed && !c.blocked {
			removeProducer(b)
			err = c.out.add(ctx, b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// scan takes note of what ends transactions in a chunk.
func (c *partitionCopy) scan(chunk point.Chunk) {
	if chunk.MayHideMarker && chunk.End > c.scanned {
		c.holes = append(c.holes, *chunk.Damage)
	}
	for _, b := range chunk.Batches {
		if !b.Control() || b.BaseOffset() < c.scanned {
			continue
		}
		if kind, _, ok := format.ParseMarker(c.source.codecs, b); ok && kind <= batch.Commit {
			id := b.Producer().ID
			c.markers[id] = append(c.markers[id], marker{offset: b.BaseOffset(), commit: kind == batch.Commit})
		}
	}
	c.scanned = max(c.scanned, chunk.End)
}

func (c *partitionCopy) markersFrom(producerID int64, offset model.Offset) []marker {
	own := c.markers[producerID]
	return own[sort.Search(len(own), func(i int) bool { return own[i].offset >= offset }):]
}

// ending returns what first follows a transactional batch: its marker, or a hole that may hide it. Both are nil if
// neither has been scanned.
func (c *partitionCopy) ending(b batch.Batch) (*marker, *point.Damage) {
	markers := c.markersFrom(b.Producer().ID, b.BaseOffset())
	holes := c.holes[sort.Search(len(c.holes), func(i int) bool { return c.holes[i].Start > b.BaseOffset() }):]
	switch {
	case len(holes) > 0 && (len(markers) == 0 || holes[0].Start < markers[0].offset):
		return nil, &holes[0]
	case len(markers) > 0:
		return &markers[0], nil
	}
	return nil, nil
}

// undecided reports whether the outcome of a batch depends on offsets that have not been scanned.
func (c *partitionCopy) undecided(b batch.Batch) bool {
	if !b.Transactional() || b.Control() || b.Count() == 0 || c.scanned >= c.from.End {
		return false
	}
	end, hole := c.ending(b)
	return end == nil && hole == nil
}

// lookAhead scans the partition until the outcome of a batch is decided.
func (c *partitionCopy) lookAhead(ctx context.Context, b batch.Batch) error {
	for chunk, err := range c.aheadScanner.Chunks(ctx, c.from, c.scanned) {
		if err != nil {
			return err
		}
		c.scan(chunk)
		if !c.undecided(b) {
			break
		}
	}
	return nil
}

// committed reports whether a batch is known to have been committed at the point.
func (c *partitionCopy) committed(ctx context.Context, b batch.Batch) (bool, error) {
	if !b.Transactional() {
		return true, nil
	}
	if inLostTransaction(c.at.Damage, b) {
		return false, nil
	}
	if c.undecided(b) {
		if err := c.lookAhead(ctx, b); err != nil {
			return false, err
		}
	}
	producerID := b.Producer().ID
	first := max(b.BaseOffset(), c.from.Start)
	end, hole := c.ending(b)
	if end != nil {
		return end.commit, nil
	}
	if hole != nil {
		return false, c.note(lostTransaction(c.from.Name(), producerID, first, hole.Start, *hole))
	}
	state, err := c.transactions()
	if err != nil {
		return false, err
	}
	commits, hiddenBy := state.outcome(producerID, c.from.Name())
	if hiddenBy != nil {
		return false, c.note(lostTransaction(c.from.Name(), producerID, first, c.from.End, *hiddenBy))
	}
	return commits, nil
}

// removeProducer turns a batch into one that was written without idempotence or a transaction.
func removeProducer(b batch.Batch) {
	const ( // positions in the header, as in package batch
		crcAt            = 17
		attributesAt     = 21
		producerAt       = 43
		countAt          = 57
		transactionalBit = 1 << 4
	)
	if b.Producer().ID < 0 && !b.Transactional() {
		return
	}
	binary.BigEndian.PutUint16(b[attributesAt:], uint16(b.Attributes())&^transactionalBit)
	for i := producerAt; i < countAt; i++ { // the producer ID, its epoch and the sequence number become -1
		b[i] = 0xff
	}
	binary.BigEndian.PutUint32(b[crcAt:], b.ComputeCRC())
}
