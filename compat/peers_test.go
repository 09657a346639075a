package compat_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sort"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// A peer is a client library under test. produce takes topics as name=codec and sends the file's
// records to each. consume writes each topic's records to a file named after the topic.
type peer interface {
	produce(t *testing.T, addr, file string, rs []*kgo.Record, topics []string)
	consume(t *testing.T, addr, dir string, topics []string)
}

// javaPeer is one version of Apache Kafka's Java client.
type javaPeer struct{ artifact, version string }

// class returns a class from java/ with this version's jars.
func (p javaPeer) class(t *testing.T, name string) javaClass {
	t.Helper()
	cp := jars(t, p.artifact, p.version)
	return javaClass{jars: cp, own: compiled(t, name, cp), name: name}
}

// driverPeer adapts a clientDriver to the peer interface.
type driverPeer struct{ clientDriver }

func (p driverPeer) produce(t *testing.T, addr, file string, _ []*kgo.Record, topics []string) {
	t.Helper()
	p.run(t, append([]string{"produce", addr, file}, topics...)...)
}

func (p driverPeer) consume(t *testing.T, addr, dir string, topics []string) {
	t.Helper()
	p.run(t, append([]string{"consume", addr, dir}, topics...)...)
}

// goPeer is franz-go, in this process.
type goPeer struct{ opts []kgo.Opt }

func goCodec(name string) kgo.CompressionCodec {
	return map[string]kgo.CompressionCodec{
		"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
		"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	}[name]
}

func (p goPeer) produce(t *testing.T, addr, _ string, rs []*kgo.Record, topics []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, topic := range topics {
		name, codec, _ := strings.Cut(topic, "=")
		cl := newClient(t, addr, append([]kgo.Opt{
			kgo.DefaultProduceTopic(name), kgo.ProducerBatchCompression(goCodec(codec)),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(20 * time.Millisecond),
		}, p.opts...)...)
		var own []*kgo.Record // copies, because the client takes ownership of records
		for _, r := range rs {
			c := *r
			own = append(own, &c)
		}
		if err := cl.ProduceSync(ctx, own...).FirstErr(); err != nil {
			t.Fatalf("%s: %v", topic, err)
		}
		cl.Close()
	}
}

func (p goPeer) consume(t *testing.T, addr, dir string, topics []string) {
	t.Helper()
	for _, topic := range topics {
		var mu sync.Mutex
		lines := map[int32]*strings.Builder{}
		readTopic(t, addr, topic, func(r *kgo.Record) {
			mu.Lock()
			defer mu.Unlock()
			if lines[r.Partition] == nil {
				lines[r.Partition] = &strings.Builder{}
			}
			lines[r.Partition].WriteString(recordLine(r, r.Offset))
		}, p.opts...)
		partitions := make([]int32, 0, len(lines))
		for p := range lines {
			partitions = append(partitions, p)
		}
		sort.Slice(partitions, func(i, j int) bool { return partitions[i] < partitions[j] })
		var text strings.Builder
		for _, p := range partitions {
			text.WriteString(lines[p].String())
		}
		if err := os.WriteFile(filepath.Join(dir, topic), []byte(text.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// readTopic reads every partition of a topic from its start to its current end, without a group,
// and passes each record to yield.
func readTopic(t *testing.T, addr, topic string, yield func(*kgo.Record), opts ...kgo.Opt) {
	t.Helper()
	ends := endOffsets(t, addr, topic)
	from := map[int32]kgo.Offset{}
	left := map[int32]int64{}
	for p, end := range ends {
		if end > 0 {
			from[p] = kgo.NewOffset().AtStart()
			left[p] = end
		}
	}
	cl := newClient(
		t,
		addr,
		append(
			opts,
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: from}),
			kgo.FetchMaxWait(100*time.Millisecond),
		)...,
	)
	defer cl.Close()
	at := map[int32]int64{}
	for len(left) > 0 {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		fetches := cl.PollFetches(ctx) // returns with records, an error, or nothing after a minute
		cancel()
		if err := fetches.Err(); err != nil {
			t.Fatalf("read %s: %v; at %v, partitions left with their ends: %v", topic, err, at, left)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if r.Offset < ends[r.Partition] {
				yield(r)
			}
			at[r.Partition] = r.Offset + 1
			if r.Offset >= ends[r.Partition]-1 {
				delete(left, r.Partition)
			}
		})
	}
}

// endOffsets returns the end offset of each partition of a topic, retrying until every leader
// responds.
func endOffsets(t *testing.T, addr, topic string) (ends map[int32]int64) {
	t.Helper()
	cl := newClient(t, addr)
	defer cl.Close()
	wait.For(t, "the end offsets", func() (err error) {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		ends, err = listEnds(ctx, cl, topic)
		return err
	})
	return ends
}

func listEnds(ctx context.Context, cl *kgo.Client, topic string) (map[int32]int64, error) {
	meta := kmsg.NewPtrMetadataRequest()
	mt := kmsg.NewMetadataRequestTopic()
	mt.Topic = &topic
	meta.Topics = append(meta.Topics, mt)
	resp, err := meta.RequestWith(ctx, cl)
	if err != nil {
		return nil, err
	}
	if err := kerrOf(resp.Topics[0].ErrorCode); err != nil {
		return nil, fmt.Errorf("metadata of %s: %w", topic, err)
	}
	req := kmsg.NewPtrListOffsetsRequest()
	lt := kmsg.NewListOffsetsRequestTopic()
	lt.Topic = topic
	for _, p := range resp.Topics[0].Partitions {
		lp := kmsg.NewListOffsetsRequestTopicPartition()
		lp.Partition = p.Partition
		lp.Timestamp = -1
		lt.Partitions = append(lt.Partitions, lp)
	}
	req.Topics = append(req.Topics, lt)
	listed, err := req.RequestWith(ctx, cl)
	if err != nil {
		return nil, err
	}
	ends := map[int32]int64{}
	for _, p := range listed.Topics[0].Partitions {
		if err := kerrOf(p.ErrorCode); err != nil {
			return nil, fmt.Errorf("end of %s-%d: %w", topic, p.Partition, err)
		}
		ends[p.Partition] = p.Offset
	}
	return ends, nil
}

// awaitRecords waits until a topic holds n records. With acks=0 they may arrive after the producer
// has finished.
func awaitRecords(t *testing.T, addr, topic string, n int64) {
	t.Helper()
	cl := newClient(t, addr)
	defer cl.Close()
	wait.For(t, "the end offsets", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		ends, err := listEnds(ctx, cl, topic)
		if err != nil {
			return err
		}
		var sum int64
		for _, end := range ends {
			sum += end
		}
		if sum != n {
			return fmt.Errorf("%s has %d records, want %d", topic, sum, n)
		}
		return nil
	})
}
