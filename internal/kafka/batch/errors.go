package batch

import (
	"errors"
	"fmt"
)

// Errors for malformed or invalid batches. Callers map them to Kafka error codes.
var (
	// ErrShort means that the bytes end before the batch does.
	ErrShort = errors.New("truncated record batch")

	// ErrCorrupt means that the bytes differ from what was written (CORRUPT_MESSAGE).
	ErrCorrupt = errors.New("corrupt record batch")

	// ErrInvalid means that the batch is intact but violates a validation rule (INVALID_RECORD).
	ErrInvalid = errors.New("invalid record batch")

	// ErrTimestamp means that a timestamp is outside the topic's bounds (INVALID_TIMESTAMP).
	ErrTimestamp = errors.New("record timestamp out of range")

	// ErrCodec means that the compression codec is unknown (UNSUPPORTED_COMPRESSION_TYPE).
	ErrCodec = errors.New("unsupported compression codec")

	// ErrTooLarge means that a rewritten batch exceeds Rules.MaxSize (MESSAGE_TOO_LARGE), or that
	// decompressed records exceed the iteration's size limit, the Limits, or 2 GiB.
	ErrTooLarge = errors.New("record batch too large")
)

// maxRecordErrors limits the memory used for a batch in which every record is invalid.
const maxRecordErrors = 1000

// RecordError describes why one record was rejected.
type RecordError struct {
	Index   int32 // position in the batch, from 0
	Message string
}

// RecordErrors lists, in order, the first 1,000 records that caused a batch to be rejected. It
// matches [ErrTimestamp] if any record has an invalid timestamp, and [ErrInvalid] otherwise.
type RecordErrors struct {
	Errors []RecordError
	Total  int // number of invalid records, including those not listed

	Schemas SchemaFaults // 0 unless a record violates Rules.Schemas
	// UnknownKeys and UnknownValues have the first distinct IDs that Rules.Schemas lacks.
	UnknownKeys, UnknownValues []SchemaID

	timestamp bool
}

// Error returns the message for the whole batch.
func (e *RecordErrors) Error() string {
	if len(e.Errors) == 0 {
		return "no record was rejected"
	}
	return fmt.Sprintf("%d records were rejected; the first is record %d: %s",
		e.Total, e.Errors[0].Index, e.Errors[0].Message)
}

// Is supports errors.Is with ErrTimestamp and ErrInvalid.
func (e *RecordErrors) Is(target error) bool {
	if e.timestamp {
		return target == ErrTimestamp
	}
	return target == ErrInvalid
}

// add counts one invalid record, and stores its message if the list is not full.
func (e *RecordErrors) add(index int32, format string, args ...any) {
	e.Total++
	if len(e.Errors) < maxRecordErrors {
		e.Errors = append(e.Errors, RecordError{Index: index, Message: fmt.Sprintf(format, args...)})
	}
}
