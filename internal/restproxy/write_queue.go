package restproxy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"syscall"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/producerepoch"
)

// batchBytes fits the default of max.message.bytes. A larger record is sent alone, and the broker decides.
const batchBytes = 1_000_000

// A partitionQueue holds the records of a write for one partition, and decides what follows each response. It does no I/O.
type partitionQueue struct {
	partition   int32
	producerID  int64
	sequence    *sequence
	independent bool      // see write
	records     []*record // without a result, in order
	maxCount    int       // of records in the next batch
	restarted   bool      // the sequence has been started again

	builder   *batch.Builder
	built     batch.Batch // the current batch, which is repeated unchanged; nil if there is none
	count     int         // of its records
	uncertain bool        // an attempt may have written it
	retrying  error       // why it must be repeated after a pause
}

func (q *partitionQueue) build() (err error) {
	if q.built != nil {
		return nil
	}
	options := batch.Plain(0, -1)
	options.Producer = model.Producer{ID: q.producerID, Epoch: q.sequence.epoch}
	options.Sequence = q.sequence.next
	q.builder.Reset(options)
	for i, r := range q.records {
		if i > 0 && (i == q.maxCount || q.builder.Size()+len(r.key)+len(r.value) > batchBytes) {
			break
		}
		q.builder.Add(r.timestamp, r.key, r.value, r.headers...)
	}
	q.count = q.builder.Len()
	q.built, err = q.builder.Build()
	return err
}

// drop discards the current batch, and removes the records that have a result.
func (q *partitionQueue) drop(finished int) {
	q.records = q.records[finished:]
	q.built = nil
	q.uncertain = false
	q.retrying = nil
}

func (q *partitionQueue) handleResult(result *kmsg.ProduceResponseTopicPartition) {
	// DUPLICATE_SEQUENCE_NUMBER means that an earlier attempt has succeeded, and comes without an offset.
	if result.ErrorCode != 0 && result.ErrorCode != kerr.DuplicateSequenceNumber.Code {
		q.handleError(brokerError(result))
		return
	}
	for i, r := range q.records[:q.count] {
		r.written = true
		r.offset = result.BaseOffset
		if result.BaseOffset >= 0 {
			r.offset += int64(i)
		}
		if result.LogAppendTime > 0 {
			r.timestamp = result.LogAppendTime
		}
	}
	q.sequence.advance(q.count)
	q.maxCount += q.count/8 + 1 // recovers from a split that a single record has caused
	q.drop(q.count)
}

func (q *partitionQueue) handleError(err error) {
	q.uncertain = q.uncertain || mayHaveWritten(err)
	tooLarge := codeOf(err) == http.StatusRequestEntityTooLarge
	isolate := tooLarge || q.independent && errclass.Is(err, kerr.InvalidRecord, kerr.InvalidTimestamp)
	switch {
	case canPass(err):
		if q.retrying == nil || !errors.Is(err, context.DeadlineExceeded) { // an earlier error explains the timeout
			q.retrying = err
		}
	case q.uncertain:
		q.fail(err)
	case isolate && q.count > 1:
		// The broker's limit is found by trial, since reading max.message.bytes needs a permission that producers lack.
		q.maxCount = q.count / 2
		q.drop(0)
	case isolate:
		if tooLarge {
			err = fmt.Errorf("the record takes %d bytes; shorten it, or raise the topic's max.message.bytes: %w",
				len(q.built), err)
		}
		q.records[0].err = errorOf(err)
		q.drop(1)
	case lostSequence(err) && !q.restarted:
		// The log no longer has the producer's last batch, as after a truncation. A new epoch starts at 0 (KIP-360).
		// The producer is retired after this write, so it never gets near the last epoch.
		*q.sequence = sequence{epoch: producerepoch.Next(q.sequence.epoch)}
		q.restarted = true
		q.drop(0)
	default:
		q.fail(err)
	}
}

// fail gives up all remaining records, so that none overtakes a failed record.
func (q *partitionQueue) fail(err error) {
	if q.retrying != nil && errors.Is(err, context.DeadlineExceeded) {
		err = errorf(codeUnavailable, "timed out writing to partition %d: %v", q.partition, q.retrying)
	}
	notWritten := errorOf(err)
	unknown := errorOf(errorf(codeUnavailable,
		"outcome unknown: the record may have been written, so sending it again can duplicate it: %v", err))
	for i, r := range q.records {
		r.err = notWritten
		if q.uncertain && i < q.count {
			r.err = unknown
		}
	}
	q.records = nil
}

func lostSequence(err error) bool {
	return errclass.Is(err, kerr.OutOfOrderSequenceNumber, kerr.UnknownProducerID, kerr.InvalidProducerEpoch)
}

// mayHaveWritten is false for the errors that precede the append. NOT_LEADER_OR_FOLLOWER is not among them: a leader
// also returns it for an appended batch if it loses its role while it waits for the followers.
func mayHaveWritten(err error) bool {
	rejected := errorOf(err).status() < http.StatusInternalServerError
	return !rejected && !lostSequence(err) && !errclass.Is(err, kerr.NotEnoughReplicas, syscall.ECONNREFUSED)
}

// brokerError returns the error of a result, with the broker's explanation in place of the code's general description.
func brokerError(result *kmsg.ProduceResponseTopicPartition) error {
	code := kerr.TypedErrorForCode(result.ErrorCode)
	cause := result.ErrorMessage
	if len(result.ErrorRecords) > 0 && result.ErrorRecords[0].ErrorMessage != nil {
		cause = result.ErrorRecords[0].ErrorMessage
	}
	if cause == nil || *cause == "" {
		return code
	}
	return &explainedError{code, *cause}
}

type explainedError struct {
	code  *kerr.Error
	cause string
}

func (e *explainedError) Error() string { return e.code.Message + ": " + e.cause }
func (e *explainedError) Unwrap() error { return e.code }
