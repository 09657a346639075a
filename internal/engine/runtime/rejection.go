package runtime

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/kafka/batch"
)

// A device's clock is a year ahead, and the output topic rejects the timestamp of its result. The broker then rejects
// the whole batch, with hundreds of good records. A rejected batch leaves the transaction open and the sequence number
// unused, so the producer sends the good records again in smaller batches. Before the commit, the task that wrote the
// bad record learns of it, and applies its error policy.

// An outBatch is a batch with the origins of its records.
type outBatch struct {
	*batch.Builder
	origins []indexedOrigin // by ascending index; changelog and watermark records have none
}

type indexedOrigin struct {
	index int
	task.Origin
}

// noteOrigin sets the origin of the record that was added last.
func (b *outBatch) noteOrigin(origin task.Origin) {
	b.origins = append(b.origins, indexedOrigin{b.Len() - 1, origin})
}

func (b *outBatch) origin(index int) (task.Origin, bool) {
	i, found := slices.BinarySearchFunc(b.origins, index, func(o indexedOrigin, i int) int { return o.index - i })
	if !found {
		return task.Origin{}, false
	}
	return b.origins[i].Origin, true
}

// A rejection is a record that a topic has not taken.
type rejection struct {
	origin task.Origin
	topic  string
	cause  error
}

// A batchError is a rejection of records that have no origin.
type batchError struct {
	partitionID
	cause error
}

func (e batchError) Error() string { return e.cause.Error() }
func (e batchError) Unwrap() error { return e.cause }

// blamesRecords reports whether the error of a Produce request is a fault of records. All other errors, such as an
// outage, a missing right or fencing, must never make a task skip a record.
func blamesRecords(err error) bool {
	return errclass.Is(err, kerr.MessageTooLarge, kerr.RecordListTooLarge, kerr.InvalidTimestamp, kerr.InvalidRecord)
}

// sortOut handles the rejection of a partition's current batch. It takes out the records that the response names, and
// replaces the batch with two that have the other records. The halving finds a bad record that the broker does not
// name, as in a batch that is too large.
func (p *producer) sortOut(s *partitionBatches, r *kmsg.ProduceResponseTopicPartition, cause error) error {
	rejected := s.builders[s.sent]
	causes := recordCauses(s.built, r, cause)
	if len(rejected.origins) == 0 {
		return batchError{s.to.partitionID, describeRejection(s.built, r, cause)}
	}
	var parts []*outBatch
	half := (rejected.Len() - len(causes) + 1) / 2
	index := -1
	for record, err := range p.codecs.Records(s.built, 0) {
		if err != nil {
			return err
		}
		index++
		origin, known := rejected.origin(index)
		if cause := causes[index]; cause != nil {
			if !known {
				return batchError{s.to.partitionID, cause}
			}
			s.rejections = append(s.rejections, rejection{origin, s.to.topic, cause})
			continue
		}
		if len(parts) == 0 || parts[len(parts)-1].Len() == half {
			parts = append(parts, &outBatch{Builder: p.codecs.NewBuilder(p.batchOptions())})
		}
		part := parts[len(parts)-1]
		part.Add(record.Timestamp, record.Key, record.Value, record.Headers...)
		if known {
			part.noteOrigin(origin)
		}
	}
	s.builders = slices.Replace(s.builders, s.sent, s.sent+1, parts...)
	s.built = nil
	return nil
}

// recordCauses returns the errors of the records that are known to be at fault, by their indexes in the batch.
func recordCauses(b batch.Batch, r *kmsg.ProduceResponseTopicPartition, cause error) map[int]error {
	if b.Count() == 1 {
		return map[int]error{0: describeRejection(b, r, cause)}
	}
	causes := map[int]error{}
	for _, e := range r.ErrorRecords {
		if e.RelativeOffset >= 0 && e.RelativeOffset < b.Count() {
			causes[int(e.RelativeOffset)] = withMessage(cause, e.ErrorMessage)
		}
	}
	return causes
}

func describeRejection(b batch.Batch, r *kmsg.ProduceResponseTopicPartition, cause error) error {
	switch {
	case errors.Is(cause, kerr.MessageTooLarge):
		return fmt.Errorf("%w (%d bytes); raise the topic's max.message.bytes", cause, len(b))
	case len(r.ErrorRecords) > 0:
		return withMessage(cause, r.ErrorRecords[0].ErrorMessage)
	}
	return withMessage(cause, r.ErrorMessage)
}

func withMessage(err error, message *string) error {
	if message == nil {
		return err
	}
	return fmt.Errorf("%w (%s)", err, *message)
}

// flushAll sends all records, and passes the rejected records to their tasks. It repeats that, because a task may write
// a dead letter, which can be rejected too. It reports whether there were rejections.
func (w *worker) flushAll() (rejected bool, _ error) {
	for {
		if err := w.producer.flush(); err != nil || len(w.producer.rejections) == 0 {
			return rejected, err
		}
		rejected = true
		rejections := w.producer.rejections
		w.producer.rejections = nil
		// A policy that stops the application should name the first bad record of an input.
		slices.SortStableFunc(rejections, func(a, b rejection) int {
			return cmp.Compare(a.origin.Offset, b.origin.Offset)
		})
		for _, r := range rejections {
			if err := r.origin.Reject(r.topic, r.cause); err != nil {
				return rejected, err
			}
		}
	}
}

// errSearch aborts a transaction so that a task can search for the record whose effect cannot be stored.
var errSearch = errors.New("searching for the record whose effect on the state cannot be stored")

// narrow returns an abortError if a task can find the record that has caused err, and otherwise err.
func (s *slot) narrow(err error) error {
	if err != nil && s.task.Narrow(err) {
		return abortError{fmt.Errorf("%w: %w", errSearch, err)}
	}
	return err
}

// narrowChangelog is narrow for an error of the producer, which may be the rejection of a task's changelog record.
func (w *worker) narrowChangelog(err error) error {
	rejected, ok := errors.AsType[batchError](err)
	if !ok {
		return err
	}
	for _, s := range w.slots {
		if s.task != nil && s.id.Partition == rejected.partition &&
			slices.Contains(w.plan.Subs[s.sub].Changelogs, w.plan.Index(rejected.topic)) {
			return s.narrow(topology.Fault{Err: err})
		}
	}
	return err
}
