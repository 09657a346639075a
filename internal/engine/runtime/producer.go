package runtime

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/panics"
)

const (
	// acksAll makes the leader wait for all in-sync replicas, which idempotence and transactions require.
	acksAll              = -1
	produceTimeoutMillis = 10_000

	maxBatchBytes   = 512 << 10
	maxRequestBytes = 8 << 20
	// minSendBytes keeps a small memory budget from making tiny requests.
	minSendBytes = 64 << 10
)

// A producer writes the output and changelog records of all tasks of a worker. It encodes them straight into record
// batches, with no allocation for each record. When the batches exceed their share of the memory, or at a commit, it
// sends them in the background, while the worker fills the next set. If that set fills up too, the worker waits, so a
// slow broker slows the tasks down instead of exhausting the memory.
//
// Each partition has at most one batch in flight, so batches cannot be reordered. After a lost response the same batch
// is sent again, and the broker recognizes a duplicate by its sequence number.
type producer struct {
	conn   *conn
	plan   *plan
	txn    *transaction // nil with at-least-once
	codecs *batch.Codecs
	codec  batch.Codec
	budget func() int64
	// expired is called for a record that is already older than its topic's retention.
	expired func(topic string)

	id         model.Producer
	partitions [][]*outPartition // by topic
	named      namedTopics
	rejections []rejection     // the worker passes them to their tasks before it commits
	touched    []*outPartition // the partitions with records that have not been sent
	buffered   int64
	headers    []batch.Header
	inFlight   []*partitionBatches
	result     chan error // receives the outcome of sending inFlight
	failed     error      // the first failure; all records are then dropped until init
}

// An outPartition is the producer's state for one partition.
type outPartition struct {
	partitionID
	named    bool // the topic is not in the plan; see namedTopics
	limit    int  // the maximum size of a batch
	filling  []*outBatch
	spare    []*outBatch
	expiry   int64 // a record with an earlier time is past the retention; 0 if unknown or already reported
	sequence int32 // of the next batch; only the goroutine that sends uses it
	// end is the position after the last acknowledged record; its offset is 0 if it is unknown. It becomes the
	// checkpoint of a changelog's store. A Produce response has no leader epoch, so the epoch comes from the cached
	// metadata. If that epoch is stale, the local store is restored needlessly at the next start.
	end fetch.Position
	// written means that records have been acknowledged since advanceEnds last cleared it, and first is the offset of
	// the first of them. They reveal a truncation of a changelog.
	written bool
	first   int64
}

// partitionBatches are the batches that are being sent to one partition.
type partitionBatches struct {
	to       *outPartition
	builders []*outBatch
	sent     int          // the number of acknowledged batches
	built    batch.Batch  // the encoded form of builders[sent], kept for retries
	leader   fetch.Leader // the leader to which built is sent
	first    int64        // the offset of the first acknowledged record, if end is known
	end      fetch.Position

	rejections []rejection
}

// codecOf returns the compression that the client's options select.
func codecOf(cl *kgo.Client) batch.Codec {
	compressor, _ := cl.OptValue(kgo.WithCompressor).(kgo.Compressor)
	if compressor == nil {
		return batch.None
	}
	// A Compressor reveals its codec only by compressing something.
	_, codec := compressor.Compress(new(bytes.Buffer), []byte{0})
	return max(batch.Codec(codec), batch.None)
}

// init drops all buffered records and gets a new producer epoch, which ends any transaction of the previous epoch.
func (p *producer) init() (err error) {
	p.awaitInFlight()
	p.partitions = make([][]*outPartition, len(p.plan.Topics))
	p.touched = nil
	p.rejections = nil
	p.buffered = 0
	p.failed = nil
	if p.txn != nil {
		p.id, err = p.txn.init()
		return err
	}
	return p.conn.retry(p.conn.ctx, func() error {
		resp, err := send[*kmsg.InitProducerIDResponse](p.conn.ctx, p.conn.cl, kmsg.NewPtrInitProducerIDRequest())
		if err != nil {
			return err
		}
		p.id = model.Producer{ID: resp.ProducerID, Epoch: resp.ProducerEpoch}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
}

func (p *producer) partition(topic int, partition int32) *outPartition {
	// The lists grow for the topics that records name, whose partition counts are not in the plan.
	for len(p.partitions) <= topic {
		p.partitions = append(p.partitions, nil)
	}
	for len(p.partitions[topic]) <= int(partition) {
		p.partitions[topic] = append(p.partitions[topic], nil)
	}
	if out := p.partitions[topic][partition]; out != nil {
		return out
	}
	out := &outPartition{partitionID: partitionID{partition: partition}, limit: maxBatchBytes}
	if topic < len(p.plan.Topics) {
		out.topic = p.plan.Topics[topic].Name
		out.limit = min(p.plan.info[topic].maxBatch, maxBatchBytes)
		if retention := p.plan.info[topic].retention; retention > 0 {
			out.expiry = max(time.Now().UnixMilli()-retention, 0)
		}
	} else {
		out.topic = p.named.names[topic-len(p.plan.Topics)]
		out.named = true
	}
	p.partitions[topic][partition] = out
	return out
}

// Write implements task.Sink. It never returns an error, because the task might blame its current record and skip it.
// The worker checks p.failed instead.
func (p *producer) Write(topic int, partition int32, r *topology.Record) error {
	return p.WriteFor(topic, partition, r, task.Origin{})
}

// WriteFor implements task.Sink, and like Write never returns an error.
func (p *producer) WriteFor(topic int, partition int32, r *topology.Record, origin task.Origin) error {
	if p.failed != nil {
		return nil
	}
	const overhead = 32 // at most, for the varints of a record
	size := len(r.Key) + len(r.Value) + overhead
	p.headers = p.headers[:0]
	for _, h := range r.Headers {
		p.headers = append(p.headers, batch.Header(h))
		size = size + len(h.Key) + len(h.Value) + overhead
	}
	out := p.partition(topic, partition)
	if r.Time < out.expiry && r.Time >= 0 {
		out.expiry = 0
		p.expired(out.topic)
	}
	if n := len(out.filling); n == 0 || out.filling[n-1].Size()+size > out.limit {
		p.startBatch(out)
	}
	b := out.filling[len(out.filling)-1]
	b.Add(r.Time, r.Key, r.Value, p.headers...)
	// A repartition topic takes any key and any time, so it can reject only a large record. Small records there do
	// without their origins, which would cost a word count several percent of its throughput.
	const smallBytes = 1 << 10
	if origin.Task != nil && (topic >= len(p.plan.Topology.Repartitions) || size > smallBytes) {
		const originBytes = 48
		b.noteOrigin(origin)
		size += originBytes + int(origin.Bytes)
	}
	p.buffered += int64(size)
	if p.buffered > minSendBytes && p.buffered > p.budget() {
		p.sendAsync()
	}
	return nil
}

func (p *producer) startBatch(out *outPartition) {
	if len(out.filling) == 0 {
		p.touched = append(p.touched, out)
	}
	if n := len(out.spare); n > 0 {
		out.spare[n-1].Reset(p.batchOptions())
		out.filling = append(out.filling, out.spare[n-1])
		out.spare = out.spare[:n-1]
	} else {
		out.filling = append(out.filling, &outBatch{Builder: p.codecs.NewBuilder(p.batchOptions())})
	}
}

// batchOptions leaves the sequence number out, which depends on whether the broker takes all earlier records.
func (p *producer) batchOptions() batch.BuilderOptions {
	return batch.BuilderOptions{Codec: p.codec, Epoch: model.NoEpoch, Producer: p.id, Transactional: p.txn != nil}
}

// sendAsync waits until the batches in flight have been acknowledged, and then starts to send the buffered batches.
func (p *producer) sendAsync() {
	p.awaitInFlight()
	if p.failed != nil || len(p.touched) == 0 {
		return
	}
	for _, out := range p.touched {
		p.inFlight = append(p.inFlight, &partitionBatches{to: out, builders: out.filling})
		out.filling = nil
	}
	p.touched = p.touched[:0]
	p.buffered = 0
	result := make(chan error, 1)
	p.result = result
	pending := slices.Clone(p.inFlight) // deliver removes elements
	deliver := func() error { return needs("Write", p.deliver(pending)) }
	go func() { result <- panics.Call(deliver) }()
}

// awaitInFlight waits for the records that are being sent.
func (p *producer) awaitInFlight() {
	if p.inFlight == nil {
		return
	}
	p.failed = cmp.Or(p.failed, <-p.result)
	for _, s := range p.inFlight {
		if s.end.Offset > 0 {
			if !s.to.written {
				s.to.first = s.first
			}
			s.to.written = true
			s.to.end = s.end
		}
		p.rejections = append(p.rejections, s.rejections...)
		for _, b := range s.builders {
			clear(b.origins)
			b.origins = b.origins[:0]
		}
		// Keep the builders for reuse, but at most one builder that was not needed this time, so that memory shrinks
		// after a burst.
		s.to.spare = append(s.builders, s.to.spare[:min(len(s.to.spare), 1)]...)
	}
	p.inFlight = nil
}

// flush sends all records, and waits for their acknowledgements.
func (p *producer) flush() error {
	p.sendAsync()
	p.awaitInFlight()
	return p.failed
}

// releaseBuffers drops the builders that are kept for reuse.
func (p *producer) releaseBuffers() {
	for _, partitions := range p.partitions {
		for _, out := range partitions {
			if out != nil {
				out.spare = nil
			}
		}
	}
}

// deliver runs in the background. In each round it sends the next batch of every partition.
func (p *producer) deliver(pending []*partitionBatches) error {
	// A partition must be part of the transaction before it gets records.
	if p.txn != nil {
		if err := p.txn.addPartitions(pending); err != nil {
			return err
		}
	}
	for len(pending) > 0 {
		err := p.conn.retry(p.conn.ctx, func() error {
			err := p.round(pending)
			pending = slices.DeleteFunc(pending, func(s *partitionBatches) bool { return s.sent == len(s.builders) })
			return p.conn.unlessDeleted(pending, p.conn.refreshAfter(err))
		})
		if err != nil {
			return classify(err)
		}
	}
	return nil
}

// round sends the next batch of each partition, with one request to each leader, in parallel. Of several errors, it
// prefers an error that is not retriable.
func (p *producer) round(pending []*partitionBatches) (err error) {
	byLeader := map[int32][]*partitionBatches{}
	sizes := map[int32]int{}
	for _, s := range pending {
		if s.built == nil {
			s.builders[s.sent].SetSequence(s.to.sequence)
			if s.built, err = s.builders[s.sent].Build(); err != nil {
				return s.to.wrap(err)
			}
		}
		s.leader = p.conn.leader(s.to.partitionID)
		// If the leader's request is full, the batch waits for the next round.
		if id := s.leader.ID; sizes[id] < maxRequestBytes {
			byLeader[id] = append(byLeader[id], s)
			sizes[id] += len(s.built)
		}
	}
	var (
		wg panics.Group
		mu sync.Mutex
	)
	for leader, batches := range byLeader {
		wg.Go(func() {
			failed := p.produce(leader, batches)
			mu.Lock()
			defer mu.Unlock()
			err = worse(err, failed)
		})
	}
	wg.Wait()
	return err
}

// worse returns the more serious of two errors, either of which may be nil. An error that is not retriable is more
// serious.
func worse(a, b error) error {
	if a == nil || b != nil && retriable(a) {
		return b
	}
	return a
}

// produce sends one Produce request, and applies the response to the batches.
func (p *producer) produce(leader int32, batches []*partitionBatches) error {
	if leader == fetch.NoLeader {
		return batches[0].to.wrap(kerr.LeaderNotAvailable)
	}
	req := kmsg.NewPtrProduceRequest()
	req.Acks = acksAll
	req.TimeoutMillis = produceTimeoutMillis
	if p.txn != nil {
		req.TransactionID = &p.txn.key
	}
	waiting := map[partitionID]*partitionBatches{}
	for _, s := range batches {
		i := slices.IndexFunc(req.Topics, func(t kmsg.ProduceRequestTopic) bool { return t.Topic == s.to.topic })
		if i < 0 {
			i = len(req.Topics)
			req.Topics = append(req.Topics, kmsg.ProduceRequestTopic{Topic: s.to.topic})
		}
		req.Topics[i].Partitions = append(req.Topics[i].Partitions,
			kmsg.ProduceRequestTopicPartition{Partition: s.to.partition, Records: s.built})
		waiting[s.to.partitionID] = s
	}
	resp, err := send[*kmsg.ProduceResponse](p.conn.ctx, p.conn.cl.Broker(int(leader)), req)
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			id := partitionID{t.Topic, t.Partitions[i].Partition}
			if s := waiting[id]; s != nil {
				delete(waiting, id)
				err = worse(err, id.wrap(p.acknowledge(s, &t.Partitions[i])))
			}
		}
	}
	// A batch without a result may or may not have been written, as if the response had been lost.
	if len(waiting) > 0 {
		err = worse(err, transportError{errors.New("the broker's response lacks a requested partition")})
	}
	return err
}

// acknowledge moves on to the partition's next batch if the broker has the current batch, and takes bad
// records out of a rejected batch. It returns any other error.
func (p *producer) acknowledge(s *partitionBatches, r *kmsg.ProduceResponseTopicPartition) error {
	err := kerr.ErrorForCode(r.ErrorCode)
	switch {
	case err == nil || errors.Is(err, kerr.DuplicateSequenceNumber):
		// DuplicateSequenceNumber means that an earlier attempt succeeded, but comes without an offset.
		if err == nil && r.BaseOffset >= 0 {
			if s.end.Offset == 0 {
				s.first = r.BaseOffset
			}
			s.end = fetch.Position{Offset: r.BaseOffset + int64(s.built.Count()), Epoch: s.leader.Epoch}
		}
		s.to.sequence = (s.to.sequence + s.built.Count()) & math.MaxInt32 // sequence numbers wrap to 0
		s.sent = s.sent + 1
		s.built = nil
		return nil
	case blamesRecords(err):
		return p.sortOut(s, r, err)
	// This code is retriable, but older brokers also use it to reject a null key in a compacted topic. The error is not
	// wrapped, so that it is not retried for ever.
	case errors.Is(err, kerr.CorruptMessage):
		return fmt.Errorf("the broker rejected a batch: %s", err.Error())
	}
	return err
}
