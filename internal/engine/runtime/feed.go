package runtime

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/batch"
	"ottla.dev/ottla/internal/engine/topology"
)

// A feed is the committed records of one partition, from some offset on.
type feed struct {
	partitionID
	topicID  [16]byte
	position int64         // the offset after those that have been read
	next     int64         // the offset to fetch
	stable   int64         // the last stable offset; -1 until the first response
	batches  []batch.Batch // between position and next, without markers and aborted batches
	bytes    int64
	fetching bool
	served   int64 // orders the partitions in a request, so that each gets to be first
	err      error

	decoded int64 // the bytes of all keys and values that have been read
	resume  func() (error, bool)
	stop    func()
}

// drained reports whether everything that the broker had at its last response has been read.
func (f *feed) drained() bool { return f.stable >= 0 && f.position >= f.stable }

// add appends the result of a fetch.
func (f *feed) add(r *fetched) {
	for _, b := range r.batches {
		f.bytes += int64(len(b))
	}
	f.batches = append(f.batches, r.batches...)
	f.next = r.next
	f.stable = r.stable
	if len(f.batches) == 0 {
		f.position = f.next
	}
}

// read passes the next records to yield, which must do the same in each call: a batch, or a part of a
// large one, since small records take many times their size once they are decoded. They keep their bytes.
func (f *feed) read(codecs *batch.Codecs, yield func(*topology.Record) error) error {
	if f.resume == nil {
		// A paused decompressor takes more memory than a few thousand records.
		b := f.batches[0]
		if b.Count() <= topology.MaxBatch || b.Codec() != batch.None && b.Count() <= 8*topology.MaxBatch {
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

// release ends the decoding of a large batch.
func (f *feed) release() {
	if f.stop != nil {
		f.stop()
	}
	f.resume = nil
	f.stop = nil
}

// decode passes the records of the first batch to yield, and calls pause after each MaxBatch of them.
func (f *feed) decode(codecs *batch.Codecs, yield func(*topology.Record) error, pause func(error) bool) error {
	b := f.batches[0]
	count := 0
	var (
		r       topology.Record
		copies  slab
		headers []topology.Header
	)
	if b.Codec() != batch.None { // the decompressor reuses its buffer
		copies.size = min(4*len(b), 64<<10)
	}
	for record, err := range codecs.Records(b, 0) {
		if err != nil {
			return f.wrap(fmt.Errorf("batch at offset %d: %w", b.BaseOffset(), err))
		}
		if int64(record.Offset) < f.position {
			continue
		}
		r = topology.Record{
			Key: copies.keep(record.Key), Value: copies.keep(record.Value),
			Time: record.Timestamp, Timestamp: record.Timestamp, Offset: int64(record.Offset),
		}
		if n := len(record.Headers); n > 0 {
			if len(headers) < n {
				headers = make([]topology.Header, max(n, min(int(b.Count()), 256)))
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
		f.decoded = f.decoded + int64(len(r.Key)+len(r.Value))
		if count++; count%topology.MaxBatch == 0 && !pause(nil) {
			return nil
		}
	}
	f.batches[0] = nil
	f.batches = f.batches[1:]
	f.bytes = f.bytes - int64(len(b))
	f.position = max(f.position, int64(b.NextOffset()))
	if len(f.batches) == 0 {
		f.position = f.next
	}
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

// fetched is the result of a fetch for one feed.
type fetched struct {
	feed         *feed
	batches      []batch.Batch
	next, stable int64 // next is the requested offset until the response is parsed
	err          error
}

// parse takes the complete, committed batches from a response.
func (r *fetched) parse(p *kmsg.FetchResponseTopicPartition) error {
	r.stable = p.LastStableOffset
	upcoming := p.AbortedTransactions
	aborting := map[int64]bool{}
	slices.SortFunc(upcoming, func(a, b kmsg.FetchResponseTopicPartitionAbortedTransaction) int {
		return cmp.Compare(a.FirstOffset, b.FirstOffset)
	})
	for data := p.RecordBatches; ; {
		size, err := batch.Peek(data)
		if errors.Is(err, batch.ErrShort) || err == nil && size > len(data) {
			return nil
		}
		if err == nil {
			err = batch.Batch(data[:size]).Check()
		}
		if err != nil {
			return fmt.Errorf("batch at offset %d: %w", r.next, err)
		}
		b := batch.Batch(data[:size])
		for data = data[size:]; len(upcoming) > 0 &&
			upcoming[0].FirstOffset <= int64(b.LastOffset()); upcoming = upcoming[1:] {
			aborting[upcoming[0].ProducerID] = true
		}
		switch producer := b.Producer().ID; {
		case b.Control():
			if aborting[producer] && isAbortMarker(b) {
				delete(aborting, producer)
			}
		case b.Transactional() && aborting[producer]:
		case int64(b.NextOffset()) > r.next && b.Count() > 0:
			r.batches = append(r.batches, b)
		}
		r.next = max(r.next, int64(b.NextOffset()))
	}
}

func isAbortMarker(b batch.Batch) bool {
	if b.Codec() != batch.None {
		return false
	}
	for r, err := range (*batch.Codecs)(nil).Records(b, 0) {
		kind, keyErr := batch.ParseControlKey(r.Key)
		return err == nil && keyErr == nil && kind == batch.Abort
	}
	return false
}
