package point

import (
	"bytes"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/scan"
)

// A backup has one checksum for a run of batches (a section) of up to 8 MiB. If one bit flips, discarding the section
// would lose thousands of intact records. Each batch also has its own CRC, so this file recovers the batches that are
// still valid, and reports only the offsets between them as lost.
//
// A batch's CRC covers neither its base offset nor its leader epoch. A batch is therefore kept only if a neighbor or
// the restore point confirms both, so that no record is restored at a wrong offset.

// markerBytes is the size of a transaction marker: a batch with one control record.
const markerBytes = batch.HeaderSize + 17

// located is a batch with a valid CRC, and its byte position in the section.
type located struct {
	batch.Batch
	position int
}

func (l located) end() int { return l.position + len(l.Batch) }

// salvage divides a section whose checksum is wrong or unknown into runs of intact batches and lost ranges. Each lost
// range gets a copy of damage with its offsets. data may be shorter than the section. lastEpoch is a leader epoch that
// the restore point confirms, normally the epoch of the partition's last record.
func salvage(data []byte, s section, lastEpoch model.Epoch, damage Damage) (chunks []Chunk) {
	kept := confirmHeaders(locate(data, s.size), s, lastEpoch)
	size := 0
	for _, b := range kept {
		size += len(b.Batch)
	}
	if s.hasCRC && size == len(data) {
		// Every batch looks intact, yet the section's checksum is wrong. These may be the batches of another object.
		kept = nil
	}

	position := 0
	next := s.start
	// lose reports the bytes between the last kept batch and the position until, if there are any.
	lose := func(until int, end model.Offset) {
		if position == until {
			return
		}
		lost := damage
		lost.Start = next
		lost.End = end
		// If the lost bytes may have held a transaction marker, the outcomes of the open transactions are unknown.
		onlyRecords := until <= len(data) && isOneDataBatch(data[position:until])
		chunks = append(chunks, Chunk{End: end, Damage: &lost, MayHideMarker: !onlyRecords})
	}
	for _, b := range kept {
		lose(b.position, b.BaseOffset())
		if len(chunks) == 0 || chunks[len(chunks)-1].Damage != nil {
			chunks = append(chunks, Chunk{})
		}
		position = b.end()
		next = b.NextOffset()
		run := &chunks[len(chunks)-1]
		run.Batches = append(run.Batches, b.Batch)
		run.End = next
	}
	lose(s.size, s.end)
	return chunks
}

// isOneDataBatch reports whether corrupt bytes are still recognizable as a single batch that is not a marker.
func isOneDataBatch(data []byte) bool {
	size, err := batch.Peek(data)
	return err == nil && size == len(data) && size != markerBytes && !batch.Batch(data).Control()
}

// locate returns the batches with valid checksums in the data of a section that should have size bytes.
func locate(data []byte, size int) (found []located) {
	s := scan.New(scan.File{
		Reader:      bytes.NewReader(data),
		Size:        int64(len(data)),
		Unordered:   true,        // confirmHeaders checks the offsets more strictly
		Boundary:    int64(size), // not len(data): the end of truncated data need not be the end of a batch
		HeadersOnly: true,
	})
	for r, err := range s.Ranges() {
		if err == nil && r.Damage == nil { // reading memory cannot fail
			b, _ := batch.First(data[r.Pos:]) // the scanner has verified it
			found = append(found, located{b, int(r.Pos)})
		}
	}
	return found
}

// confirmHeaders returns the batches whose base offset and leader epoch agree with a neighbor or with the point. The
// checksum of a batch covers neither.
func confirmHeaders(found []located, s section, lastEpoch model.Epoch) (kept []located) {
	for i, b := range found {
		offsetAgrees := (b.position == 0 && b.BaseOffset() == s.start) || (b.end() == s.size && b.NextOffset() == s.end)
		epochAgrees := b.LeaderEpoch() == lastEpoch
		if i > 0 {
			before := found[i-1]
			offsetAgrees = offsetAgrees || follows(before, b)
			epochAgrees = epochAgrees || before.LeaderEpoch() == b.LeaderEpoch()
		}
		if i+1 < len(found) {
			after := found[i+1]
			offsetAgrees = offsetAgrees || follows(b, after)
			epochAgrees = epochAgrees || after.LeaderEpoch() == b.LeaderEpoch()
		}
		ascends := len(kept) == 0 || kept[len(kept)-1].NextOffset() <= b.BaseOffset()
		within := s.start < b.NextOffset() && b.NextOffset() <= s.end
		if offsetAgrees && epochAgrees && ascends && within {
			kept = append(kept, b)
		}
	}
	return kept
}

// follows reports whether b continues a without a gap in either bytes or offsets.
func follows(a, b located) bool { return a.end() == b.position && a.NextOffset() == b.BaseOffset() }
