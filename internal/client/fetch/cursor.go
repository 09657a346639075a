package fetch

import "slices"

const (
	// NoEpoch is the leader epoch of a position that is not validated.
	NoEpoch = -1
	// Earliest is an offset that stands for the log start offset, whatever that is at the first fetch.
	Earliest = -2
)

// A Position is the offset to read next, with the leader epoch of the batch before it. This is the
// pair that a consumer commits.
type Position struct {
	Offset int64
	Epoch  int32
}

// At returns a position without a leader epoch.
func At(offset int64) Position { return Position{Offset: offset, Epoch: NoEpoch} }

// A Cursor is a position in one partition, with what is needed to detect a truncation.
type Cursor struct {
	Topic     string
	TopicID   [16]byte
	Partition int32

	offset int64
	// epochs are the leader epochs below offset, oldest first. Copies of a cursor share the array, so
	// it is never modified.
	epochs []epochStart
	// validated is the epoch of the last leader that was found to have everything below offset.
	validated int32
	// staleAttempts counts the consecutive fetches from a leader that is older than the position.
	staleAttempts int
}

// An epochStart is the lowest offset that is known to belong to a leader epoch.
type epochStart struct {
	epoch  int32
	offset int64
	read   bool // a batch of the epoch was read; otherwise it comes from a Position
}

// NewCursor returns a cursor at a position. If that has an epoch, the first fetch validates it.
func NewCursor(topic string, topicID [16]byte, partition int32, at Position) Cursor {
	c := Cursor{Topic: topic, TopicID: topicID, Partition: partition}
	c.seek(at)
	return c
}

// Position returns where the next fetch starts.
func (c *Cursor) Position() Position { return c.PositionAt(c.offset) }

// PositionAt returns the position of an offset that the cursor has passed. It is for a caller that
// commits less than it has fetched.
func (c *Cursor) PositionAt(offset int64) Position {
	for _, e := range slices.Backward(c.epochs) {
		if e.offset < offset {
			return Position{Offset: offset, Epoch: e.epoch}
		}
	}
	return At(offset)
}

// seek moves to a position and forgets all other epochs.
func (c *Cursor) seek(to Position) {
	c.offset = to.Offset
	c.epochs = nil
	c.validated = NoEpoch
	if to.Epoch >= 0 && to.Offset > 0 {
		c.epochs = []epochStart{{epoch: to.Epoch, offset: to.Offset - 1}}
	}
}

// Advance moves past a batch of the leader. A fetch does that by itself.
func (c *Cursor) Advance(next int64, epoch int32) {
	switch last := c.Position().Epoch; {
	case epoch < 0:
		c.epochs = nil
	case epoch < last:
		// Epochs never decrease within a log, so the known ones came from a tool or another cluster.
		c.epochs = []epochStart{{epoch: epoch, offset: c.offset, read: true}}
	case epoch > last:
		c.epochs = append(slices.Clip(c.epochs), epochStart{epoch: epoch, offset: c.offset, read: true})
	case !c.epochs[len(c.epochs)-1].read:
		c.epochs = slices.Clone(c.epochs)
		c.epochs[len(c.epochs)-1].read = true
	}
	c.offset = next
}

// rewind moves back to an offset that the cursor has passed.
func (c *Cursor) rewind(offset int64) {
	c.offset = offset
	for len(c.epochs) > 0 && c.epochs[len(c.epochs)-1].offset >= offset {
		c.epochs = c.epochs[:len(c.epochs)-1]
	}
}

// epochToValidate returns the epoch that must not end before the position, or NoEpoch. If the cursor
// has read no batch, that is the epoch of the last leader whose log reached the position.
func (c *Cursor) epochToValidate() int32 {
	switch {
	case c.offset <= 0:
		return NoEpoch
	case len(c.epochs) == 0:
		return c.validated
	}
	return c.Position().Epoch
}

// needsValidation reports whether the leader of an epoch has yet to confirm the position.
func (c *Cursor) needsValidation(leaderEpoch int32) bool {
	return leaderEpoch >= 0 && leaderEpoch != c.validated && c.epochToValidate() >= 0
}

// divergence compares the cursor with the leader's response to OffsetForLeaderEpoch: its latest
// epoch that is not above the cursor's, and where that ends. It returns nil if the logs agree.
func (c *Cursor) divergence(end Position) *TruncationError {
	if end.Epoch < 0 || end.Offset < 0 {
		// The leader keeps no epochs, or the position's is newer than any that it knows. Neither shows a
		// truncation, and a log that is too short still fails the fetch.
		return nil
	}
	i := slices.IndexFunc(c.epochs, func(e epochStart) bool { return e.epoch > end.Epoch })
	if i < 0 {
		if end.Offset >= c.offset {
			return nil
		}
		return &TruncationError{Offset: c.offset, Divergence: end.Offset, Exact: len(c.epochs) > 0}
	}
	// The leader never had the epochs from i on.
	if end.Offset == c.offset && !c.epochs[len(c.epochs)-1].read {
		// Tools commit the end of a log with the current epoch, which may never get a record.
		return nil
	}
	return &TruncationError{
		Offset:     c.offset,
		Divergence: min(end.Offset, c.epochs[i].offset),
		Exact:      i > 0 && c.epochs[i-1].epoch == end.Epoch,
	}
}

// truncate moves back to a divergence. The new position has yet to be validated.
func (c *Cursor) truncate(offset int64, leadersEpoch int32) {
	c.rewind(offset)
	c.validated = NoEpoch
	if len(c.epochs) == 0 {
		c.seek(Position{Offset: offset, Epoch: leadersEpoch})
	}
}
