package fetch

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
)

var (
	// ErrTopicDeleted means that the topic was deleted after its first metadata was loaded. Another
	// topic may have its name by now.
	ErrTopicDeleted = errors.New("the topic was deleted")

	// ErrThrottled means that a quota made the broker leave the partition out of its response. It is
	// retriable, and franz-go delays the next request for as long as the broker demands.
	ErrThrottled = errors.New("the broker is throttling the client")

	errNotInResponse = errors.New("the response lacks a requested partition")
)

// A TruncationError means that the leader does not have records that were read from a former one.
type TruncationError struct {
	// Offset is the position that had been reached.
	Offset int64
	// Divergence is the first offset at which the leader's log is known to differ.
	Divergence int64
	// Exact is false if the logs may also differ before Divergence. The cursor then did not know
	// enough leader epochs, as when it starts from a committed offset.
	Exact bool
}

func (e *TruncationError) Error() string {
	text := fmt.Sprintf("log truncation: the leader does not have offsets %d to %d as they were read",
		e.Divergence, e.Offset-1)
	if !e.Exact {
		text += ", and earlier ones may differ too"
	}
	return text
}

// A DeletedError means that retention or DeleteRecords removed offsets before they were read. It
// matches kerr.OffsetOutOfRange.
type DeletedError struct {
	Offset   int64 // the requested offset
	LogStart int64
}

func (e *DeletedError) Error() string {
	return fmt.Sprintf("offset out of range: offsets %d to %d were deleted before they were read",
		e.Offset, e.LogStart-1)
}

func (*DeletedError) Unwrap() error { return kerr.OffsetOutOfRange }

// A BeyondEndError means that the requested offset is after the end of the leader's log. It matches
// kerr.OffsetOutOfRange.
type BeyondEndError struct {
	Offset        int64 // the requested offset
	HighWatermark int64
}

func (e *BeyondEndError) Error() string {
	return fmt.Sprintf("offset out of range: offset %d is beyond the end of the log at %d", e.Offset, e.HighWatermark)
}

func (*BeyondEndError) Unwrap() error { return kerr.OffsetOutOfRange }

// IsLoss reports whether an error of this package means that what a reader has read is no longer what the topic has.
func IsLoss(err error) bool {
	return errors.Is(err, ErrTopicDeleted) ||
		errors.As(err, new(*TruncationError)) ||
		errors.As(err, new(*DeletedError)) ||
		errors.As(err, new(*BeyondEndError))
}

// A RequestError means that a request got no usable response.
type RequestError struct {
	Key kmsg.Key
	Err error
}

func (e *RequestError) Error() string { return fmt.Sprintf("%s request: %v", e.Key.Name(), e.Err) }

func (e *RequestError) Unwrap() error { return e.Err }

// A TopicError is the error code of a topic in a Metadata response.
type TopicError struct {
	Topic string
	Err   error
}

func (e *TopicError) Error() string { return fmt.Sprintf("topic %q: %v", e.Topic, e.Err) }

func (e *TopicError) Unwrap() error { return e.Err }

// Retriable reports whether an error of this package may go away by itself, such as that of a
// leader change or a lost connection.
func Retriable(err error) bool {
	if errclass.HasCode(err) {
		return errclass.RetriableFetch(err)
	}
	if errors.Is(err, kgo.ErrClientClosed) {
		return false
	}
	_, noResponse := errors.AsType[*RequestError](err)
	return noResponse || errors.Is(err, ErrThrottled)
}
