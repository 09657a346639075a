package segment

import (
	"fmt"
	"sort"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// A consumer that wants one offset should not have to download a segment of 1 GiB. So each .log object has a small
// .meta object, which takes the place of Kafka's index and snapshot files. It divides the segment into blocks, so that
// a reader can request a range of bytes and verify it. The uploader builds a Meta with Add and Encode, and readers get
// it from ParseMeta.

// BlockBytes is the target size of a block. A block ends with the batch that takes it to this size.
const BlockBytes = 256 << 10

// Block is a run of whole batches in a .log object. The blocks are the segment's offset index, its
// time index and its checksums.
type Block struct {
	Offset   model.Offset // base offset of the first batch
	Position int64        // of the first batch in the object
	MaxTime  int64        // largest timestamp in this block alone; -1 if there is none
	CRC      uint32       // CRC-32C of all bytes: a batch's own CRC omits its base offset and leader epoch
}

// Meta describes a .log object.
type Meta struct {
	Start, End model.Offset // base offset of the first batch, and the offset after the last batch
	Size       int64        // of the .log object
	MaxTime    int64        // largest timestamp; -1 if there is none
	Blocks     []Block

	// Epochs holds the leader epoch of the first batch and each later change.
	Epochs []format.EpochStart
	// Aborted holds every aborted transaction that overlaps [Start, End), even if its marker is in a
	// later segment, in ascending order of first offset. So a read needs no other segment's Meta.
	Aborted []format.AbortedTxn
	// Producers is the producer state after the last batch.
	Producers []format.ProducerEntry
}

// Add extends m by the next batch of the .log object. The zero Meta describes an empty object.
// The caller sets Aborted and Producers.
func (m *Meta) Add(b batch.Batch) {
	if m.Size == 0 {
		m.Start = b.BaseOffset()
		m.MaxTime = batch.NoTimestamp
	}
	if m.Size == 0 || m.Size-m.Blocks[len(m.Blocks)-1].Position >= BlockBytes {
		m.Blocks = append(m.Blocks, Block{Offset: b.BaseOffset(), Position: m.Size, MaxTime: batch.NoTimestamp})
	}
	block := &m.Blocks[len(m.Blocks)-1]
	block.MaxTime = max(block.MaxTime, b.MaxTimestamp())
	block.CRC = checksum(block.CRC, b)
	if len(m.Epochs) == 0 || b.LeaderEpoch() > m.Epochs[len(m.Epochs)-1].Epoch {
		m.Epochs = append(m.Epochs, format.EpochStart{Epoch: b.LeaderEpoch(), Start: b.BaseOffset()})
	}
	m.MaxTime = max(m.MaxTime, b.MaxTimestamp())
	m.End = b.NextOffset()
	m.Size += int64(len(b))
}

// BlockOf returns the index of the block from which to scan for the batch that contains offset.
func (m *Meta) BlockOf(offset model.Offset) int {
	next := sort.Search(len(m.Blocks), func(i int) bool { return m.Blocks[i].Offset > offset })
	return max(next-1, 0)
}

// BlockEnd returns the position after block i.
func (m *Meta) BlockEnd(i int) int64 {
	if i+1 < len(m.Blocks) {
		return m.Blocks[i+1].Position
	}
	return m.Size
}

// CheckBlock returns ErrCorrupt unless data holds exactly the bytes of block i.
func (m *Meta) CheckBlock(i int, data []byte) error {
	block := m.Blocks[i]
	if int64(len(data)) != m.BlockEnd(i)-block.Position || checksum(0, data) != block.CRC {
		return fmt.Errorf("%w: CRC mismatch in the block at offset %d", ErrCorrupt, block.Offset)
	}
	return nil
}

// AbortedIn returns the aborted transactions that overlap [from, to).
func (m *Meta) AbortedIn(from, to model.Offset) []format.AbortedTxn {
	var found []format.AbortedTxn
	for _, t := range m.Aborted {
		if t.Last >= from && t.First < to {
			found = append(found, t)
		}
	}
	return found
}

// Encoded sizes of list elements.
const (
	blockSize   = 28
	epochSize   = 12
	abortedSize = 32
)

// Encode returns the contents of the .meta object.
func (m *Meta) Encode() []byte {
	e := newEncoder(metaMagic)
	e.int64(int64(m.Start))
	e.int64(int64(m.End))
	e.int64(m.Size)
	e.int64(m.MaxTime)
	e.count(len(m.Blocks))
	for _, b := range m.Blocks {
		e.int64(int64(b.Offset))
		e.int64(b.Position)
		e.int64(b.MaxTime)
		e.int32(int32(b.CRC))
	}
	e.count(len(m.Epochs))
	for _, s := range m.Epochs {
		e.int32(int32(s.Epoch))
		e.int64(int64(s.Start))
	}
	e.count(len(m.Aborted))
	for _, t := range m.Aborted {
		e.int64(t.Producer)
		e.int64(int64(t.First))
		e.int64(int64(t.Last))
		e.int64(int64(t.Stable))
	}
	e.bytes(format.AppendSnapshot(nil, m.Producers))
	return e.finish()
}

// ParseMeta decodes a .meta object. The result has at least one block.
func ParseMeta(object []byte) (*Meta, error) {
	d, err := newDecoder(metaMagic, object)
	if err != nil {
		return nil, err
	}
	m := &Meta{
		Start:   model.Offset(d.int64()),
		End:     model.Offset(d.int64()),
		Size:    d.int64(),
		MaxTime: d.int64(),
	}
	for range d.count(blockSize) {
		m.Blocks = append(m.Blocks, Block{
			Offset:   model.Offset(d.int64()),
			Position: d.int64(),
			MaxTime:  d.int64(),
			CRC:      uint32(d.int32()),
		})
	}
	for range d.count(epochSize) {
		m.Epochs = append(m.Epochs, format.EpochStart{Epoch: model.Epoch(d.int32()), Start: model.Offset(d.int64())})
	}
	for range d.count(abortedSize) {
		m.Aborted = append(m.Aborted, format.AbortedTxn{
			Producer: d.int64(),
			First:    model.Offset(d.int64()),
			Last:     model.Offset(d.int64()),
			Stable:   model.Offset(d.int64()),
		})
	}
	snapshot := d.bytes()
	if err := d.finish(); err != nil {
		return nil, err
	}
	if m.Producers, err = format.ParseSnapshot(snapshot); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	// Readers use the blocks for binary searches and buffer sizes without further checks.
	if !m.blocksAscend() {
		return nil, fmt.Errorf("%w: its blocks do not cover the segment in order", ErrCorrupt)
	}
	return m, nil
}

// blocksAscend reports whether the blocks divide the segment's bytes and offsets.
func (m *Meta) blocksAscend() bool {
	if len(m.Blocks) == 0 || m.Blocks[0].Position != 0 || m.Blocks[0].Offset != m.Start {
		return false
	}
	for i, b := range m.Blocks {
		if b.Position >= m.BlockEnd(i) || b.Offset >= m.End || i > 0 && b.Offset <= m.Blocks[i-1].Offset {
			return false
		}
	}
	return true
}
