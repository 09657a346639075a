package dump

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/sys/vfs"
)

// dumpNames lists a path for each supported file type and kind of log.
var dumpNames = []string{
	"/d/00000000000000000000.log",
	"/__cluster_metadata-0/00000000000000000000.log",
	"/__cluster_metadata-0/raft/00000000000000000000.log",
	"/d/00000000000000000000-0000000000.checkpoint",
	"/d/00000000000000000000.index",
	"/d/00000000000000000000.timeindex",
	"/d/00000000000000000000.txnindex",
	"/d/00000000000000000000.snapshot",
	"/d/leader-epoch-checkpoint",
	"/d/recovery-point-offset-checkpoint",
	"/d/partition.metadata",
	"/d/meta.properties",
	"/d/.kafka_cleanshutdown",
	"/d/quorum-state",
	"/d/ottla-quorum-state",
	"/__consumer_offsets-7/00000000000000000000.log", "/__transaction_state-7/00000000000000000000.log",
}

// FuzzDump dumps arbitrary bytes as each file type. It checks that the dump does not panic, reports
// bad input as corruption instead of returning an error, and prints only valid JSON lines.
func FuzzDump(f *testing.F) {
	seal := func(o batch.BuilderOptions, kvs ...[]byte) batch.Batch {
		var b batch.Builder
		b.Reset(o)
		for i := 0; i < len(kvs); i += 2 {
			b.Add(100, kvs[i], kvs[i+1])
		}
		out, err := b.Build()
		if err != nil {
			f.Fatal(err)
		}
		return bytes.Clone(out)
	}
	topic := record.NewTopicRecord()
	topic.Name = "orders"
	framed := record.AppendFramed(nil, topic, 0)
	metadata := seal(batch.Plain(0, 0), nil, framed)
	control := batch.BuilderOptions{Producer: model.NoProducer, Sequence: -1, Control: true}
	f.Add(byte(0), []byte(batch.EndTxnMarker(model.Producer{ID: 1}, true, 2, 3)))
	f.Add(byte(0), []byte(seal(batch.Plain(0, 0), []byte("k"), []byte(`{"a": 1}`))))
	f.Add(byte(1), []byte(metadata))
	f.Add(byte(1), []byte(seal(control, batch.ControlKey(batch.LeaderChange),
		record.NewLeaderChangeMessage().Append(nil, 1))))
	f.Add(byte(2), []byte(seal(batch.Plain(0, 1), nil, metadata)))
	f.Add(byte(3), []byte(seal(control, batch.ControlKey(batch.SnapshotHeader),
		record.NewSnapshotHeaderRecord().Append(nil, 0))))
	f.Add(byte(4), []byte{0, 0, 0, 4, 0, 0, 0, 86})
	f.Add(byte(7), append([]byte{0, 1, 0x48, 0x67, 0x4b, 0xc7}, 0, 0, 0, 0))
	f.Add(
		byte(13),
		[]byte(`{"leaderId":1,"leaderEpoch":1,"votedId":-1,"currentVoters":[{"voterId":1}],"data_version":0}`),
	)
	f.Add(byte(14), append([]byte("OQS1\x00\x00\x00\x18\x00\x00\x00\x00"), make([]byte, 40)...))
	offset := kmsg.OffsetCommitKey{Version: 1, Group: "billing", Topic: "orders"}
	group := kmsg.GroupMetadataKey{Version: 2, Group: "billing"}
	members := kmsg.GroupMetadataValue{
		Version:      3,
		ProtocolType: "consumer",
		Members:      []kmsg.GroupMetadataValueMember{{MemberID: "m"}},
	}
	member := record.ConsumerGroupMemberMetadataKey{GroupID: "audit", MemberID: "m"}
	f.Add(byte(15), []byte(seal(
		batch.Plain(0, 0),
		offset.AppendTo(nil),
		(&kmsg.OffsetCommitValue{Version: 4}).AppendTo(nil),
		group.AppendTo(nil),
		members.AppendTo(nil),
	)))
	f.Add(byte(15), []byte(seal(
		batch.Plain(0, 0),
		member.Append([]byte{0, 5}, 0),
		record.NewConsumerGroupMemberMetadataValue().Append([]byte{0, 0}, 0),
	)))
	txn := kmsg.TxnMetadataKey{TransactionalID: "till"}
	f.Add(byte(16), []byte(seal(batch.Plain(0, 0), txn.AppendTo(nil),
		(&kmsg.TxnMetadataValue{Version: 1}).AppendTo(nil))))
	f.Fuzz(func(t *testing.T, kind byte, data []byte) {
		name := dumpNames[int(kind)%len(dumpNames)]
		fsys := vfs.NewMem()
		for _, n := range []string{name, "/d/00000000000000000000.log"} { // an index is verified against its segment, so write both
			put(t, fsys, n, data)
			if size, err := batch.Peek(data); err == nil && size == len(data) && size >= batch.HeaderSize { // correct the CRC, which the fuzzer cannot guess
				fixed := batch.Batch(bytes.Clone(data))
				sum := fixed.ComputeCRC()
				fixed[17] = byte(sum >> 24)
				fixed[18] = byte(sum >> 16)
				fixed[19] = byte(sum >> 8)
				fixed[20] = byte(sum)
				put(t, fsys, n, fixed)
			}
		}
		for _, flags := range []Options{
			{Encoding: "text", Records: true},
			{Encoding: "json", JSON: true, Records: true, Verify: true},
			{Encoding: "hex", JSON: true, Verify: true, Metadata: true},
		} {
			var out bytes.Buffer
			d := newDumper(fsys, &out, flags)
			if err := d.file(name, int64(len(data))); err != nil {
				t.Fatalf("%+v: %v", flags, err)
			}
			if err := d.out.Flush(); err != nil {
				t.Fatal(err)
			}
			for line := range strings.Lines(out.String()) {
				if flags.JSON && !json.Valid([]byte(line)) {
					t.Fatalf("not JSON: %s", line)
				}
			}
		}
	})
}

func put(t *testing.T, fsys vfs.FS, name string, data []byte) {
	t.Helper()
	if err := fsys.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt(data, 0); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}
