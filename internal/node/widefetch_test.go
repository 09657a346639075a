package node_test

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"runtime"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/test/suite"
)

// wideValue returns the value of the record that wide writes to a partition.
func wideValue(partition int32, size int) string {
	return strings.Repeat(string('a'+partition%26), size)
}

// wide starts a node with a topic of many partitions, and returns a sessionless Fetch request for
// all of them.
func wide(t *testing.T, partitions int32, size int) (dial func() net.Conn, frame []byte) {
	dial, _ = hotNode(t, nil)
	c := client{t, wire.NewClient(dial(), wire.ClientConfig{})}
	defer c.c.Close()
	c.create("wide", partitions)
	c.awaitOpen("wide", partitions)
	fetch := fetchRequest("wide", [16]byte{}, 0)
	part := fetch.Topics[0].Partitions[0]
	fetch.MaxBytes = 50 << 20
	fetch.Topics[0].Partitions = nil
	for p := range partitions {
		req := produceRequest("wide", [16]byte{}, -1, build(plain(), wideValue(p, size)))
		req.Topics[0].Partitions[0].Partition = p
		part.Partition = p
		if code := do[*kmsg.ProduceResponse](c, req, 9).Topics[0].Partitions[0].ErrorCode; code != 0 {
			t.Fatalf("partition %d: error %d", p, code)
		}
		fetch.Topics[0].Partitions = append(fetch.Topics[0].Partitions, part)
	}
	fetch.SetVersion(11)
	return dial, kmsg.NewRequestFormatter().AppendRequest(nil, fetch, 1)
}

func TestAFetchOfManyPartitionsAllocatesNothing(t *testing.T) {
	suite.Bulk(t)
	if !suite.Alone(t) {
		return
	}
	if suite.Race {
		t.Skip("the race detector empties pools")
	}
	dial, frame := wide(t, 40, 10)
	c := dial()
	reply := make([]byte, 1<<20)
	const requests = 16 * window
	n := fewestAllocs(func() {
		if err := exchange(c, frame, requests, reply); err != nil {
			t.Fatal(err)
		}
	})
	if n/requests > 0.5 {
		t.Errorf("%.2f allocations a request, want none", n/requests)
	}
}

// Chunks that are too small for sendfile add up. They must stay in their files until the client
// reads the response.
func TestSlowReadersOfManyPartitionsHoldLittleMemory(t *testing.T) {
	suite.Bulk(t)
	if !suite.Alone(t) {
		return
	}
	const (
		readers    = 5
		partitions = 200
		size       = 60_000
	)
	dial, frame := wide(t, partitions, size)
	live := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := live()
	var c net.Conn
	var length int32
	for range readers {
		c = dial()
		if _, err := c.Write(frame); err != nil {
			t.Fatal(err)
		}
		if err := binary.Read(c, binary.BigEndian, &length); err != nil {
			t.Fatal(err)
		}
	}
	if held := (live() - before) / readers; held > partitions*size/3 {
		t.Errorf("an answer of %d bytes holds %d while it waits", length, held)
	}
	payload := make([]byte, length)
	resp := kmsg.FetchResponse{Version: 11}
	if _, err := io.ReadFull(c, payload); err != nil {
		t.Fatal(err)
	}
	if err := resp.ReadFrom(payload[4:]); err != nil || len(resp.Topics[0].Partitions) != partitions {
		t.Fatalf("the answer has not all %d partitions: %v", partitions, err)
	}
	for _, p := range resp.Topics[0].Partitions {
		if !bytes.Contains(p.RecordBatches, []byte(wideValue(p.Partition, size))) {
			t.Fatalf("partition %d: its record is not among %d bytes, error %d",
				p.Partition, len(p.RecordBatches), p.ErrorCode)
		}
	}
}
