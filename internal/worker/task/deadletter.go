package task

import (
	"context"
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/worker/store"
)

// With errors.tolerance=all, a sink skips a record that it cannot convert or write, such as malformed JSON. If the
// config names a dead-letter topic, this file copies the record's original bytes there, so that the record can be
// inspected and replayed. The copies are produced asynchronously, and the task waits for them before it advances its
// offsets.

// Reject implements connect.SinkTask.
func (s *sink) Reject(ctx context.Context, r *connect.SinkRecord, cause error) error {
	s.rejects.Lock()
	// The connector has only the converted record. Most batches have no rejection, so the index that leads back to the
	// fetched bytes is built on demand.
	if s.index == nil {
		s.index = make(map[connect.Origin]*kgo.Record, len(s.batch))
		for _, in := range s.batch {
			s.index[origin(in)] = in
		}
	}
	in := s.index[r.Origin]
	s.rejects.Unlock()
	failure := &RecordError{Position: r.Origin.String(), Stage: "TASK_PUT", Class: s.Spec.Connector.Class, Err: cause}
	failure.key = r.Key
	failure.value = r.Value
	if in == nil {
		// The record is not from the current Put, so its bytes are no longer available for a dead letter.
		return failure
	}
	return s.skip(ctx, in, failure)
}

// skip applies errors.tolerance to a bad record. It returns nil if the task may continue, and then sends a tolerated
// record to the dead-letter topic, if there is one.
func (s *sink) skip(ctx context.Context, in *kgo.Record, failure *RecordError) error {
	failure.Position = origin(in).String()
	failure.fetched = in
	if s.holds.bypassesTolerance(ctx, origin(in), failure) {
		return nil
	}
	if err := s.pipeline.tolerate(ctx, failure, in.Key, in.Value); err != nil || s.deadProducer == nil {
		return err
	}

	// A dead letter has the original bytes. The capacity of its headers is limited, so that appending
	// copies them.
	letter := &kgo.Record{
		Partition: anyPartition,
		Key:       in.Key,
		Value:     in.Value,
		Headers:   in.Headers[:len(in.Headers):len(in.Headers)],
	}
	if in.Timestamp.UnixMilli() >= 0 {
		letter.Timestamp = in.Timestamp
	}

	// The headers are those of KIP-298. There is no Java exception, so its class is a constant.
	if s.Spec.Common.Bool("errors.deadletterqueue.context.headers.enable") {
		for _, h := range [][2]string{
			{"topic", in.Topic},
			{"partition", strconv.Itoa(int(in.Partition))},
			{"offset", strconv.FormatInt(in.Offset, 10)},
			{"connector.name", s.Env.Connector},
			{"task.id", strconv.Itoa(s.Env.Task)},
			{"stage", failure.Stage},
			{"class.name", failure.Class},
			{"exception.class.name", "org.apache.kafka.connect.errors.DataException"},
			{"exception.message", fmt.Sprintf("%.4000s", s.Redact(failure.Err.Error()))},
			{"exception.stacktrace", fmt.Sprintf("%.4000s", s.Redact(failure.withCause(failure.Err.Error())))},
		} {
			letter.Headers = append(letter.Headers, kgo.RecordHeader{
				Key:   "__connect.errors." + h[0],
				Value: []byte(h[1]),
			})
		}
	}

	// Reject may run on several goroutines, and the size check is valid only together with the Produce call.
	s.deadMu.Lock()
	defer s.deadMu.Unlock()
	if err := s.deadLimits.flushIfFull(ctx, s.deadProducer, s.Meter, letter); err != nil {
		return err
	}
	s.deadSent.Add(1)
	s.deadProducer.Produce(s.graceCtx, letter, func(r *kgo.Record, err error) {
		defer s.deadSent.Done()
		if err == nil {
			s.Meter.deadLetters.Add(1)
		} else if s.deadErr == nil {
			s.deadErr = fmt.Errorf("cannot write to the dead-letter topic %s: %w; the cause of the dead letter: %w",
				r.Topic, store.Use{Operation: "Write", Topic: r.Topic}.Explain(explainSize(err, r)), failure)
		}
	})
	return nil
}

// awaitDeadLetters returns once all dead letters are in Kafka, so that no offset is committed
// beyond a record that is stored nowhere.
func (s *sink) awaitDeadLetters() error {
	defer s.Meter.await("Kafka, to acknowledge dead letters")()
	s.deadSent.Wait()
	return s.deadErr
}

// openDeadLetters creates the dead-letter topic and its producer, if the config uses them.
func (s *sink) openDeadLetters(ctx context.Context) error {
	common := s.Spec.Common
	name := common.String("errors.deadletterqueue.topic.name")
	if name == "" || !s.pipeline.tolerant {
		return nil
	}
	admin, err := s.Admin.Open()
	if err != nil {
		return err
	}
	defer admin.Close()
	t := store.Topic{
		Name:              name,
		Partitions:        1,
		ReplicationFactor: int16(common.Int("errors.deadletterqueue.topic.replication.factor")),
	}
	if err := t.Create(ctx, kadm.NewClient(admin)); err != nil {
		return err
	}
	s.deadLimits = topicLimits(ctx, kadm.NewClient(admin), s.Producer.Config, t)
	s.deadProducer, err = s.Producer.Open(append(
		producerOptions(s.Producer.Config, false),
		kgo.ProducerBatchMaxBytes(int32(s.deadLimits.record)),
		kgo.DefaultProduceTopic(name),
		kgo.WithContext(s.graceCtx),
	)...)
	return err
}
