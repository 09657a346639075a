package batch

import (
	"fmt"

	"ottla.dev/ottla/internal/kafka/model"
)

// NoTimestamp is the timestamp of a record that has none.
const NoTimestamp int64 = -1

// Record is one record of a batch.
type Record struct {
	Offset     model.Offset
	Timestamp  int64  // in milliseconds, or NoTimestamp
	Key, Value []byte // nil means null
	Headers    []Header
}

// Header is a record header, a key-value pair attached to a record.
type Header struct {
	Key   string
	Value []byte // nil means null
}

// fields is a parsed record whose slices alias the batch. In the record format, all numbers are
// zigzag varints:
//
//	length | attributes 1 byte | timestampDelta | offsetDelta |
//	keyLength (-1 null) key | valueLength (-1 null) value |
//	headerCount { keyLength key | valueLength (-1 null) value }
//
// A record is valid if its fields fill its length exactly, no length is below -1, and no header key
// is null. The attributes byte is unused, and any value is accepted.
type fields struct {
	timestampDelta int64
	offsetDelta    int32
	nullKey        bool
	key, value     []byte // nil means null
	headerCount    int32
	headers        []byte // the encoded headers, after headerCount
}

// parse decodes a record's body, the bytes after its length. It validates the headers too, so that
// iterating over them cannot fail. Most varints are one byte long; decoding those inline halves the
// time for small records.
func (f *fields) parse(b []byte) error {
	at := 1
	if at < len(b) && b[at] < 0x80 {
		f.timestampDelta = int64(zigzag(b[at]))
		at = at + 1
	} else {
		f.timestampDelta, at = varlong(b, at)
	}
	if uint(at) < uint(len(b)) && b[at] < 0x80 {
		f.offsetDelta = zigzag(b[at])
		at = at + 1
	} else {
		f.offsetDelta, at = varint(b, at)
	}
	var n int32
	if uint(at) < uint(len(b)) && b[at] < 0x80 {
		n = zigzag(b[at])
		at = at + 1
	} else {
		n, at = varint(b, at)
	}
	if at < 0 || n < -1 || int(n) > len(b)-at {
		return badField("key", n, len(b))
	}
	f.nullKey = n < 0
	f.key = nil
	if n >= 0 {
		f.key = b[at : at+int(n) : at+int(n)]
		at += int(n)
	}
	n, at = varint(b, at)
	if at < 0 || n < -1 || int(n) > len(b)-at {
		return badField("value", n, len(b))
	}
	f.value = nil
	if n >= 0 {
		f.value = b[at : at+int(n) : at+int(n)]
		at += int(n)
	}
	if at == len(b)-1 && b[at] == 0 {
		f.headerCount = 0
		f.headers = nil
		return nil
	}
	return f.parseHeaders(b, at)
}

func (f *fields) parseHeaders(b []byte, at int) error {
	var err error
	f.headerCount, at = varint(b, at)
	if at < 0 || f.headerCount < 0 || int(f.headerCount) > (len(b)-at)/2 {
		return badField("header count", f.headerCount, len(b))
	}
	f.headers = b[at:]
	if at, err = skipHeaders(b, at, f.headerCount); err != nil {
		return err
	}
	if at != len(b) {
		return fmt.Errorf("%w: record length is %d bytes but its fields take %d", ErrInvalid, len(b), at)
	}
	return nil
}

// skipHeaders validates count headers starting at b[at] and returns the position after them.
func skipHeaders(b []byte, at int, count int32) (int, error) {
	for range count {
		var n int32
		if n, at = varint(b, at); at < 0 || n < 0 || int(n) > len(b)-at {
			return 0, badField("header name", n, len(b))
		}
		if n, at = varint(b, at+int(n)); at < 0 || n < -1 || int(n) > len(b)-at {
			return 0, badField("header value", n, len(b))
		}
		at += int(max(n, 0))
	}
	return at, nil
}

func badField(name string, length int32, size int) error {
	return fmt.Errorf("%w: record of %d bytes has an invalid %s (length %d)", ErrInvalid, size, name, length)
}

// appendHeaders decodes headers that parse has accepted.
func (f *fields) appendHeaders(dst []Header) []Header {
	b := f.headers
	at := 0
	for range f.headerCount {
		var n int32
		n, at = varint(b, at)
		h := Header{Key: string(b[at : at+int(n)])}
		n, at = varint(b, at+int(n))
		if n >= 0 {
			h.Value = b[at : at+int(n) : at+int(n)]
			at += int(n)
		}
		dst = append(dst, h)
	}
	return dst
}

// bodySize returns the value of a record's length field.
func bodySize(timestampDelta int64, offsetDelta int32, key, value []byte, headers []Header) int {
	n := 1 + varintSize(timestampDelta) + varintSize(int64(offsetDelta)) + bytesSize(key) + bytesSize(value)
	n += varintSize(int64(len(headers)))
	for i := range headers {
		h := &headers[i]
		n += varintSize(int64(len(h.Key))) + len(h.Key) + bytesSize(h.Value)
	}
	return n
}

func bytesSize(b []byte) int {
	if b == nil {
		return 1
	}
	return varintSize(int64(len(b))) + len(b)
}

// appendRecord appends a record, its length first.
func appendRecord(
	dst []byte, size int, timestampDelta int64, offsetDelta int32, key, value []byte, headers []Header,
) []byte {
	dst = appendVarint(dst, int64(size))
	dst = append(dst, 0)
	dst = appendVarint(dst, timestampDelta)
	dst = appendVarint(dst, int64(offsetDelta))
	dst = appendBytes(dst, key)
	dst = appendBytes(dst, value)
	dst = appendVarint(dst, int64(len(headers)))
	for i := range headers {
		h := &headers[i]
		dst = appendVarint(dst, int64(len(h.Key)))
		dst = append(dst, h.Key...)
		dst = appendBytes(dst, h.Value)
	}
	return dst
}

func appendBytes(dst, b []byte) []byte {
	if b == nil {
		return append(dst, 1) // a length of -1, which means null
	}
	return append(appendVarint(dst, int64(len(b))), b...)
}
