package node_test

import (
	"encoding/binary"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
)

// Kafka guarantees that a connection's requests are processed in order. A ListOffsets or Fetch that
// is pipelined after a Produce must see its records, however slow the disk is.
func TestRequestsPipelinedAfterAProduceSeeItsRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.Inject(vfs.NewMem())
		f := start(t, disk, nil)
		id := f.dial().create("t", 1)
		disk.Add(vfs.Rule{Kind: vfs.OpSync, Path: "*.log", Delay: 100 * time.Millisecond})
		end := kmsg.NewPtrListOffsetsRequest()
		lt := kmsg.NewListOffsetsRequestTopic()
		lp := kmsg.NewListOffsetsRequestTopicPartition()
		lp.Timestamp = -1
		lt.Topic = "t"
		lt.Partitions = append(lt.Partitions, lp)
		end.ReplicaID = -1
		end.Topics = append(end.Topics, lt)
		read := fetchRequest("", id, 0)
		read.MaxWaitMillis = 0
		read.MinBytes = 0
		var b []byte
		for n, r := range []struct {
			req     kmsg.Request
			version int16
		}{
			{produceRequest("t", id, -1, build(plain(), "x")), 12},
			{end, 7},
			{produceRequest("t", id, 1, build(plain(), "y")), 12},
			{read, 13},
		} {
			r.req.SetVersion(r.version)
			b = append(b, kmsg.NewRequestFormatter().AppendRequest(nil, r.req, int32(n))...)
		}
		raw, err := f.net.Dial(t.Context(), "10.0.0.1", f.node.Addr("PLAINTEXT"))
		if err != nil {
			t.Fatal(err)
		}
		defer raw.Close()
		if _, err := raw.Write(b); err != nil {
			t.Fatal(err)
		}
		response := func(resp kmsg.Response, version int16) {
			t.Helper()
			var size [4]byte
			if _, err := io.ReadFull(raw, size[:]); err != nil {
				t.Fatal(err)
			}
			p := make([]byte, binary.BigEndian.Uint32(size[:]))
			if _, err := io.ReadFull(raw, p); err != nil {
				t.Fatal(err)
			}
			resp.SetVersion(version)
			if err := resp.ReadFrom(p[5:]); err != nil {
				t.Fatal(err)
			}
		}
		response(kmsg.NewPtrProduceResponse(), 12)
		ends := kmsg.NewPtrListOffsetsResponse()
		response(ends, 7)
		if got := ends.Topics[0].Partitions[0]; got.ErrorCode != 0 || got.Offset != 1 {
			t.Errorf("the end is %d, error %d; want 1", got.Offset, got.ErrorCode)
		}
		response(kmsg.NewPtrProduceResponse(), 12)
		found := kmsg.NewPtrFetchResponse()
		response(found, 13)
		if got := found.Topics[0].Partitions[0]; got.HighWatermark != 2 {
			t.Errorf("the high watermark is %d, want 2", got.HighWatermark)
		}
	})
}
