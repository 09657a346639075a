package topology

import "encoding/binary"

// This file encodes a whole Record, for the records that a task sets aside in a store.

// AppendRecord appends varints with Time, Offset, Timestamp minus Time, Written minus Time and the number of headers. The
// key, the value, and each header's key and value follow, each after its length as a varint, which is -1 for null.
func AppendRecord(dst []byte, r *Record) []byte {
	for _, n := range [...]int64{r.Time, r.Offset, r.Timestamp - r.Time, r.Written - r.Time, int64(len(r.Headers))} {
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
	r.Offset = d.number()
	r.Timestamp = r.Time + d.number()
	r.Written = r.Time + d.number()
	headers := d.number()
	r.Key = d.bytes()
	r.Value = d.bytes()
	for ; headers > 0 && !d.failed; headers-- {
		r.Headers = append(r.Headers, Header{string(d.bytes()), d.bytes()})
	}
	return r, d.data, !d.failed
}

// PeekRecord returns the Time and the Offset that ReadRecord would return.
func PeekRecord(data []byte) (time, offset int64) {
	d := recordReader{data: data}
	return d.number(), d.number()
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
