package connect

import "context"

// TableSink is a sink that can keep a copy of a table. If it starts on a topic of change events that no longer has all
// rows of its table, the worker fails the task, unless the connector has ottla.allow.partial.table=true.
// It does the same if records of such a topic are deleted before the sink has read them.
type TableSink interface {
	Sink
	// NeedsAllRows reports whether the sink keeps the latest row of each key of a topic, and can get those rows only
	// from its records. It is called before the first record of a topic for which the connector has no offset,
	// after a topic has lost records or has been created again, and for fetches whose offsets have gaps.
	NeedsAllRows(ctx context.Context, topic string) (bool, error)
}

// A TopicError is an error of a sink that concerns only the destination of one topic, such as a table that the sink's
// user may not write. A worker may then go on with the sink's other topics.
type TopicError struct {
	Topic string // as in Origin
	Err   error
}

func (e TopicError) Error() string { return e.Err.Error() }
func (e TopicError) Unwrap() error { return e.Err }

// An IsolatingSink is a TableSink that stays usable after Put has failed with a TopicError, or with the error of
// SinkTask.Reject. The worker then holds back the records of that topic and retries them, and goes on with the other
// topics. It passes the other records of the failed Put again, except the first PartialError.Written, which even a
// BufferedSink may report.
type IsolatingSink interface {
	TableSink
	// IsolatesTopics reports whether the sink's configuration allows that.
	IsolatesTopics() bool
}
