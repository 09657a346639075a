package queue

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/delivery"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// When a member of a share group rejects a record, or the record reaches the delivery limit, it is not delivered again.
// So that it does not vanish unnoticed, the partition's leader writes a dead letter to the group's dead-letter topic
// (KIP-1191): a record whose headers identify the original, optionally with its key and value.
//
// That takes three steps: the records become Archiving in the share coordinator, their dead letters are written, and
// the records become Archived. A new leader resumes at the second step, so a dead letter can be written twice but is
// not lost.
//
// Kafka archives the records without dead letters if the topic cannot be used. Here the records wait for the topic.
// They hold back the group's start offset, so deliveries from the partition stop once share.partition.max.record.locks
// records are in flight.

// errNoTopic means that the dead-letter topic was removed from the group's config. The waiting records are then
// archived without dead letters.
var errNoTopic = errors.New("the group no longer has a dead-letter topic")

// errDownloading makes the writer of dead letters try again after a pause.
var errDownloading = errors.New("the original records are being read from the object store")

// letterBytes limits the size of a batch of dead letters, and of one read of the original records. A single dead letter
// may be larger.
const letterBytes = 1 << 20

// failuresPerRecheck is the number of failed attempts, about five seconds' worth, after which the state is
// compared with the coordinator's. Nothing else tells a waiting leader that the group was deleted or reset.
const failuresPerRecheck = 10

// writeDeadLetters runs until no record waits for the dead-letter topic. Each share-partition has at most one such
// goroutine, which progressLocked starts.
func (p *partition) writeDeadLetters() {
	for failures := 0; ; {
		p.mu.Lock()
		letters := p.state.DeadLetters()
		if len(letters) == 0 || !p.alive() {
			p.writingLetters = false
			p.letterErr.Store(nil)
			p.mu.Unlock()
			return
		}
		p.mu.Unlock()
		done, err := p.sendDeadLetters(letters)
		switch {
		case err == nil:
			p.s.counts.letters.Add(total(done))
		case errors.Is(err, errNoTopic):
			p.s.counts.droppedLetters.Add(total(done))
			p.s.cfg.Log.Error("share group archived records without dead letters",
				"group", p.key.Group, "partition", p.local.Name().String(), "first_offset", done[0].First,
				"last_offset", done[len(done)-1].Last, "records", total(done), "error", err)
		default:
			// Retry without a limit, but report the error once it has lasted longer than a failover would.
			if failures >= quietFailures {
				p.letterErr.Store(&err)
				p.s.letterLog.Do(func() {
					p.s.cfg.Log.Warn("cannot write to the dead-letter topic; retrying",
						"group", p.key.Group, "partition", p.local.Name().String(), "error", err)
				})
			}
			if retry.Sleep(p.s.ctx, backoff(failures)) != nil {
				return
			}
			failures++
			if failures%failuresPerRecheck == 0 {
				p.recheck()
			}
			continue
		}

		// The records of this batch can become Archived. commitLocked releases mu.
		failures = 0
		p.letterErr.Store(nil)
		p.mu.Lock()
		p.state.Archive(done)
		p.commitLocked()
	}
}

// Conditions reports the share-partitions whose dead letters keep failing, as a single problem for the node's health
// report. It does no I/O.
func (s *Service) Conditions() []finding.Finding {
	var causes []string
	for _, p := range s.loaded() {
		if err := p.letterErr.Load(); err != nil {
			causes = append(causes, fmt.Sprintf("%s of share group %s: %v", p.local.Name(), p.key.Group, *err))
		}
	}
	if len(causes) == 0 {
		return nil
	}
	return []finding.Finding{condition.New(condition.DeadLettersFailing, fmt.Sprintf(
		"dead letters cannot be written, which stops the deliveries of %s; first: %s",
		human.Count(len(causes), "partition", "partitions"), slices.Min(causes)))}
}

func total(letters []delivery.DeadLetter) (n int64) {
	for _, l := range letters {
		n += l.Len()
	}
	return n
}

// sendDeadLetters writes one batch of dead letters, and returns the prefix of letters that the batch covered. If it
// fails before it has a batch, it returns all of letters with the error.
func (p *partition) sendDeadLetters(letters []delivery.DeadLetter) ([]delivery.DeadLetter, error) {
	ctx, cancel := context.WithTimeout(p.s.ctx, p.s.stateTimeout())
	defer cancel()
	settings := p.s.settings(p.s.cfg.Broker.Image(), p.key.Group)
	topic, limit, err := p.s.deadLetterTopic(ctx, settings.DeadLetterTopic)
	if err != nil {
		return letters, err
	}
	// After a jump of the wall clock, this node has two candidates for the time, and cannot tell which is right. If the
	// topic's leader rejects the first timestamp, try the second.
	now := p.s.cfg.Broker.Clock().Read()
	// Whoever has turned copies on was allowed to read only these topics.
	sources := settings.DeadLetterSources
	copies := settings.DeadLetterCopy && (len(sources) == 0 || slices.Contains(sources, p.local.Topic.Name))
	var done []delivery.DeadLetter
	for _, at := range []time.Time{now.Latest, now.Earliest} {
		var b batch.Batch
		b, done, err = p.buildDeadLetters(letters, copies, limit, at)
		if err != nil {
			return letters, err
		}
		err = p.s.produce(ctx, topic, p.key.Partition%int32(topic.NumPartitions()), b)
		if !isWrongTime(err) {
			break
		}
	}
	if err != nil {
		return done, fmt.Errorf("writing to %s: %w", topic.Name, err)
	}
	return done, nil
}

func isWrongTime(err error) bool {
	return errors.Is(err, kerr.InvalidTimestamp) || errors.Is(err, batch.ErrTimestamp)
}

// deadLetterTopic returns a usable dead-letter topic and its max.message.bytes. It creates the topic
// if the broker's config allows that.
func (s *Service) deadLetterTopic(ctx context.Context, name string) (_ *image.Topic, limit int, _ error) {
	b := s.cfg.Broker
	prefix := b.Settings().String(config.ErrorsDeadletterqueueTopicNamePrefix)
	if name == "" {
		return nil, 0, errNoTopic
	}
	if !strings.HasPrefix(name, prefix) {
		return nil, 0, fmt.Errorf("the name %s does not start with %q (%s)",
			name, prefix, config.ErrorsDeadletterqueueTopicNamePrefix)
	}
	if _, ok := b.Image().Topic(name); !ok {
		if !b.Settings().Bool(config.ErrorsDeadletterqueueAutoCreateTopicsEnable) {
			return nil, 0, fmt.Errorf("%s does not exist; create it, or set %s=true",
				name, config.ErrorsDeadletterqueueAutoCreateTopicsEnable)
		}
		err := s.cfg.CreateTopic(ctx, kmsg.CreateTopicsRequestTopic{
			Topic:             name,
			NumPartitions:     -1,
			ReplicationFactor: -1,
			Configs: []kmsg.CreateTopicsRequestTopicConfig{
				{Name: "errors.deadletterqueue.group.enable", Value: new("true")},
				{Name: "message.timestamp.type", Value: new("CreateTime")},
			},
		})
		if err != nil {
			return nil, 0, fmt.Errorf("creating %s: %w", name, err)
		}
	}
	img := b.Image()
	t, ok := img.Topic(name)
	if !ok || t.NumPartitions() == 0 {
		return nil, 0, kerr.UnknownTopicOrPartition
	}
	// The broker writes with its own rights, so the topic must have opted in. Otherwise a group's config could direct
	// records into any topic.
	settings := b.Settings().Topic(img.Config(image.ConfigResource{Type: image.TopicConfig, Name: name}))
	if !settings.DeadLetter {
		return nil, 0, fmt.Errorf("%s lacks errors.deadletterqueue.group.enable=true", name)
	}
	return t, int(settings.MaxMessageBytes), nil
}

// buildDeadLetters returns a batch for a prefix of letters, and that prefix. If copies is set, the dead letters include
// the original keys and values. limit is the topic's max.message.bytes.
func (p *partition) buildDeadLetters(
	letters []delivery.DeadLetter, copies bool, limit int, now time.Time,
) (_ batch.Batch, done []delivery.DeadLetter, err error) {
	var originals map[model.Offset]batch.Record
	end := letters[len(letters)-1].Last + 1
	if copies {
		if originals, end, err = p.originals(letters, limit); err != nil {
			return nil, nil, err
		}
	}
	// Upper bounds on the bytes that the lengths and deltas of a record and of a header take.
	const (
		recordOverhead = 32
		headerOverhead = 8
	)
	b := p.s.cfg.Codecs.NewBuilder(batch.Plain(0, model.NoEpoch))
	for _, l := range letters {
		at := l.First
		for ; at <= l.Last && at < end; at++ {
			headers := p.headers(l, at)
			r := originals[at]
			size := recordOverhead
			for _, h := range headers {
				size += len(h.Key) + len(h.Value) + headerOverhead
			}
			// The topic would reject this record for ever, so its dead letter goes without key and value. So does the
			// dead letter of a record whose original is missing.
			if batch.HeaderSize+size+len(r.Key)+len(r.Value) > limit {
				r = batch.Record{}
			}
			// The batch is full. Lowering end also skips the remaining ranges.
			if b.Len() > 0 && batch.HeaderSize+b.Size()+size+len(r.Key)+len(r.Value) > min(limit, letterBytes) {
				end = at
				break
			}
			b.Add(now.UnixMilli(), r.Key, r.Value, headers...)
		}
		if at > l.First {
			l.Last = at - 1
			done = append(done, l)
		}
	}
	built, err := b.Build()
	return built, done, err
}

// headers returns Kafka's headers for the dead letter of one record.
func (p *partition) headers(l delivery.DeadLetter, at model.Offset) []batch.Header {
	cause := "Offset delivery count exceeded the threshold."
	if l.Rejected {
		cause = "Offset rejected by client."
	}
	return []batch.Header{
		{Key: "__dlq.errors.topic", Value: []byte(p.local.Topic.Name)},
		{Key: "__dlq.errors.partition", Value: strconv.AppendInt(nil, int64(p.key.Partition), 10)},
		{Key: "__dlq.errors.offset", Value: strconv.AppendInt(nil, int64(at), 10)},
		{Key: "__dlq.errors.group", Value: []byte(p.key.Group)},
		{Key: "__dlq.errors.delivery.count", Value: strconv.AppendInt(nil, int64(l.Count), 10)},
		{Key: "__dlq.errors.message", Value: []byte(cause)},
	}
}

// originals reads the keys and values of the records in a prefix of letters, omitting records larger than limit. The
// result covers the offsets below end. That includes at least the first offset of letters, so the caller always makes
// progress.
func (p *partition) originals(letters []delivery.DeadLetter, limit int) (
	found map[model.Offset]batch.Record, end model.Offset, _ error,
) {
	from := letters[0].First
	through := letters[len(letters)-1].Last
	if err := p.leads(); err != nil {
		return nil, 0, err
	}
	// Retention has deleted the first records.
	if start := p.local.StartOffset(); from < start {
		return nil, start, nil
	}
	high := p.local.High()
	// The records were delivered, so they were committed. A new leader's high watermark may just not show that yet.
	if from >= high && !p.local.Settled() {
		return nil, 0, errUnsettled
	}
	got, batches := p.local.ReadBatches(storage.BatchRead{
		From:     min(from, high),
		Through:  through,
		Limit:    high,
		MaxBytes: letterBytes,
		MinOne:   true,
	})
	if got.Pending != nil {
		return nil, 0, cmp.Or(got.Pending.Err, errDownloading)
	}
	if got.Err != nil || len(batches) == 0 {
		return nil, through + 1, got.Err
	}
	defer got.Chunk.Close()
	data := make([]byte, got.Chunk.Len())
	if _, err := got.Chunk.ReadAt(data, 0); err != nil {
		return nil, 0, err
	}

	// Pick the wanted records from the batches.
	found = map[model.Offset]batch.Record{}
	kept := 0
	for b, err := range batch.All(data) {
		if err != nil {
			return nil, 0, err
		}
		if b.Check() != nil {
			continue // the record may have been rejected because of this very corruption
		}
		for r, err := range p.s.cfg.Codecs.Records(b, 0) {
			for len(letters) > 0 && letters[0].Last < r.Offset {
				letters = letters[1:]
			}
			if err != nil || len(letters) == 0 {
				break
			}
			if r.Offset < letters[0].First || len(r.Key)+len(r.Value) > limit {
				continue
			}
			found[r.Offset] = batch.Record{Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value)}
			// The read was limited in compressed bytes, so the decompressed records need their own limit.
			if kept += len(r.Key) + len(r.Value); kept >= letterBytes {
				return found, r.Offset + 1, nil
			}
		}
	}
	return found, batches[len(batches)-1].Last + 1, nil
}

// produce appends a batch to a partition on any broker, with acks=all.
func (s *Service) produce(ctx context.Context, t *image.Topic, index int32, records batch.Batch) error {
	b := s.cfg.Broker
	got := make(chan error, 1)
	switch part, _ := t.Partition(index); part.Leader {
	case model.NoNode:
		return kerr.LeaderNotAvailable
	case b.NodeID():
		local := b.TopicByID(t.ID)
		if local == nil || local.Partition(index) == nil {
			return broker.ErrNotLeader
		}
		// The append gets its own goroutine, because it may block in the kernel if the dead-letter topic's disk hangs.
		// The caller must still time out, so that it can retry with the next leader.
		go func() { got <- s.writeLocally(ctx, local.Partition(index), records) }()
	default:
		req := &kmsg.ProduceRequest{
			Version:       12,
			Acks:          broker.AcksAll,
			TimeoutMillis: int32(s.writeTimeout().Milliseconds()),
			Topics: []kmsg.ProduceRequestTopic{{
				Topic: t.Name, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: index, Records: records}},
			}},
		}
		b.Send(part.Leader, req, func(resp kmsg.Response, err error) {
			if r, ok := resp.(*kmsg.ProduceResponse); ok && len(r.Topics) == 1 && len(r.Topics[0].Partitions) == 1 {
				got <- kerr.ErrorForCode(r.Topics[0].Partitions[0].ErrorCode)
			} else {
				got <- fmt.Errorf("no response from broker %d: %s", part.Leader, fmt.Sprint(err))
			}
		})
	}
	select {
	case err := <-got:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// writeLocally appends a batch to a partition that this broker leads, with acks=all.
func (s *Service) writeLocally(ctx context.Context, to *broker.Partition, records batch.Batch) error {
	got := make(chan error, 1)
	w := broker.NewWrite(func(w *broker.Write) { got <- w.Err })
	w.Acks = broker.AcksAll
	to.Write(w, records, s.cfg.Broker.Clock().Latest().UnixMilli())
	select {
	case err := <-got:
		return err
	case <-ctx.Done():
		w.Abandon(broker.ErrTimeout)
		return ctx.Err()
	}
}
