package runtime

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/batch"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/model"
)

// A producer is the task.Sink of a worker. It encodes records straight into batches, and sends one set
// of batches in the background while the worker fills the next. Each partition has one request in
// flight, so a retry with the same sequence number is all that idempotence needs.
type producer struct {
	conn   *conn
	plan   *plan
	txn    *transaction // nil with at-least-once
	codecs *batch.Codecs
	codec  batch.Codec
	budget func() int64

	id         model.Producer
	partitions [][]*outPartition // by topic
	touched    []*outPartition   // with records that have not been sent
	buffered   int64
	headers    []batch.Header
	flight     []*shipment // being sent
	landed     chan error
	failed     error // records are dropped until init
}

type outPartition struct {
	partitionID
	limit    int // of a batch
	filling  []*batch.Builder
	spare    []*batch.Builder
	sequence int32
	end      int64 // the offset after the last acknowledged record; 0 if it is unknown
}

// A shipment is the batches of one partition in one flight.
type shipment struct {
	to       *outPartition
	builders []*batch.Builder
	sent     int
	built    batch.Batch // builders[sent]
	end      int64
}

// codecOf returns the compression that the client's options select.
func codecOf(cl *kgo.Client) batch.Codec {
	compressor, _ := cl.OptValue(kgo.WithCompressor).(kgo.Compressor)
	if compressor == nil {
		return batch.None
	}
	_, codec := compressor.Compress(new(bytes.Buffer), []byte{0})
	return max(batch.Codec(codec), batch.None)
}

// init gets a new producer epoch, which ends any transaction of the previous one, and drops all records.
func (p *producer) init() (err error) {
	p.land()
	p.partitions = make([][]*outPartition, len(p.plan.Topics))
	p.touched = nil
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
	t := &p.plan.Topics[topic]
	if p.partitions[topic] == nil {
		p.partitions[topic] = make([]*outPartition, t.Partitions)
	}
	if p.partitions[topic][partition] == nil {
		p.partitions[topic][partition] = &outPartition{
			partitionID: partitionID{t.Name, partition},
			limit:       min(p.plan.info[topic].maxBatch, 512<<10),
		}
	}
	return p.partitions[topic][partition]
}

// Write implements task.Sink. A failure is kept from the task, which might take it for a bad record.
func (p *producer) Write(topic int, partition int32, r *topology.Record) error {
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
	if n := len(out.filling); n == 0 || out.filling[n-1].Size()+size > out.limit {
		p.startBatch(out)
	}
	out.filling[len(out.filling)-1].Add(r.Time, r.Key, r.Value, p.headers...)
	out.sequence = (out.sequence + 1) & 0x7fffffff
	if p.buffered += int64(size); p.buffered > 64<<10 && p.buffered > p.budget() {
		p.launch()
	}
	return nil
}

func (p *producer) startBatch(out *outPartition) {
	if len(out.filling) == 0 {
		p.touched = append(p.touched, out)
	}
	opts := batch.BuilderOptions{
		Codec:         p.codec,
		Epoch:         -1,
		Producer:      p.id,
		Sequence:      out.sequence,
		Transactional: p.txn != nil,
	}
	if n := len(out.spare); n > 0 {
		out.spare[n-1].Reset(opts)
		out.filling = append(out.filling, out.spare[n-1])
		out.spare = out.spare[:n-1]
	} else {
		out.filling = append(out.filling, p.codecs.NewBuilder(opts))
	}
}

// launch starts to send the buffered records, once the previous ones have been acknowledged.
func (p *producer) launch() {
	p.land()
	if p.failed != nil || len(p.touched) == 0 {
		return
	}
	for _, out := range p.touched {
		p.flight = append(p.flight, &shipment{to: out, builders: out.filling})
		out.filling = nil
	}
	p.touched = p.touched[:0]
	p.buffered = 0
	p.landed = make(chan error, 1)
	go func(flight []*shipment, landed chan<- error) {
		landed <- needs("Write", p.deliver(flight))
	}(slices.Clone(p.flight), p.landed)
}

// land waits for the records in flight.
func (p *producer) land() {
	if p.flight == nil {
		return
	}
	p.failed = cmp.Or(p.failed, <-p.landed)
	for _, s := range p.flight {
		s.to.end = max(s.to.end, s.end)
		s.to.spare = append(s.builders, s.to.spare[:min(len(s.to.spare), 1)]...)
	}
	p.flight = nil
}

// flush sends all records, and waits for their acknowledgements.
func (p *producer) flush() error {
	p.launch()
	p.land()
	return p.failed
}

// deliver runs in the background. In each round it sends the next batch of every partition.
func (p *producer) deliver(flight []*shipment) error {
	if p.txn != nil {
		if err := p.txn.addPartitions(flight); err != nil {
			return err
		}
	}
	for len(flight) > 0 {
		err := p.conn.retry(p.conn.ctx, func() error {
			err := p.round(flight)
			flight = slices.DeleteFunc(flight, func(s *shipment) bool { return s.sent == len(s.builders) })
			return p.conn.refreshAfter(err)
		})
		if err != nil {
			return classify(err)
		}
	}
	return nil
}

// round returns an error that is not retriable if there is one.
func (p *producer) round(flight []*shipment) (err error) {
	const maxRequest = 8 << 20
	byLeader := map[int32][]*shipment{}
	sizes := map[int32]int{}
	for _, s := range flight {
		if s.built == nil {
			if s.built, err = s.builders[s.sent].Build(); err != nil {
				return s.to.wrap(err)
			}
		}
		if leader := p.conn.leader(s.to.partitionID); sizes[leader] < maxRequest {
			byLeader[leader] = append(byLeader[leader], s)
			sizes[leader] = sizes[leader] + len(s.built)
		}
	}
	var (
		wg sync.WaitGroup
		mu sync.Mutex
	)
	for leader, shipments := range byLeader {
		wg.Go(func() {
			failed := p.produce(leader, shipments)
			mu.Lock()
			defer mu.Unlock()
			err = worse(err, failed)
		})
	}
	wg.Wait()
	return err
}

func worse(a, b error) error {
	if a == nil || b != nil && retriable(a) {
		return b
	}
	return a
}

func (p *producer) produce(leader int32, shipments []*shipment) error {
	if leader < 0 {
		return shipments[0].to.wrap(kerr.LeaderNotAvailable)
	}
	req := kmsg.NewPtrProduceRequest()
	req.Acks = -1
	req.TimeoutMillis = 10_000
	if p.txn != nil {
		req.TransactionID = &p.txn.key
	}
	waiting := map[partitionID]*shipment{}
	for _, s := range shipments {
		i := slices.IndexFunc(req.Topics, func(t kmsg.ProduceRequestTopic) bool { return t.Topic == s.to.topic })
		if i < 0 {
			i = len(req.Topics)
			req.Topics = append(req.Topics, kmsg.ProduceRequestTopic{Topic: s.to.topic})
		}
		req.Topics[i].Partitions = append(
			req.Topics[i].Partitions, kmsg.ProduceRequestTopicPartition{Partition: s.to.partition, Records: s.built},
		)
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
				err = worse(err, id.wrap(s.acknowledge(&t.Partitions[i])))
			}
		}
	}
	if len(waiting) > 0 {
		err = worse(err, errNotInResponse)
	}
	return err
}

func (s *shipment) acknowledge(r *kmsg.ProduceResponseTopicPartition) error {
	err := kerr.ErrorForCode(r.ErrorCode)
	switch {
	case err == nil || errors.Is(err, kerr.DuplicateSequenceNumber):
		if err == nil && r.BaseOffset >= 0 {
			s.end = r.BaseOffset + int64(s.built.Count())
		}
		s.sent = s.sent + 1
		s.built = nil
		return nil
	case errors.Is(err, kerr.MessageTooLarge):
		return fmt.Errorf("%w (%d bytes); raise the topic's max.message.bytes", err, len(s.built))
	case errors.Is(err, kerr.CorruptMessage): // retriable by its code, but older brokers reject a null key with it
		return fmt.Errorf("the broker rejected a batch: %s", err.Error())
	case len(r.ErrorRecords) > 0 && r.ErrorRecords[0].ErrorMessage != nil:
		return fmt.Errorf("%w (%s)", err, *r.ErrorRecords[0].ErrorMessage)
	}
	return err
}
