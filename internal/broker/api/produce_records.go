package api

import (
	"encoding/binary"
	"fmt"

	"ottla.dev/ottla/internal/kafka/batch"
)

// A Produce request must have exactly one batch for each partition. If it has anything else, the client gets either
// INVALID_RECORD or CORRUPT_MESSAGE, and only the latter is retriable. To return the same code as Kafka, this file
// splits the bytes as Kafka does: by these leading fields alone, before any other validation.
//
//	base offset 8 | length 4 | leader epoch 4 | magic 1 | …
//	               `-- size of the rest of the batch, at least minLength
//
// An incomplete batch is treated as absent. Bytes after the last complete batch are ignored, so a
// request may be padded.
const (
	lengthEnd = 12
	magicEnd  = 17
	minLength = 14 // size of a magic 0 message without key and value
)

// onlyBatch checks that a partition's records are exactly one batch, and returns its size. It
// returns ErrInvalid for older message formats or a second batch, and ErrCorrupt for malformed
// bytes.
func onlyBatch(records []byte) (size int, err error) {
	if size, err = nextBatch(records); err != nil {
		return 0, err
	}
	if size == 0 {
		return 0, fmt.Errorf("%w: no complete record batch in %d bytes", batch.ErrInvalid, len(records))
	}
	if magic := int8(records[magicEnd-1]); magic != 2 {
		return 0, fmt.Errorf("%w: unsupported magic %d; produced batches must have magic 2", batch.ErrInvalid, magic)
	}
	more, err := nextBatch(records[size:])
	switch {
	case err != nil:
	case more > 0:
		err = fmt.Errorf("%w: a produce request must have exactly one batch per partition", batch.ErrInvalid)
	case size < batch.HeaderSize:
		err = fmt.Errorf("%w: batch size %d is smaller than the header size %d",
			batch.ErrCorrupt, size, batch.HeaderSize)
	}
	return size, err
}

// nextBatch returns the size of the first batch in b, or 0 if b has no complete batch.
func nextBatch(b []byte) (int, error) {
	if len(b) < lengthEnd {
		return 0, nil
	}
	n := int32(binary.BigEndian.Uint32(b[lengthEnd-4:]))
	if n < minLength {
		return 0, fmt.Errorf("%w: invalid batch length %d", batch.ErrCorrupt, n)
	}
	if len(b) < magicEnd {
		return 0, nil
	}
	// The old formats 0 and 1 are well formed, and onlyBatch rejects them as invalid. Any other value is corruption.
	if magic := int8(b[magicEnd-1]); magic < 0 || magic > 2 {
		return 0, fmt.Errorf("%w: invalid magic %d", batch.ErrCorrupt, magic)
	}
	if int64(len(b)) < lengthEnd+int64(n) {
		return 0, nil
	}
	return lengthEnd + int(n), nil
}
