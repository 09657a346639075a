package node_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/test/memnet"
	"ottla.dev/ottla/internal/test/suite"
)

// The benchmarks send pre-encoded requests through a whole node on one connection, with up to
// window requests in flight. The client only copies bytes and does not allocate, so the allocation
// counts are exactly the broker's, while the times include the client's share. The best possible
// result is internal/kafka/wire's echo benchmark plus internal/storage's append benchmark.

const window = 16

// exchange sends one frame n times, with at most window requests in flight.
func exchange(c net.Conn, frame []byte, n int, reply []byte) error {
	return exchangeEach(c, frame, n, reply, func() {})
}

// exchangeEach is like exchange but calls each before every send, so that it can modify the frame.
func exchangeEach(c net.Conn, frame []byte, n int, reply []byte, each func()) error {
	sent := 0
	got := 0
	for got < n {
		for sent < n && sent-got < window {
			each()
			if _, err := c.Write(frame); err != nil {
				return err
			}
			sent++
		}
		if _, err := io.ReadFull(c, reply[:4]); err != nil {
			return err
		}
		size := int(binary.BigEndian.Uint32(reply))
		if size > len(reply) {
			return fmt.Errorf("answer of %d bytes", size)
		}
		if _, err := io.ReadFull(c, reply[:size]); err != nil {
			return err
		}
		got++
	}
	return nil
}

// fewestAllocs returns the lowest number of allocations in several calls of run. The node's periodic tasks
// allocate too, and the more of them run during a call, the busier the machine is.
func fewestAllocs(run func()) float64 {
	const calls = 5
	fewest := math.Inf(1)
	for range calls {
		fewest = min(fewest, testing.AllocsPerRun(1, run))
	}
	return fewest
}

// hot starts a node with one topic and returns a connection to it.
func hot(tb testing.TB) (c net.Conn, topic [16]byte) {
	tb.Helper()
	dial, topic := hotNode(tb, nil)
	return dial(), topic
}

// hotNode starts a node with one topic and returns a dialer for raw connections.
func hotNode(tb testing.TB, props map[string]string) (dial func() net.Conn, topic [16]byte) {
	tb.Helper()
	network := memnet.New()
	all := map[string]string{
		"log.flush.interval.messages": "9223372036854775807",
		"log.segment.bytes":           "67108864",
	}
	maps.Copy(all, props)
	n := openOnDisk(tb, node.Config{Network: network, Dial: network.Dialer("10.0.0.1")}, all)
	var conns []net.Conn
	dial = func() net.Conn {
		c, err := network.Dial(context.Background(), "10.0.0.1", n.Addr("PLAINTEXT"))
		if err != nil {
			tb.Fatal(err)
		}
		conns = append(conns, c)
		return c
	}
	tb.Cleanup(func() {
		for _, c := range conns {
			c.Close()
		}
	})
	client := wire.NewClient(dial(), wire.ClientConfig{})
	req := kmsg.NewPtrCreateTopicsRequest()
	t := kmsg.NewCreateTopicsRequestTopic()
	t.Topic = "t"
	t.NumPartitions = 1
	t.ReplicationFactor = 1
	req.Topics = append(req.Topics, t)
	req.TimeoutMillis = 10000
	req.SetVersion(7)
	resp, err := client.Do(context.Background(), req)
	if err != nil {
		tb.Fatal(err)
	}
	if err := awaitOffsets(client, latest("t")); err != nil {
		tb.Fatal(err)
	}
	client.Close()
	return dial, resp.(*kmsg.CreateTopicsResponse).Topics[0].TopicID
}

// txnFrame returns a Produce request for an open transaction whose partition is already verified.
// next advances the frame to the producer's next sequence number.
func txnFrame(t *testing.T, dial func() net.Conn) (frame []byte, next func()) {
	t.Helper()
	c := client{t, wire.NewClient(dial(), wire.ClientConfig{})}
	defer c.c.Close()
	x := c.begin("tx")
	if code := x.send("t", "first"); code != 0 {
		t.Fatalf("error %d", code)
	}
	o := plain()
	o.Producer = x.by
	o.Sequence = 0
	o.Transactional = true
	records := build(o, string(make([]byte, 1<<10)))
	req := produceRequest("t", [16]byte{}, -1, records)
	req.TransactionID = &x.id
	req.SetVersion(12)
	frame = kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)
	b := frame[len(frame)-3-len(records):] // the batch is followed by the empty tagged fields of the partition, topic and request
	seq := uint32(0)
	table := crc32.MakeTable(crc32.Castagnoli)
	return frame, func() {
		seq++
		binary.BigEndian.PutUint32(b[53:], seq)
		binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:len(records)], table))
	}
}

// Only the first batch of a transaction is verified. Later batches cost the same as
// non-transactional ones.
func TestATransactionalProduceAllocatesNothing(t *testing.T) {
	if !suite.Alone(t) {
		return
	}
	if suite.Race {
		t.Skip("the race detector empties pools")
	}
	dial, _ := hotNode(t, txnProps)
	frame, next := txnFrame(t, dial)
	c := dial()
	reply := make([]byte, 4096)
	run := func() {
		if err := exchangeEach(c, frame, 64*window, reply, next); err != nil {
			t.Fatal(err)
		}
		at := 4 + 1 + 1 + 2 + 1 + 4 // skip the correlation ID, tagged fields, topic count, topic name "t", partition count and partition index
		if code := int16(binary.BigEndian.Uint16(reply[at:])); code != 0 {
			t.Fatalf("error %d", code)
		}
	}
	run()
	if n := fewestAllocs(run) / (64 * window); n > 0.5 {
		t.Errorf("%.2f allocations a request, want none", n)
	}
}

func produceFrame(size int) []byte {
	req := produceRequest("t", [16]byte{}, -1, build(plain(), string(make([]byte, size))))
	req.SetVersion(9)
	return kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)
}

func fetchFrame(id [16]byte, most int32) []byte {
	req := fetchRequest("t", id, 0)
	req.Topics[0].Partitions[0].PartitionMaxBytes = most
	req.SetVersion(13)
	return kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)
}

func BenchmarkProduce(b *testing.B) {
	for _, size := range []int{1 << 10, 16 << 10, 64 << 10} {
		b.Run(fmt.Sprintf("%dKB", size>>10), func(b *testing.B) {
			c, _ := hot(b)
			frame := produceFrame(size)
			reply := make([]byte, 4096)
			b.SetBytes(int64(size * window))
			b.ReportAllocs()
			for b.Loop() {
				if err := exchange(c, frame, window, reply); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*window), "ns/request")
		})
	}
}

func BenchmarkFetch(b *testing.B) {
	c, id := hot(b)
	reply := make([]byte, 4<<20)
	if err := exchange(c, produceFrame(16<<10), 1, reply); err != nil {
		b.Fatal(err)
	}
	frame := fetchFrame(id, 16<<10)
	b.SetBytes(16 << 10 * window)
	b.ReportAllocs()
	for b.Loop() {
		if err := exchange(c, frame, window, reply); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*window), "ns/request")
}

// A request on the hot path must not allocate, with or without quotas. Allocations are counted for
// the whole process, so a fraction of one is noise from timers and pool refills.
func TestHotPathAllocatesNothing(t *testing.T) {
	if !suite.Alone(t) {
		return
	}
	t.Run("no quotas", func(t *testing.T) {
		c, id := hot(t)
		allocatesNothing(t, c, id)
	})
	t.Run("quotas", func(t *testing.T) {
		dial, id := hotNode(t, nil)
		admin := client{t, wire.NewClient(dial(), wire.ClientConfig{})}
		for _, key := range []string{"producer_byte_rate", "consumer_byte_rate", "request_percentage"} {
			admin.limit("*", "*", key, 1e12)
		}
		allocatesNothing(t, dial(), id)
	})
}

// The authorization result is cached from the second request on.
func TestTheHotPathOfAnAuthorizerAllocatesNothing(t *testing.T) {
	if !suite.Alone(t) {
		return
	}
	dial, id := hotNode(t, map[string]string{
		"authorizer.class.name": config.StandardAuthorizer, "allow.everyone.if.no.acl.found": "true",
	})
	admin := client{t, wire.NewClient(dial(), wire.ClientConfig{})}
	admin.grant("User:ANONYMOUS", "10.0.0.0/24", "t", kmsg.ACLOperationAll)
	allocatesNothing(t, dial(), id)
}

func allocatesNothing(t *testing.T, c net.Conn, id [16]byte) {
	if suite.Race {
		t.Skip("the race detector empties pools")
	}
	reply := make([]byte, 4<<20)
	for _, load := range []struct {
		name  string
		frame []byte
	}{
		{"produce", produceFrame(1 << 10)},
		{"fetch", fetchFrame(id, 16<<10)},
		{"fetch of what stays in its file", fetchFrame(id, 80<<10)},
	} {
		run := func() {
			_ = c.SetDeadline(time.Now().Add(time.Minute))
			if err := exchange(c, load.frame, 64*window, reply); err != nil {
				t.Fatal(err)
			}
		}
		run() // warm up the pools
		if n := fewestAllocs(run) / (64 * window); n > 0.5 {
			t.Errorf("%s: %.2f allocations a request, want none", load.name, n)
		}
	}
}
