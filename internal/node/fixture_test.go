package node_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/memnet"
	"ottla.dev/ottla/internal/test/wait"
)

// fixture is a cluster of one node with the default listeners.
type fixture struct {
	t    *testing.T
	node *memcluster.Node
	fs   vfs.FS
	net  *memnet.Network
}

// newFixture prepares a node on fs, and does not start it. A nil fs means a new, empty disk.
func newFixture(t *testing.T, fs vfs.FS, props map[string]string) *fixture {
	return addFixture(memcluster.New(t, 0, props), 1, fs)
}

// addFixture prepares a node that shares only the network with the other nodes of c.
func addFixture(c *memcluster.Cluster, id int32, fs vfs.FS) *fixture {
	n := c.Add(id, memcluster.Custom)
	n.Host = memcluster.ClientHost
	if fs == nil {
		fs = n.Disk
	}
	n.FS = fs
	return &fixture{t: c.T, node: n, fs: fs, net: c.Net}
}

// start starts a node on fs. A nil fs means a new, empty disk.
func start(t *testing.T, fs vfs.FS, props map[string]string) *fixture {
	t.Helper()
	return startSeeded(t, fs, 0, props)
}

// startSeeded starts a node with the given seed. Each incarnation needs a different seed, so that
// it generates different IDs.
func startSeeded(t *testing.T, fs vfs.FS, seed uint64, props map[string]string) *fixture {
	t.Helper()
	f := newFixture(t, fs, props)
	f.node.Cluster.Seed = seed
	f.start()
	return f
}

func (f *fixture) start() {
	f.t.Helper()
	f.node.Cluster.Start(f.node)
}

// openOnDisk starts a node on a real disk, for tests of system calls and for benchmarks. It listens on
// free loopback ports of cfg.Network.
func openOnDisk(tb testing.TB, cfg node.Config, props map[string]string) *node.Node {
	tb.Helper()
	all := config.Default()
	all["log.dirs"] = tb.TempDir()
	all["listeners"] = "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"
	all["ottla.http.listener"] = ""
	maps.Copy(all, props)
	settings, _, err := config.Load(all)
	if err != nil {
		tb.Fatal(err)
	}
	cfg.Settings = settings
	cfg.Log = slog.New(slog.NewTextHandler(tb.Output(), nil))
	cfg.Seed = 7
	n, err := node.Open(context.Background(), cfg)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := n.Close(context.Background()); err != nil {
			tb.Error(err)
		}
	})
	return n
}

func (f *fixture) stop() { f.node.Cluster.Stop(f.node) }

// client is one connection to the node.
type client struct {
	t *testing.T
	c *wire.Client
}

func (f *fixture) dial() client { return f.dialTo("PLAINTEXT") }

func (f *fixture) dialTo(listener string) client {
	f.t.Helper()
	return client{f.t, f.node.Cluster.Dial(f.node.Addr(listener))}
}

// try sends a request in the given version.
func (c client) try(req kmsg.Request, version int16) (kmsg.Response, error) {
	req.SetVersion(version)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	return c.c.Do(ctx, req)
}

// do is like try but fails the test if there is no response.
func do[R kmsg.Response](c client, req kmsg.Request, version int16) R {
	c.t.Helper()
	resp, err := c.try(req, version)
	if err != nil {
		c.t.Fatalf("%s version %d: %v", kmsg.Key(req.Key()).Name(), version, err)
	}
	return resp.(R)
}

// create creates a topic and returns its ID.
func (c client) create(name string, partitions int32, configs ...string) [16]byte {
	c.t.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	t := kmsg.NewCreateTopicsRequestTopic()
	t.Topic = name
	t.NumPartitions = partitions
	t.ReplicationFactor = 1
	for i := 0; i < len(configs); i += 2 {
		e := kmsg.NewCreateTopicsRequestTopicConfig()
		e.Name = configs[i]
		e.Value = &configs[i+1]
		t.Configs = append(t.Configs, e)
	}
	req.Topics = append(req.Topics, t)
	req.TimeoutMillis = 10000
	resp := do[*kmsg.CreateTopicsResponse](c, req, 7)
	if code := resp.Topics[0].ErrorCode; code != 0 {
		c.t.Fatalf("creating %s: error %d", name, code)
	}
	return resp.Topics[0].TopicID
}

// awaitOpen waits until the node serves a topic's partitions. Tests on a real disk need it:
// if opening a log takes more than a second, CreateTopics returns before the log is open.
func (c client) awaitOpen(topic string, partitions int32) {
	c.t.Helper()
	req := latest(topic)
	for p := req.Topics[0].Partitions[0]; p.Partition+1 < partitions; {
		p.Partition++
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	if err := awaitOffsets(c.c, req); err != nil {
		c.t.Fatal(err)
	}
}

// awaitOffsets repeats a ListOffsets request until no partition returns an error.
func awaitOffsets(c *wire.Client, req *kmsg.ListOffsetsRequest) error {
	ctx, cancel := context.WithTimeout(context.Background(), wait.Limit)
	defer cancel()
	req.SetVersion(7)
	return wait.Poll(ctx, wait.Limit, func() error {
		resp, err := c.Do(ctx, req)
		if err != nil {
			return wait.Stop(err)
		}
		if codes := codesIn(reflect.ValueOf(resp)); len(codes) > 0 {
			return fmt.Errorf("the partitions of %s have the errors %v", req.Topics[0].Topic, codes)
		}
		return nil
	})
}

// deleteTopic deletes a topic.
func (c client) deleteTopic(id [16]byte) {
	c.t.Helper()
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TimeoutMillis = 10000
	t := kmsg.NewDeleteTopicsRequestTopic()
	t.TopicID = id
	req.Topics = append(req.Topics, t)
	if code := do[*kmsg.DeleteTopicsResponse](c, req, 6).Topics[0].ErrorCode; code != 0 {
		c.t.Fatalf("deleting topic %x: error %d", id, code)
	}
}

// rawConn is a connection that sends and receives individual frames.
type rawConn struct {
	t *testing.T
	c net.Conn
}

func (f *fixture) raw() rawConn {
	f.t.Helper()
	c, err := f.net.Dial(context.Background(), "10.0.0.1", f.node.Addr("PLAINTEXT"))
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { c.Close() })
	_ = c.SetDeadline(time.Now().Add(30 * time.Second))
	return rawConn{f.t, c}
}

func (r rawConn) send(correlation int32, req kmsg.Request, version int16) {
	r.t.Helper()
	req.SetVersion(version)
	if _, err := r.c.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, correlation)); err != nil {
		r.t.Fatal(err)
	}
}

// receive reads the next response, which must have the given correlation ID.
func (r rawConn) receive(correlation int32, resp kmsg.Response, version int16) {
	r.t.Helper()
	var head [4]byte
	if _, err := io.ReadFull(r.c, head[:]); err != nil {
		r.t.Fatal(err)
	}
	body := make([]byte, binary.BigEndian.Uint32(head[:]))
	if _, err := io.ReadFull(r.c, body); err != nil {
		r.t.Fatal(err)
	}
	if got := int32(binary.BigEndian.Uint32(body)); got != correlation {
		r.t.Fatalf("answer to request %d, want that of %d", got, correlation)
	}
	body = body[4:]
	resp.SetVersion(version)
	if resp.IsFlexible() && resp.Key() != int16(kmsg.ApiVersions) {
		body = body[1:]
	}
	if err := resp.ReadFrom(body); err != nil {
		r.t.Fatal(err)
	}
}

func (r rawConn) expectClosed() {
	r.t.Helper()
	if n, err := r.c.Read(make([]byte, 1)); err == nil {
		r.t.Fatalf("%d bytes came, want a closed connection", n)
	} else if errors.Is(err, os.ErrDeadlineExceeded) {
		r.t.Fatal("the connection is still open")
	}
}

// build returns a batch with these values.
func build(opts batch.BuilderOptions, values ...string) []byte {
	b := batch.NewCodecs().NewBuilder(opts)
	for _, v := range values {
		b.Add(time.Now().UnixMilli(), []byte("k"), []byte(v))
	}
	out, err := b.Build()
	if err != nil {
		panic(err)
	}
	return out
}

// plain returns the batch options of a non-idempotent producer.
func plain() batch.BuilderOptions {
	return batch.BuilderOptions{Epoch: model.NoEpoch, Producer: model.NoProducer, Sequence: -1}
}

// produce sends one batch to partition 0 by topic name.
func (c client) produce(topic string, acks int16, records []byte) kmsg.ProduceResponseTopicPartition {
	c.t.Helper()
	resp := do[*kmsg.ProduceResponse](c, produceRequest(topic, [16]byte{}, acks, records), 12)
	return resp.Topics[0].Partitions[0]
}

func produceRequest(topic string, id [16]byte, acks int16, records []byte) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Acks = acks
	req.TimeoutMillis = 10000
	t := kmsg.NewProduceRequestTopic()
	t.Topic = topic
	t.TopicID = id
	p := kmsg.NewProduceRequestTopicPartition()
	p.Records = records
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	return req
}

// fetchRequest returns a Fetch request for partition 0 of a topic, starting at offset.
func fetchRequest(topic string, id [16]byte, offset int64) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = 0
	req.MinBytes = 1
	req.MaxBytes = 50 << 20
	t := kmsg.NewFetchRequestTopic()
	t.Topic = topic
	t.TopicID = id
	p := kmsg.NewFetchRequestTopicPartition()
	p.FetchOffset = offset
	p.PartitionMaxBytes = 1 << 20
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	return req
}

// values decodes fetched batches and returns the record values from an offset on.
func values(t *testing.T, records []byte, from int64) (out []string) {
	t.Helper()
	codecs := batch.NewCodecs()
	for len(records) > 0 {
		n, err := batch.Peek(records)
		if err != nil || n > len(records) {
			return out // partial batch at the end
		}
		b := batch.Batch(records[:n])
		if err := b.Check(); err != nil {
			t.Fatal(err)
		}
		for r, err := range codecs.Records(b, 1<<30) {
			if err != nil {
				t.Fatal(err)
			}
			if int64(r.Offset) >= from {
				out = append(out, string(r.Value))
			}
		}
		records = records[n:]
	}
	return out
}
