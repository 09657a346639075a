package batch

import (
	"fmt"
	"iter"
	"math"

	"ottla.dev/ottla/internal/kafka/model"
)

// maxBody is the largest uncompressed body that Kafka can handle, less a few bytes by which a
// rewritten record may grow.
const maxBody = math.MaxInt32 - 64

// Records iterates over the records of a batch, including control records. A record's slices are
// valid until the next iteration, or as long as b for an uncompressed batch. Its strings are
// copies.
//
// maxBytes limits the decompressed size of the batch; 0 means 2 GiB. Memory use depends on the
// largest actual record, never on a declared length. An error (ErrInvalid, ErrCodec or ErrTooLarge)
// is yielded with a zero Record and ends the iteration. The CRC is not verified; see Check.
func (c *Codecs) Records(b Batch, maxBytes int64) iter.Seq2[Record, error] {
	return c.records(b, maxBytes, false)
}

// Skim is like Records, for callers that need only offsets and timestamps. The key, value and
// headers may be omitted, so that memory use does not grow with the size of a record.
func (c *Codecs) Skim(b Batch) iter.Seq2[Record, error] { return c.records(b, 0, true) }

func (c *Codecs) records(b Batch, maxBytes int64, skim bool) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		it := iteration{b: b, yield: yield, skim: skim}
		var err error
		if b.Codec() == None || b.Count() == 0 {
			err = it.plain(b.Body())
		} else {
			if maxBytes <= 0 {
				maxBytes = maxBody
			}
			err = it.compressed(c, maxBytes)
		}
		if err != nil && !it.stopped {
			yield(Record{}, err)
		}
	}
}

// RecordsIn is like Codecs.Records for a caller that has decompressed the body of the batch itself. The records point
// into that body.
func (b Batch) RecordsIn(body []byte) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		it := iteration{b: b, yield: yield}
		if err := it.plain(body); err != nil {
			yield(Record{}, err)
		}
	}
}

// iteration is the state of one call to Records.
type iteration struct {
	b       Batch
	yield   func(Record, error) bool
	headers []Header // reused by each record
	skim    bool     // skip the contents of large compressed records instead of buffering them
	stopped bool
}

func (it *iteration) plain(body []byte) error {
	var f fields
	for i := range it.b.Count() {
		n, at := varint(body, 0)
		if at < 0 || n < 0 || int(n) > len(body)-at {
			return badLength(i, it.b.Count(), n)
		}
		if err := f.parse(body[at : at+int(n)]); err != nil {
			return fmt.Errorf("record %d of %d: %w", i, it.b.Count(), err)
		}
		body = body[at+int(n):]
		if !it.emit(&f) {
			return nil
		}
	}
	if len(body) > 0 {
		return fmt.Errorf("%w: %d trailing bytes after the last record", ErrInvalid, len(body))
	}
	return nil
}

func (it *iteration) compressed(c *Codecs, limit int64) error {
	s, err := c.open(it.b.Codec(), it.b.Body(), limit)
	if err != nil {
		return err
	}
	defer s.close()
	var f fields
	for i := range it.b.Count() {
		n, err := s.length()
		switch {
		case err != nil:
		case it.skim && n > s.whole:
			f = fields{}
			err = s.walk(n, &f)
		default:
			err = s.record(n, &f)
		}
		if err != nil {
			return fmt.Errorf("record %d of %d: %w", i, it.b.Count(), err)
		}
		if !it.emit(&f) {
			return nil
		}
	}
	return s.end()
}

func (it *iteration) emit(f *fields) bool {
	r := Record{
		Offset: it.b.BaseOffset() + model.Offset(f.offsetDelta), Timestamp: it.b.BaseTimestamp() + f.timestampDelta,
		Key: f.key, Value: f.value,
	}
	if it.b.LogAppendTime() {
		r.Timestamp = it.b.MaxTimestamp()
	}
	if f.headerCount > 0 {
		it.headers = f.appendHeaders(it.headers[:0])
		r.Headers = it.headers
	}
	it.stopped = !it.yield(r, nil)
	return !it.stopped
}

// badLength returns the error for a record with an invalid length. A record count that is too high
// has the same symptom.
func badLength(index, count, length int32) error {
	return fmt.Errorf("%w: record %d of %d is missing or has an invalid length (%d)", ErrInvalid, index, count, length)
}
