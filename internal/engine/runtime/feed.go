package runtime

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/kafka/batch"
)

const (
	unknownOffset = -1

	// maxUnpausedSteps is the size of a compressed batch that is still decoded in one call, because a
	// paused decompressor takes more memory than a few thousand records.
	maxUnpausedSteps   = 8
	smallSlabBytes     = 4 << 10
	fillBytesPerRecord = fillBytes / topology.MaxBatch
	maxSlabBytes       = 64 << 10
	maxSlabHeaders     = 256
)

// A feed buffers the committed records of one partition, from some offset on.
type feed struct {
	partitionID
	position int64         // the offset after the records that have been read
	batches  []fetch.Batch // from position up to cursor
	bytes    int64         // of batches
	cursor   fetch.Cursor  // where the next fetch starts
	// The leader's offsets as of its last response; unknownOffset before the first.
	lastStable, highWatermark int64

	quiet task.Quiet // during which the leader has kept confirming that nothing follows the cursor

	truncated func(*fetch.TruncationError)
	fetching  bool
	closed    bool
	served    int64 // orders the partitions in a request, so that each gets to be first
	err       error

	batchRecords int // see step
	// detach makes the records copies. Otherwise the last ones in a task's buffers keep their whole response in memory.
	detach bool

	decoded int64 // the cost of all records that have been read
	// resume and stop control the decoding of a large batch; they are nil between batches.
	resume func() (error, bool)
	stop   func()
}

// step returns the number of records after which the decoding of a large batch pauses.
func (f *feed) step() int { return cmp.Or(f.batchRecords, topology.MaxBatch) }

// cost returns what a record counts towards fillBytes: the size of its key and value. With a smaller step it counts
// more, so that a task gets fewer records and fewer bytes at once.
func (f *feed) cost(r *topology.Record) int64 {
	size := int64(len(r.Key) + len(r.Value))
	if f.step() == topology.MaxBatch {
		return size
	}
	return max(size, fillBytesPerRecord)*topology.MaxBatch/int64(f.step()) + 1 // rounds up
}

// behind reports whether the leader may have records that have not been fetched.
func (f *feed) behind() bool {
	return f.lastStable == unknownOffset || f.cursor.Position().Offset < f.lastStable
}

// drained reports whether everything that the broker had at its last response has been read.
func (f *feed) drained() bool { return f.lastStable != unknownOffset && f.position >= f.lastStable }

// maxQuietGap is the longest time between two fetches, in milliseconds, that is not taken for an outage.
const maxQuietGap = 5000

// noteQuiet updates the quiet span with the result of a fetch that was sent at a wall time. The records of an
// open transaction are still to come, so the log must be read up to its high watermark.
func (f *feed) noteQuiet(r *fetch.Result, sent int64) {
	switch {
	case r.Err != nil || r.Next() < r.HighWatermark:
		f.quiet = task.Quiet{}
	case sent-f.quiet.Until > maxQuietGap:
		f.quiet = task.Quiet{Since: sent, Until: sent}
	default:
		f.quiet.Until = sent
	}
}

func (f *feed) needsFetch(limit int64) bool { return !f.fetching && f.err == nil && f.bytes < limit }

// add appends the result of a fetch.
func (f *feed) add(r *fetch.Result) {
	for _, b := range r.Batches {
		f.bytes += int64(len(b.Data))
	}
	f.batches = append(f.batches, r.Batches...)
	f.cursor = r.Cursor
	f.lastStable = r.LastStable
	f.highWatermark = r.HighWatermark
	f.skipToCursorIfEmpty()
}

// skipToCursorIfEmpty passes the markers, aborted records and gaps that follow the last batch.
func (f *feed) skipToCursorIfEmpty() {
	if len(f.batches) == 0 {
		f.position = f.cursor.Position().Offset
	}
}

// truncate drops the batches that the leader no longer has. A log is truncated between two batches.
func (f *feed) truncate(cursor fetch.Cursor, truncation *fetch.TruncationError) {
	f.batches = slices.DeleteFunc(f.batches, func(b fetch.Batch) bool {
		lost := b.Next > truncation.Divergence
		if lost {
			f.bytes -= int64(len(b.Data))
		}
		return lost
	})
	if len(f.batches) == 0 {
		f.release()
	}
	f.cursor = cursor
	f.skipToCursorIfEmpty()
	// Until the new leader reports its end, the old one keeps the feed from looking drained.
	f.lastStable = truncation.Offset
	f.truncated(truncation)
}

// read decodes the next batch and calls yield for each record. A large batch is decoded over several calls
// to bound memory, since small records take many times their size once they are decoded. The first call's
// yield is then reused, so callers must pass the same function. yield may keep a record's bytes.
func (f *feed) read(codecs *batch.Codecs, yield func(*topology.Record) error) error {
	if f.resume == nil {
		if !f.isLarge(f.batches[0]) {
			return f.decode(codecs, yield, func(error) bool { return true })
		}
		f.resume, f.stop = iter.Pull(func(pause func(error) bool) {
			if err := f.decode(codecs, yield, pause); err != nil {
				pause(err)
			}
		})
	}
	err, more := f.resume()
	if err != nil || !more {
		f.release()
	}
	return err
}

func (f *feed) isLarge(b fetch.Batch) bool {
	switch {
	case b.Legacy():
		return false // decoding it fails
	case b.Data.Codec() == batch.None:
		return int(b.Data.Count()) > f.step() || f.detach && len(b.Data) > f.step()*fillBytesPerRecord
	}
	return int(b.Data.Count()) > maxUnpausedSteps*f.step()
}

// release ends the decoding of a large batch.
func (f *feed) release() {
	if f.stop != nil {
		f.stop()
	}
	f.resume = nil
	f.stop = nil
}

// decode passes the records of the first batch to yield, and calls pause after each step.
func (f *feed) decode(codecs *batch.Codecs, yield func(*topology.Record) error, pause func(error) bool) error {
	b := f.batches[0]
	var (
		r       topology.Record
		count   int
		resumed = f.decoded
		copies  slab
		headers []topology.Header // allocated for many records at once
	)
	if f.detach {
		copies.size = min(len(b.Data), smallSlabBytes)
	} else if !b.Legacy() && b.Data.Codec() != batch.None { // the decompressor reuses its buffer
		copies.size = min(4*len(b.Data), maxSlabBytes)
	}
	for record, err := range b.Records(codecs, 0) {
		if err != nil {
			return f.wrap(fmt.Errorf("batch at offset %d: %w", b.Data.BaseOffset(), err))
		}
		if int64(record.Offset) < f.position {
			continue
		}
		r = topology.Record{
			Key:       copies.keep(record.Key),
			Value:     copies.keep(record.Value),
			Time:      record.Timestamp,
			Timestamp: record.Timestamp,
			Offset:    int64(record.Offset),
		}
		if n := len(record.Headers); n > 0 {
			if len(headers) < n {
				headers = make([]topology.Header, max(n, min(int(b.Data.Count()), maxSlabHeaders)))
			}
			r.Headers = headers[:n:n]
			headers = headers[n:]
			for i, h := range record.Headers {
				r.Headers[i] = topology.Header{Key: h.Key, Value: copies.keep(h.Value)}
			}
		}
		if err := yield(&r); err != nil {
			return err
		}
		f.position = r.Offset + 1
		f.decoded += f.cost(&r)
		count++
		if count < f.step() && (!f.detach || f.decoded-resumed < fillBytes) {
			continue
		}
		count = 0
		resumed = f.decoded
		if !pause(nil) {
			return nil
		}
	}
	f.batches[0] = fetch.Batch{} // lets the garbage collector free the response
	f.batches = f.batches[1:]
	f.bytes -= int64(len(b.Data))
	f.position = max(f.position, b.Next)
	f.skipToCursorIfEmpty()
	return nil
}

// A slab copies small slices into chunks of a given size. If that is 0, it copies nothing.
type slab struct {
	size  int
	chunk []byte
}

// keep returns b without spare capacity, so that an append cannot overwrite its neighbor.
func (s *slab) keep(b []byte) []byte {
	if s.size == 0 || len(b) == 0 {
		return slices.Clip(b)
	}
	if len(b) > cap(s.chunk)-len(s.chunk) {
		s.chunk = make([]byte, 0, max(s.size, len(b)))
	}
	s.chunk = append(s.chunk, b...)
	return slices.Clip(s.chunk[len(s.chunk)-len(b):])
}
