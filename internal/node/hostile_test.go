package node_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/test/leak"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// These tests run misbehaving clients against a whole node. In every test a well-behaved client,
// the neighbour, runs concurrently and must be unaffected. Memory stays bounded whatever lengths
// the requests claim, and no goroutine is left after the node is closed.

// victim is a node under attack.
type victim struct {
	*fixture
	topic [16]byte // id of "t", which has records
}

// attackTest starts a node and a well-behaved client, and runs attack. most is the maximum allowed
// heap growth in bytes. The attack runs in another process, so this must be the last call of its test.
func attackTest(t *testing.T, props map[string]string, most int64, attack func(v victim)) {
	t.Helper()
	if !suite.Alone(t) {
		return
	}
	leak.Check(t)
	f := start(t, nil, props)
	c := f.dial()
	v := victim{fixture: f, topic: c.create("t", 1)}
	c.produce("t", 1, build(plain(), "seed"))
	heap := watchHeap()
	neighbour := v.neighbour()
	attack(v)
	neighbour.leave()
	if grown := heap.stop(); grown > most {
		t.Errorf("the heap grew by %d MiB, want at most %d", grown>>20, most>>20)
	}
}

// heapWatch samples the heap.
type heapWatch struct {
	before uint64
	peak   atomic.Uint64
	done   chan struct{}
	ended  sync.WaitGroup
}

func watchHeap() *heapWatch {
	runtime.GC()
	h := &heapWatch{before: heapBytes(), done: make(chan struct{})}
	h.ended.Go(func() {
		for {
			if n := heapBytes(); n > h.peak.Load() {
				h.peak.Store(n)
			}
			select {
			case <-h.done:
				return
			case <-time.After(2 * time.Millisecond):
			}
		}
	})
	return h
}

// stop ends the sampling and returns the peak heap growth.
func (h *heapWatch) stop() int64 {
	close(h.done)
	h.ended.Wait()
	return int64(h.peak.Load()) - int64(h.before)
}

func heapBytes() uint64 {
	s := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64()
}

// neighbour is a well-behaved client that produces and fetches continuously until leave is called.
type neighbour struct {
	t      testing.TB
	done   chan struct{}
	ended  sync.WaitGroup
	rounds atomic.Int64
}

func (v victim) neighbour() *neighbour {
	n := &neighbour{t: v.t, done: make(chan struct{})}
	c := v.dial()
	id := c.create("neighbour", 1)
	n.ended.Go(func() {
		for i := int64(0); ; i++ {
			select {
			case <-n.done:
				return
			default:
			}
			if err := round(c, id, i); err != nil {
				n.t.Errorf("the neighbour's round %d: %v", i, err)
				return
			}
			n.rounds.Add(1)
			time.Sleep(time.Millisecond)
		}
	})
	return n
}

// round produces one record and reads it back.
func round(c client, id [16]byte, i int64) error {
	value := fmt.Sprint("round ", i)
	started := time.Now()
	resp, err := c.try(produceRequest("neighbour", [16]byte{}, -1, build(plain(), value)), 12)
	if err != nil {
		return fmt.Errorf("produce after %v: %w", time.Since(started), err)
	}
	if p := resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0]; p.ErrorCode != 0 || p.BaseOffset != i {
		return fmt.Errorf("produce: error %d at offset %d", p.ErrorCode, p.BaseOffset)
	}
	resp, err = c.try(fetchRequest("", id, i), 13)
	if err != nil {
		return fmt.Errorf("fetch: %w", err)
	}
	p := resp.(*kmsg.FetchResponse).Topics[0].Partitions[0]
	if p.ErrorCode != 0 || !bytes.Contains(p.RecordBatches, []byte(value)) {
		return fmt.Errorf("fetch: error %d, %d bytes without the record", p.ErrorCode, len(p.RecordBatches))
	}
	return nil
}

// leave waits until the well-behaved client has completed a few more rounds, then stops it.
func (n *neighbour) leave() {
	n.t.Helper()
	want := n.rounds.Load() + 3
	goesOn := func() bool { return n.rounds.Load() >= want || n.t.Failed() }
	if err := wait.Poll(context.Background(), wait.Limit, wait.True(goesOn)); err != nil {
		n.t.Errorf("waiting for three more rounds of the neighbour: %v", err)
	}
	close(n.done)
	n.ended.Wait()
}

// bad opens a connection for a misbehaving client.
func (v victim) bad() net.Conn {
	v.t.Helper()
	return v.from("6.6.6.6")
}

func (v victim) from(host string) net.Conn {
	v.t.Helper()
	c, err := v.net.Dial(context.Background(), host, v.node.Addr("PLAINTEXT"))
	if err != nil {
		v.t.Fatal(err)
	}
	v.t.Cleanup(func() { c.Close() })
	_ = c.SetDeadline(time.Now().Add(2 * time.Minute)) // generous, for a heavily loaded machine
	return c
}

// sendAndDrain sends bytes, half-closes the connection, and returns everything received until the
// node closes it. It fails the test if the node does not.
func sendAndDrain(t testing.TB, c net.Conn, send []byte) []byte {
	t.Helper()
	go func() { // write concurrently, so that a blocked write does not prevent reading
		_, _ = c.Write(send)
		_ = c.(interface{ CloseWrite() error }).CloseWrite()
	}()
	got, err := io.ReadAll(c)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("after % x the connection stays open", send[:min(len(send), 64)])
	}
	c.Close()
	return got
}

// frame returns a request frame with header version 1 and an arbitrary body.
func frame(key, version int16, correlation int32, body []byte) []byte {
	b := binary.BigEndian.AppendUint32(nil, uint32(10+len(body)))
	b = binary.BigEndian.AppendUint16(b, uint16(key))
	b = binary.BigEndian.AppendUint16(b, uint16(version))
	b = binary.BigEndian.AppendUint32(b, uint32(correlation))
	b = binary.BigEndian.AppendUint16(b, 0xffff)
	return append(b, body...)
}

// flexFrame is like frame but uses header version 2.
func flexFrame(key, version int16, correlation int32, body []byte) []byte {
	return frame(key, version, correlation, append([]byte{0}, body...))
}

// wholeFrames splits the bytes that a node sent into frame payloads. rest is a final, incomplete
// frame.
func wholeFrames(b []byte) (out [][]byte, rest []byte) {
	for len(b) >= 4 && int64(len(b)) >= 4+int64(binary.BigEndian.Uint32(b)) {
		n := 4 + int(binary.BigEndian.Uint32(b))
		out = append(out, b[4:n])
		b = b[n:]
	}
	return out, b
}

// The requests have arrays that claim more elements than the body holds, or valid arrays that
// decode to many times their encoded size.
func TestHugeArrays(t *testing.T) {
	suite.Bulk(t)
	// It computes while other tests wait.
	t.Parallel()
	attackTest(t, map[string]string{"auto.create.topics.enable": "false"}, 1500<<20, func(v victim) { // the limit includes uncollected garbage
		claims := [][]byte{
			{0x7f, 0xff, 0xff, 0xff},       // array length 2^31-1
			{0x00, 0x0f, 0x42, 0x40},       // array length 1,000,000
			{0xa1, 0x8d, 0x06},             // compact array length 100,000
			{0xc1, 0x84, 0x3d},             // compact array length 1,000,000
			{0xff, 0xff, 0xff, 0xff, 0x07}, // compact array length 2^31-2
			{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01},
		}
		every := int16(3) // test every third version
		switch {
		case os.Getenv("OTTLA_SEED") != "": // a soak run
			every = 1
		case suite.Race: // the race detector makes the test ten times slower
			every = 9
		}
		v.eachServed(func(name string, req kmsg.Request, body []byte) {
			if req.GetVersion()%every != 0 {
				return
			}
			claims := claims
			if req.Key() > int16(kmsg.Fetch) {
				claims = claims[:3] // see TestTaggedSectionsThatClaimBillions
			}
			for _, claim := range claims {
				for n := 0; n <= min(len(body), 40); n++ {
					b := append(bytes.Clone(body[:n]), claim...)
					v.respondsOrCloses(name+" with a huge array", requestFrame(req, append(b, make([]byte, 64)...)))
				}
			}
		})
		elements := uint64(900_001)
		sizes := []int{1 << 20, 2<<20 - 100, 16<<20 - 100}
		if suite.Race {
			elements = 90_001
			sizes = []int{200_000}
		}
		for _, k := range v.served() { // as many elements as fit into the largest request
			req := kmsg.RequestForKey(k.ApiKey)
			req.SetVersion(k.MaxVersion)
			for _, size := range sizes {
				if size > 2<<20 && k.ApiKey%10 != int16(kmsg.ListOffsets) { // the same limit rejects these for every API, so a sample is enough
					continue
				}
				body := binary.AppendUvarint(nil, elements)
				body = append(body, bytes.Repeat([]byte{1}, size)...)
				v.respondsOrCloses(kmsg.NameForKey(k.ApiKey)+" full of elements", requestFrame(req, body))
			}
		}
	})
}

// tinyProduce returns a Produce body with many partitions of a few bytes each.
func tinyProduce(parts, topics int) []byte {
	b := []byte{0, 0xff, 0xff, 0, 0, 0, 1} // no transactional id, acks=all, 1 ms
	b = binary.AppendUvarint(b, uint64(topics)+1)
	for range topics {
		b = append(b, 2, 't')
		b = binary.AppendUvarint(b, uint64(parts)+1)
		b = append(b, bytes.Repeat([]byte{0, 0, 0, 0, 1, 0}, parts)...) // partition 0, no records
		b = append(b, 0)
	}
	return append(b, 0)
}

func TestRequestsOfAMillionTinyPartitions(t *testing.T) {
	suite.Bulk(t)
	// Build the requests before the heap is sampled: they take more memory than the node does.
	one := flexFrame(int16(kmsg.Produce), 9, 5, tinyProduce(1_000_000, 1))
	sixteen := flexFrame(int16(kmsg.Produce), 9, 5, tinyProduce(1_000_000, 16))
	attackTest(t, nil, 600<<20, func(v victim) {
		v.respondsOrCloses("produce", one)
		v.respondsOrCloses("produce", sixteen)
	})
}

// Parked fetches that list one partition very many times must not each retain memory for all
// entries.
func TestParkedFetchesOfAMillionPartitions(t *testing.T) {
	suite.Bulk(t)
	attackTest(t, nil, 400<<20, func(v victim) {
		id := v.dial().create("empty", 1)
		req := fetchRequest("", id, 0)
		req.MaxWaitMillis = 1 << 30
		for range 120_000 {
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, req.Topics[0].Partitions[0])
		}
		req.SetVersion(13)
		b := kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)
		var conns []net.Conn
		for range 10 {
			c := v.bad()
			conns = append(conns, c)
			for range 2 {
				if _, err := c.Write(b); err != nil {
					break // the node may close the connection
				}
			}
		}
		for _, c := range conns {
			c.Close()
		}
	})
}

// bomb returns a compressed batch with one record whose value is size zero bytes.
func bomb(t *testing.T, codec batch.Codec, size int) []byte {
	t.Helper()
	var rec []byte
	rec = append(rec, 0, 0, 0, 1) // attributes, timestamp, offset, null key
	rec = binary.AppendVarint(rec, int64(size))
	head := append(binary.AppendVarint(nil, int64(len(rec)+size+1)), rec...)
	var out bytes.Buffer
	out.Write(build(plain(), "x")[:batch.HeaderSize])
	var w io.WriteCloser
	var err error
	switch codec {
	case batch.Gzip:
		w = gzip.NewWriter(&out)
	case batch.Zstd:
		w, err = zstd.NewWriter(&out)
	}
	if err != nil {
		t.Fatal(err)
	}
	_, _ = w.Write(head)
	zeros := make([]byte, 1<<20)
	for n := size; n > 0; n -= len(zeros) {
		_, _ = w.Write(zeros[:min(n, len(zeros))])
	}
	_, _ = w.Write([]byte{0}) // no headers
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	b := batch.Batch(out.Bytes())
	binary.BigEndian.PutUint32(b[8:], uint32(len(b)-batch.LengthEnd))
	binary.BigEndian.PutUint16(b[21:], uint16(codec))
	binary.BigEndian.PutUint32(b[17:], b.ComputeCRC())
	return b
}

func TestCompressedBombs(t *testing.T) {
	suite.Bulk(t)
	gz := bomb(t, batch.Gzip, 512<<20)
	zs := bomb(t, batch.Zstd, 1<<30)
	attackTest(t, nil, 150<<20, func(v victim) {
		c := v.dial()
		c.create("small", 1, "max.decompressed.message.bytes", "1000000")
		for name, b := range map[string][]byte{"gzip": gz, "zstd": zs} {
			p := c.produce("t", 1, b) // within Kafka's default limit; streaming validation needs little memory
			v.t.Logf("%s: %d bytes, %v", name, len(b), kerr.ErrorForCode(p.ErrorCode))
			p = c.produce("small", 1, b)
			if p.ErrorCode != kerr.MessageTooLarge.Code && p.ErrorCode != kerr.InvalidRecord.Code {
				v.t.Errorf("%s: error %d, want that it is too large", name, p.ErrorCode)
			}
		}
	})
}
