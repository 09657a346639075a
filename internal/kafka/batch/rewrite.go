package batch

import (
	"fmt"
	"slices"
)

// rewrite copies a validated batch with the given codec and with offset deltas 0, 1, 2, ….
// Records are streamed into the compressor, so only the result, at most limit bytes, is held in
// memory. size is the uncompressed body size, used to estimate the result's size. All header fields
// except the length and CRC are preserved.
func (c *Codecs) rewrite(b Batch, codec Codec, level, limit int, size int64) (Batch, error) {
	if limit <= 0 {
		limit = MaxSize
	}
	guess := int64(len(b))
	switch {
	case codec == None:
		guess = size + 1024
	case b.Codec() == None:
		guess = size / 2
	}
	// Use a pooled scratch buffer: compressors reserve space for their worst case, several times
	// their actual output.
	draft := c.scratch.Get().(*[]byte)
	defer c.scratch.Put(draft)
	out := append(reserve((*draft)[:0], HeaderSize+int(min(guess, int64(limit)))), b[:HeaderSize]...)
	sink, err := c.openSink(out, codec, level, limit)
	if err != nil {
		return nil, err
	}
	defer sink.close()
	if b.Codec() == None {
		err = copyPlain(sink, b.Body(), b.Count())
	} else {
		err = c.copyCompressed(sink, b)
	}
	if err != nil {
		return nil, fmt.Errorf("rewrite batch from %s to %s: %w", b.Codec(), codec, err)
	}
	res, err := sink.finish()
	if err != nil {
		return nil, fmt.Errorf("rewrite batch from %s to %s: %w", b.Codec(), codec, err)
	}
	Batch(res).seal()
	if cap(res) > maxScratch {
		return res, nil
	}
	*draft = res
	return slices.Clone(res), nil
}

// maxScratch is the capacity, in bytes, of the largest rewrite buffer that is returned to the pool.
const maxScratch = 2 << 20

func copyPlain(sink *sink, body []byte, count int32) error {
	var scratch [prefixSize]byte
	for i := range count {
		n, at := varint(body, 0)
		record := body[at : at+int(n)]
		body = body[at+int(n):]
		prefix, used := renumber(scratch[:0], record, int(n), i)
		if err := sink.write(prefix); err != nil {
			return err
		}
		if err := sink.write(record[used:]); err != nil {
			return err
		}
	}
	return nil
}

func (c *Codecs) copyCompressed(sink *sink, b Batch) error {
	s, err := c.open(b.Codec(), b.Body(), maxBody) // validation has applied the limits
	if err != nil {
		return err
	}
	defer s.close()
	var scratch [prefixSize]byte
	for i := range b.Count() {
		n, err := s.length()
		if err != nil {
			return err
		}
		if err := s.want(min(n, prefixSize)); err != nil {
			return endsEarly(err)
		}
		prefix, used := renumber(scratch[:0], s.window(), n, i)
		s.pos += used
		if err := sink.write(prefix); err != nil {
			return err
		}
		for left := n - used; left > 0; {
			if err := s.want(1); err != nil {
				return endsEarly(err)
			}
			part := s.window()
			part = part[:min(left, len(part))]
			if err := sink.write(part); err != nil {
				return err
			}
			s.pos += len(part)
			left -= len(part)
		}
	}
	return nil
}

// prefixSize is the maximum size of a record's length, attributes and two deltas.
const prefixSize = 5 + 1 + 10 + 5

// renumber appends a new record prefix to dst: length, attributes, timestamp delta, and index as
// the offset delta. body holds at least the start of the record's body, whose full length is size.
// used is the length of the old prefix within body. The unused attributes byte is set to 0.
func renumber(dst, body []byte, size int, index int32) (prefix []byte, used int) {
	ts, used := varlong(body, 1)
	_, used = varint(body, used)
	size += 1 + varintSize(ts) + varintSize(int64(index)) - used
	dst = appendVarint(dst, int64(size))
	dst = append(dst, 0)
	dst = appendVarint(dst, ts)
	return appendVarint(dst, int64(index)), used
}
