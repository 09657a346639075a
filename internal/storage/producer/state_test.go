package producer

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// The encoding must match Apache Kafka's producer snapshot format, field by field.
func TestSnapshotBytes(t *testing.T) {
	ps := &State{}
	b := produced(7, 2, 10, 3, 1000)
	b.SetBaseOffset(40)
	ps.Apply(b)
	x := transacted(1, 5, 0, 2, 77)
	x.SetBaseOffset(50)
	ps.Apply(x)
	got := encode(ps)
	want := []byte{0, 1, 0, 0, 0, 0}
	want = binary.BigEndian.AppendUint32(want, 2)
	for _, e := range []struct {
		id          int64
		epoch       int16
		seq         int32
		last        int64
		delta       int32
		timestamp   int64
		coordinator int32
		txn         int64
	}{{1, 5, 1, 51, 1, 78, -1, 50}, {7, 2, 12, 42, 2, 1002, -1, -1}} {
		want, _ = binary.Append(want, binary.BigEndian, e)
	}
	binary.BigEndian.PutUint32(want[2:], crc32.Checksum(want[6:], crc32.MakeTable(crc32.Castagnoli)))
	if !bytes.Equal(got, want) || len(got) != 10+2*46 {
		t.Errorf("got  %x\nwant %x", got, want)
	}
	if empty := encode(&State{}); len(empty) != 10 {
		t.Errorf("empty snapshot has %d bytes, Kafka's has 10", len(empty))
	}
}

func FuzzSnapshot(f *testing.F) {
	ps := &State{}
	for i := range int64(3) {
		b := transacted(i, 3, int32(i), 2, 10)
		b.SetBaseOffset(model.Offset(10 * i))
		ps.Apply(b)
	}
	f.Add(encode(ps))
	f.Add(encode(&State{}))
	f.Add([]byte{0, 1, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, b []byte) {
		ps, err := decode(b)
		if err != nil {
			return
		}
		// Decoding merges duplicate producer IDs and normalizes invalid values, so only the second
		// round trip must be stable.
		once := encode(ps)
		again, err := decode(once)
		if err != nil || !bytes.Equal(encode(again), once) {
			t.Errorf("%x became %x: %v", b, once, err)
		}
		ps.Begin()
		next := produced(1, 3, 5, 1, 1)
		_ = ps.Check(next)
		ps.Apply(next)
		ps.Rollback()
		if !bytes.Equal(encode(ps), once) {
			t.Error("rollback left something")
		}
	})
}

func encode(ps *State) []byte { return format.AppendSnapshot(nil, ps.Snapshot()) }

func decode(b []byte) (*State, error) {
	entries, err := format.ParseSnapshot(b)
	ps := new(State)
	ps.Restore(entries)
	return ps, err
}

// produced builds a batch of an idempotent producer.
func produced(id int64, epoch int16, seq int32, n int, ts int64) batch.Batch {
	o := batch.BuilderOptions{Producer: model.Producer{ID: id, Epoch: epoch}, Sequence: seq}
	return build(o, n, ts, fmt.Sprintf("p%d-%d", id, seq))
}

// transacted builds a transactional batch.
func transacted(id int64, epoch int16, seq int32, n int, ts int64) batch.Batch {
	o := batch.BuilderOptions{Producer: model.Producer{ID: id, Epoch: epoch}, Sequence: seq, Transactional: true}
	return build(o, n, ts, fmt.Sprintf("t%d-%d", id, seq))
}

func build(o batch.BuilderOptions, n int, ts int64, text string) batch.Batch {
	var b batch.Builder
	b.Reset(o)
	for i := range n {
		b.Add(ts+int64(i), fmt.Appendf(nil, "k%d", i), []byte(text))
	}
	out, err := b.Build()
	if err != nil {
		panic(err)
	}
	return slices.Clone(out)
}
