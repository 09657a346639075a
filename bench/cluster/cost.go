package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/wait"
)

const loaded = "loaded"

// shortRetention keeps little data per partition, so that writes reuse recently freed pages. On a
// virtual machine, the first write to a page that the host has reclaimed costs ten times as much as
// the copy, and would dominate the results.
var shortRetention = []string{
	"log.segment.bytes=33554432", "log.retention.bytes=33554432", "log.segment.delete.delay.ms=1000",
	"log.retention.check.interval.ms=1000", "log.initial.task.delay.ms=1000",
}

// load is a workload that is produced at a fixed rate, regardless of response times.
type load struct {
	name       string
	records    int           // records per batch
	size       int           // value size in bytes
	every      time.Duration // interval between batches
	partitions int32         // number of partitions, used in round-robin order
}

var loads = []load{
	{"1 MB batches, 30 MB/s", 1000, 1000, 33333 * time.Microsecond, partitions},
	{"64 kB batches, 10 MB/s", 64, 1000, 6400 * time.Microsecond, partitions},
	{"1,000 records of 100 bytes per second", 1, 100, time.Millisecond, 1},
}

// rates measures each fixed-rate workload, and the idle CPU usage.
func (c *cluster) rates(ctx context.Context, t *table) error {
	writeCost, err := c.writeCost()
	if err != nil {
		return err
	}
	t.add("plain file write, CPU s per GB", c.side, writeCost)
	if err := c.topic(ctx, loaded, partitions, replicas, "min.insync.replicas", "2"); err != nil {
		return err
	}
	for _, l := range loads {
		p := &loadRun{c: c, load: l, batch: records(l.records, l.size)}
		if err := p.run(ctx); err != nil {
			return fmt.Errorf("%s: %w", l.name, err)
		}
		p.report(t)
	}
	cpu := c.cpu()
	_ = retry.Sleep(ctx, 5*time.Second)
	t.add("idle, broker CPU s per second", c.side, (c.cpu()-cpu).Seconds()/5)
	return nil
}

// writeCost returns the CPU seconds per gigabyte of repeatedly overwriting a 100 MiB file, as a
// baseline.
func (c *cluster) writeCost() (float64, error) {
	f, err := os.Create(filepath.Join(c.dir, "write-cost"))
	if err != nil {
		return 0, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	block := make([]byte, 1<<20)
	bytes := 0
	began := rig.OwnCPU()
	for i := range int64(1000) {
		if _, err := f.WriteAt(block, i%100*int64(len(block))); err != nil {
			return 0, err
		}
		bytes += len(block)
	}
	return (rig.OwnCPU() - began).Seconds() / float64(bytes) * 1e9, nil
}

// loadRun is one run of a workload.
type loadRun struct {
	c *cluster
	load
	batch []byte
	from  time.Time // start of the measurement; only batches scheduled from then on count
	to    time.Time // end of the measurement

	cpu time.Duration // broker CPU time during the measurement

	mu   sync.Mutex
	due  map[position]time.Time // scheduled send time of each acknowledged batch
	seen map[position]time.Time // time at which a consumer received each batch
	fail error                  // the first failure of a producer or consumer
}

// position identifies a batch by its partition and base offset.
type position struct {
	partition int32
	offset    int64
}

// run produces and consumes until the measurement ends and every acknowledged batch has been
// consumed.
func (p *loadRun) run(ctx context.Context) error {
	runCtx, stop := context.WithCancel(ctx)
	p.due = map[position]time.Time{}
	p.seen = map[position]time.Time{}
	var producers []*wire.Client
	var readers, writers sync.WaitGroup
	defer readers.Wait()
	defer stop()
	for i := range p.partitions {
		n, err := p.c.leader(ctx, loaded, i)
		if err != nil {
			return err
		}
		from, err := p.c.end(ctx, n, i)
		if err != nil {
			return err
		}
		cl, err := dial(ctx, n.Addr)
		if err != nil {
			return err
		}
		defer cl.Close()
		producers = append(producers, cl)
		readers.Go(func() { p.recordError(p.read(runCtx, n, i, from)) })
	}
	p.from = time.Now().Add(p.c.b.warm)
	p.to = p.from.Add(p.c.b.duration)
	measured := make(chan struct{})
	go func() {
		defer close(measured)
		_ = retry.Sleep(ctx, time.Until(p.from))
		before := p.c.cpu()
		_ = retry.Sleep(ctx, time.Until(p.to))
		p.cpu = p.c.cpu() - before
	}()
	slots := make(chan struct{}, 200) // limits in-flight requests; time spent waiting for a slot counts as latency
	due := time.Now()
	for i := int32(0); due.Before(p.to) && ctx.Err() == nil && p.failed() == nil; i, due = i+1, due.Add(p.every) {
		if late := time.Since(due); late > 100*time.Millisecond && due.Before(p.from) {
			due = due.Add(late) // drop the backlog from the warm-up
		}
		_ = retry.Sleep(ctx, time.Until(due))
		slots <- struct{}{}
		at := i % p.partitions
		when := due
		writers.Go(func() {
			offset, err := produce(ctx, producers[at], loaded, at, p.batch)
			p.mu.Lock()
			p.due[position{at, offset}] = when
			p.mu.Unlock()
			p.recordError(err)
			<-slots
		})
	}
	writers.Wait()
	<-measured
	return errors.Join(ctx.Err(), wait.Every(ctx, pollInterval, 10*time.Second, p.allSeen))
}

// recordError stores err if it is the first error.
func (p *loadRun) recordError(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.fail == nil {
		p.fail = err
	}
}

// failed returns the first error, or nil.
func (p *loadRun) failed() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fail
}

func (p *loadRun) allSeen() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.fail == nil && len(p.seen) < len(p.due) {
		return fmt.Errorf("consumed only %d of %d batches", len(p.seen), len(p.due))
	}
	return p.fail
}

// read consumes a partition, starting at offset from.
func (p *loadRun) read(ctx context.Context, n *rig.Broker, partition int32, from int64) error {
	cl, err := dial(ctx, n.Addr)
	if err != nil {
		return err
	}
	defer cl.Close()
	req := kmsg.NewPtrFetchRequest()
	req.SetVersion(12)
	req.MaxWaitMillis = 500
	req.MinBytes = 1
	req.MaxBytes = 10 << 20
	t := kmsg.NewFetchRequestTopic()
	t.Topic = loaded
	part := kmsg.NewFetchRequestTopicPartition()
	part.Partition = partition
	part.PartitionMaxBytes = 1 << 20
	t.Partitions = append(t.Partitions, part)
	req.Topics = append(req.Topics, t)
	resp := kmsg.NewPtrFetchResponse()
	resp.SetVersion(12)
	for {
		req.Topics[0].Partitions[0].FetchOffset = from
		err := cl.Call(ctx, req.Key(), 12, req.AppendTo, func(body []byte) error {
			if err := resp.ReadFrom(body); err != nil {
				return err
			}
			got := resp.Topics[0].Partitions[0]
			from = p.recordReceived(partition, from, got.RecordBatches)
			return kerr.ErrorForCode(got.ErrorCode)
		})
		if ctx.Err() != nil {
			return nil // the run has ended
		}
		if err != nil {
			return err
		}
	}
}

// recordReceived records the arrival time of the batches in data, and returns the next fetch
// offset.
func (p *loadRun) recordReceived(partition int32, from int64, data []byte) int64 {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(data) > 0 {
		size, err := batch.Peek(data)
		if err != nil || size > len(data) {
			break
		}
		b := batch.Batch(data[:size])
		data = data[size:]
		if int64(b.LastOffset()) >= from {
			p.seen[position{partition, int64(b.BaseOffset())}] = now
			from = int64(b.NextOffset())
		}
	}
	return from
}

// report adds the run's results to t.
func (p *loadRun) report(t *table) {
	var all []time.Duration
	for at, due := range p.due {
		if !due.Before(p.from) {
			all = append(all, p.seen[at].Sub(due))
		}
	}
	slices.Sort(all)
	at := func(q float64) float64 { return float64(all[int(q*float64(len(all)-1))].Microseconds()) / 1000 }
	if p.records == 1 {
		t.add(p.name+", broker CPU µs per record", p.c.side, p.cpu.Seconds()/float64(len(all))*1e6)
	} else {
		t.add(p.name+", broker CPU s per GB", p.c.side, p.cpu.Seconds()/float64(len(all)*len(p.batch))*1e9)
	}
	t.add(p.name+", end-to-end p50 ms", p.c.side, at(0.5))
	t.add(p.name+", end-to-end p99 ms", p.c.side, at(0.99))
}

// full measures the maximum throughput with 256 kB batches and two in-flight requests per
// partition.
func (c *cluster) full(ctx context.Context, t *table) error {
	if err := c.topic(ctx, loaded, partitions, replicas, "min.insync.replicas", "2"); err != nil {
		return err
	}
	runCtx, stop := context.WithTimeout(ctx, c.b.warm+c.b.duration)
	defer stop()
	batch := records(256, 1000)
	var sent atomic.Int64
	var wg sync.WaitGroup
	errs := make(chan error, 2*partitions)
	for i := range int32(2 * partitions) {
		n, err := c.leader(ctx, loaded, i%partitions)
		if err != nil {
			return err
		}
		wg.Go(func() { errs <- produceLoop(runCtx, n, i%partitions, batch, &sent) })
	}
	_ = retry.Sleep(runCtx, c.b.warm)
	cpu := c.cpu()
	bytes := sent.Load()
	began := time.Now()
	wg.Wait()
	close(errs)
	took := time.Since(began)
	gb := float64(sent.Load()-bytes) / 1e9
	t.add("256 kB batches at full speed, MB/s", c.side, gb*1000/took.Seconds())
	t.add("256 kB batches at full speed, broker CPU s per GB", c.side, (c.cpu()-cpu).Seconds()/gb)
	var failed error
	for err := range errs {
		failed = errors.Join(failed, err)
	}
	return failed
}

// produceLoop produces batches sequentially until ctx is cancelled.
func produceLoop(ctx context.Context, n *rig.Broker, p int32, batch []byte, sent *atomic.Int64) error {
	cl, err := dial(ctx, n.Addr)
	if err != nil {
		return err
	}
	defer cl.Close()
	for ctx.Err() == nil {
		if _, err := produce(ctx, cl, loaded, p, batch); err != nil && ctx.Err() == nil {
			return err
		}
		sent.Add(int64(len(batch)))
	}
	return nil
}

// leader returns the node that leads a partition.
func (c *cluster) leader(ctx context.Context, topic string, p int32) (*rig.Broker, error) {
	meta, err := c.metadata(ctx, -1, topic)
	if err != nil {
		return nil, err
	}
	for _, rp := range meta.Topics[0].Partitions {
		if rp.Partition == p && rp.Leader > 0 {
			return c.nodes[rp.Leader-1], nil
		}
	}
	return nil, errors.New("no leader")
}

// end returns the end offset of a partition of the workload's topic.
func (c *cluster) end(ctx context.Context, n *rig.Broker, partition int32) (int64, error) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.SetVersion(7)
	t := kmsg.NewListOffsetsRequestTopic()
	t.Topic = loaded
	p := kmsg.NewListOffsetsRequestTopicPartition()
	p.Partition = partition
	p.Timestamp = -1
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	resp, err := request(ctx, n, req)
	if err != nil {
		return 0, err
	}
	got := resp.(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
	return got.Offset, kerr.ErrorForCode(got.ErrorCode)
}

// create measures the creation of many partitions, until every node knows their leaders. It creates
// topics of 1,000 partitions, because Apache Kafka rejects 10,000 in one request.
func (c *cluster) create(ctx context.Context) error {
	began := time.Now()
	cpu := c.cpu()
	for i, left := 0, c.b.partitions; left > 0; i, left = i+1, left-1000 {
		if err := c.topic(ctx, fmt.Sprint("many-", i), int32(min(left, 1000)), 1); err != nil {
			return err
		}
	}
	fmt.Fprintf(c.b.out, "creation of %d partitions, 1 replica each\t%s\t%.2f s\t%.2f broker CPU s\n",
		c.b.partitions, c.side, time.Since(began).Seconds(), (c.cpu() - cpu).Seconds())
	return nil
}
