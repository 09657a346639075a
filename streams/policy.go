package streams

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/streams/internal/graph"
)

// An ErrorPolicy decides what happens to a record that is itself at fault: it cannot be decoded, has an invalid time, a
// step returns an error for it, or its result cannot be encoded or is rejected by the broker, as for its size or its
// timestamp. An outage, a missing right or the loss of a partition to another instance never reaches the policy.
//
// A record whose effect on a store cannot be written, such as a sum that becomes NaN in JSON, reaches the policy too,
// and then no step sees it. To find that record, Run repeats the last records in ever smaller transactions. Run stops
// instead if the cause is the result of a timer, of a closing window or of [Call].
//
// Under every policy, a panic in a step or a serde makes Run return an error with the stack, and commit nothing more.
type ErrorPolicy struct {
	skip, letters bool
	topic         string
	decide        *decider // a pointer keeps the policy comparable
}

type decider func(*RecordError, Record[[]byte, []byte]) ErrorPolicy

// Stop returns the default policy: Run returns a [*RecordError], and commits nothing from that record on.
func Stop() ErrorPolicy { return ErrorPolicy{} }

// Skip returns the policy that drops the record at the step that failed, logs it, and counts it in [Status].
func Skip() ErrorPolicy { return ErrorPolicy{skip: true} }

// DeadLetters returns a policy like Skip that also writes the input record to a topic, in the same
// transaction. The record keeps its key, value and headers, and gets the headers of KIP-1034:
// __streams.errors.message, __streams.errors.topic, __streams.errors.partition and
// __streams.errors.offset. The topic must exist.
//
// If that topic rejects the record too, it gets a record with only these headers, and with the reason in
// __streams.errors.omitted. Its key is the input's topic, partition and offset, and its value is empty.
func DeadLetters(topic string) ErrorPolicy {
	return ErrorPolicy{skip: true, letters: true, topic: topic}
}

// Decide returns a policy that calls f for each failure, and applies the policy that f returns. input is the input
// record as it was read; it is empty if the passing of time caused the failure. f may be called concurrently, and again
// for the same record after an aborted transaction.
func Decide(f func(failure *RecordError, input Record[[]byte, []byte]) ErrorPolicy) ErrorPolicy {
	return ErrorPolicy{decide: new(decider(f))}
}

// OnError sets the error policy of all steps.
func (b *Builder) OnError(p ErrorPolicy) {
	if p.letters {
		b.graph().CheckName("topic", p.topic)
	}
	if p.decide != nil && *p.decide == nil {
		b.graph().Errorf("Decide: the function is nil")
	}
	b.graph().SetErrorHandler(graph.ErrorHandler{
		Topic:        p.topic,
		NeedsRecords: p.letters || p.decide != nil,
		Handle:       p.handle,
	})
}

// A RecordError is the failure of one record.
type RecordError struct {
	// Topic, Partition and Offset locate the input record. If the passing of time caused the failure,
	// Topic is empty and Offset is -1.
	Topic     string
	Partition int32
	Offset    int64
	Err       error
}

func (e *RecordError) Error() string {
	if e.Topic == "" {
		return fmt.Sprintf("partition %d: %v", e.Partition, e.Err)
	}
	return fmt.Sprintf("topic %s, partition %d, offset %d: %v", e.Topic, e.Partition, e.Offset, e.Err)
}

func (e *RecordError) Unwrap() error { return e.Err }

// fail passes the error of a step to the error policy.
func fail(t *graph.Task, n *graph.Node, source *topology.Record, err error) error {
	return t.Fail(source, fmt.Errorf("%s at %s: %w", n.Step, n.At, err))
}

func (p ErrorPolicy) handle(t *graph.Task, source *topology.Record, cause error) error {
	if errors.Is(cause, graph.ErrUnavailable) { // the record is not at fault, so it must not be skipped
		return cause
	}
	failure := &RecordError{Partition: t.Context.Partition(), Offset: -1, Err: cause}
	if source == nil {
		source = &topology.Record{}
	} else {
		failure.Topic = t.Topic()
		failure.Offset = source.Offset
	}
	for p.decide != nil && *p.decide != nil {
		p = (*p.decide)(failure, rawRecord(source))
	}
	if !p.skip {
		return failure
	}
	t.Context.Bad(failure)
	if !p.letters {
		return nil
	}
	return writeLetter(t, p.topic, source, failure)
}

// rawRecord returns a copy of an input record that a user may keep.
func rawRecord(source *topology.Record) Record[[]byte, []byte] {
	r := Record[[]byte, []byte]{
		Key:       bytes.Clone(source.Key),
		Value:     bytes.Clone(source.Value),
		NullKey:   source.Key == nil,
		Tombstone: source.Value == nil,
		Time:      timeOf(source.Timestamp),
	}
	for _, h := range source.Headers {
		r.Headers = append(r.Headers, Header{h.Key, bytes.Clone(h.Value)})
	}
	return r
}

// maxLetterMessage limits the bytes of an error message in a dead letter. The message may quote the whole record.
const maxLetterMessage = 16 << 10

func messageHeader(key string, err error) topology.Header {
	return topology.Header{Key: key, Value: []byte(human.Clip(err.Error(), maxLetterMessage))}
}

func writeLetter(t *graph.Task, topic string, source *topology.Record, failure *RecordError) error {
	undeliverable := func(err error) error {
		return fmt.Errorf("%w; and its dead letter cannot be written to topic %q: %w", failure, topic, err)
	}
	if t.Reads(topic) {
		return undeliverable(errors.New("the topic is also an input, so the record would fail without end"))
	}
	send := func(letter topology.Record, rejected graph.OnReject) error {
		letter.Time = t.Context.Now()
		origin := topology.Origin{Offset: failure.Offset, Detail: rejected}
		if err := t.Context.EmitNamed(topic, &letter, letter.Key, origin); err != nil {
			return undeliverable(err)
		}
		return nil
	}
	headers := []topology.Header{
		messageHeader("__streams.errors.message", failure.Err),
		{Key: "__streams.errors.topic", Value: []byte(failure.Topic)},
		{Key: "__streams.errors.partition", Value: strconv.AppendInt(nil, int64(failure.Partition), 10)},
		{Key: "__streams.errors.offset", Value: strconv.AppendInt(nil, failure.Offset, 10)},
	}
	letter := topology.Record{Key: source.Key, Value: source.Value, Headers: slices.Concat(source.Headers, headers)}
	// A record that was too large for the output is usually too large for the dead letter topic as well.
	return send(letter, func(cause error) error {
		return send(topology.Record{
			Key:     fmt.Appendf(nil, "%s/%d/%d", failure.Topic, failure.Partition, failure.Offset),
			Value:   []byte{},
			Headers: append(headers, messageHeader("__streams.errors.omitted", cause)),
		}, undeliverable)
	})
}
