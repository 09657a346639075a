package topology

import "encoding/binary"

// This file encodes a whole Record, for the records that a task sets aside in a store.

// AppendRecord appends Time, Timestamp, Offset, Written and the number of headers as varints, followed by the key, the
// value, and each header's key and value. Each of these has its length in front as a varint, which is -1 for null.
func AppendRecord(dst []byte, r *Record) []byte {
	for _, n := range [...]int64{r.Time, r.Timestamp, r.Offset, r.Written, int64(len(r.Headers))} {
		dst = binary.AppendVarint(dst, n)
	}
	dst = appendNullable(appendNullable(dst, r.Key), r.Value)
	for _, h := range r.Headers {
		dst = append(binary.AppendVarint(dst, int64(len(h.Key))), h.Key...)
		dst = appendNullable(dst, h.Value)
	}
	return dst
}

func appendNullable(dst, b []byte) []byte {
	if b == nil {
		return binary.AppendVarint(dst, -1)
	}
	return append(binary.AppendVarint(dst, int64(len(b))), b...)
}

// ReadRecord is the reverse of AppendRecord. The record's bytes point into data. ok is false if data is corrupt.
func ReadRecord(data []byte) (r Record, rest []byte, ok bool) {
	d := recordReader{data: data}
	r.Time = d.number()
	r.Timestamp = d.number()
	r.Offset = d.number()
	r.Written = d.number()
	headers := d.number()
	r.Key = d.bytes()
	r.Value = d.bytes()
	for ; headers > 0 && !d.failed; headers-- {
		r.Headers = append(r.Headers, Header{string(d.bytes()), d.bytes()})
	}
	return r, d.data, !d.failed
}

type recordReader struct {
	data   []byte
	failed bool
}

func (d *recordReader) number() int64 {
	v, n := binary.Varint(d.data)
	d.failed = d.failed || n <= 0
	d.data = d.data[max(n, 0):]
	return v
}

func (d *recordReader) bytes() []byte {
	n := d.number()
	d.failed = d.failed || n > int64(len(d.data))
	if n < 0 || d.failed {
		return nil
	}
	b := d.data[:n:n]
	d.data = d.data[n:]
	return b
}
