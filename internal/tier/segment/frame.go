package segment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

// This file has the binary framing that .meta and .index objects share. The frame lets a reader distinguish a damaged
// object, which can be uploaded again, from an intact object that a later release has written.

// Errors of the codecs.
var (
	// ErrCorrupt means that an object differs from what was written.
	ErrCorrupt = errors.New("corrupt object in the object store")
	// ErrVersion means that an object has a format that this release does not know.
	ErrVersion = errors.New("unsupported format version of an object; upgrade Ottla")
)

// Both kinds of object are a magic number, a version, a body and a CRC-32C of all three.
const (
	metaMagic  = "OTSM"
	indexMagic = "OTSI"
	version    = 1

	magicSize  = 4
	headerSize = magicSize + 2
	crcSize    = 4
)

// checksum continues a CRC-32C. MakeTable returns a shared table.
func checksum(crc uint32, b []byte) uint32 {
	return crc32.Update(crc, crc32.MakeTable(crc32.Castagnoli), b)
}

// encoder appends big-endian fields.
type encoder struct{ b []byte }

func newEncoder(magic string) *encoder {
	return &encoder{b: binary.BigEndian.AppendUint16([]byte(magic), version)}
}

func (e *encoder) int32(v int32) { e.b = binary.BigEndian.AppendUint32(e.b, uint32(v)) }
func (e *encoder) int64(v int64) { e.b = binary.BigEndian.AppendUint64(e.b, uint64(v)) }
func (e *encoder) count(n int)   { e.int32(int32(n)) }

func (e *encoder) bytes(b []byte) {
	e.count(len(b))
	e.b = append(e.b, b...)
}

// finish appends the checksum and returns the object.
func (e *encoder) finish() []byte { return binary.BigEndian.AppendUint32(e.b, checksum(0, e.b)) }

// decoder reads the fields that an encoder wrote. Past the end it returns zeros and makes finish fail, so callers check
// for an error only once.
type decoder struct {
	b     []byte
	short bool
}

// newDecoder checks an object's magic number, checksum and version.
func newDecoder(magic string, object []byte) (*decoder, error) {
	if len(object) < headerSize+crcSize || string(object[:magicSize]) != magic {
		return nil, fmt.Errorf("%w: it does not start with %q", ErrCorrupt, magic)
	}
	body := object[:len(object)-crcSize]
	stored := binary.BigEndian.Uint32(object[len(body):])
	if computed := checksum(0, body); computed != stored {
		return nil, fmt.Errorf("%w: CRC mismatch: stored %08x, computed %08x", ErrCorrupt, stored, computed)
	}
	// The version is checked after the checksum, so that a flipped bit in it counts as corruption.
	if v := binary.BigEndian.Uint16(object[magicSize:]); v != version {
		return nil, fmt.Errorf("%w: found %d, expected %d", ErrVersion, v, version)
	}
	return &decoder{b: body[headerSize:]}, nil
}

func (d *decoder) take(n int) []byte {
	if n > len(d.b) {
		d.short = true
		d.b = nil
		return make([]byte, n)
	}
	taken := d.b[:n]
	d.b = d.b[n:]
	return taken
}

func (d *decoder) int32() int32  { return int32(binary.BigEndian.Uint32(d.take(4))) }
func (d *decoder) int64() int64  { return int64(binary.BigEndian.Uint64(d.take(8))) }
func (d *decoder) bytes() []byte { return d.take(d.count(1)) }

// count reads the length of a list whose elements have at least size bytes each.
func (d *decoder) count(size int) int {
	n := int(d.int32())
	// A length that the remaining bytes cannot hold must not cause a huge allocation.
	if n < 0 || n > len(d.b)/size {
		d.short = true
		return 0
	}
	return n
}

// finish returns an error unless the reads have consumed exactly the whole body.
func (d *decoder) finish() error {
	if d.short || len(d.b) > 0 {
		return fmt.Errorf("%w: its size does not match its contents", ErrCorrupt)
	}
	return nil
}
