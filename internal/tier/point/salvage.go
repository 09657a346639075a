package point

import (
	"bytes"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/scan"
)

// markerBytes is the size of a transaction marker: a batch with one control record.
const markerBytes = batch.HeaderSize + 17

// A located batch has a valid checksum of its own.
type located struct {
	batch.Batch
	position int
}

func (l located) end() int { return l.position + len(l.Batch) }

// salvage divides a section whose checksum is wrong or unknown into runs of intact batches and lost ranges, which
// get copies of damage. data may be shorter than the section. lastEpoch is that of the partition's last record.
func salvage(data []byte, s section, lastEpoch model.Epoch, damage Damage) (chunks []Chunk) {
	kept := confirmHeaders(locate(data, s.size), s, lastEpoch)
	size := 0
	for _, b := range kept {
		size += len(b.Batch)
	}
	if s.hasCRC && size == len(data) {
		// No flaw explains the wrong checksum, so these may be the batches of another object.
		kept = nil
	}

	position := 0
	next := s.start
	lose := func(until int, end model.Offset) {
		if position == until {
			return
		}
		lost := damage
		lost.Start = next
		lost.End = end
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
		Unordered:   true,        // confirmHeaders demands more than the scanner does
		Boundary:    int64(size), // truncated data never reaches it, as the end of such data proves nothing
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

func follows(a, b located) bool { return a.end() == b.position && a.NextOffset() == b.BaseOffset() }
