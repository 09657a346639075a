package format

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// Any input that a decoder accepts must survive a round trip through its encoder.

var (
	testTopic   = model.UUID{1: 7, 15: 9}
	testCluster = model.ClusterID("any words")
)

func FuzzEpochs(f *testing.F) {
	f.Add([]byte("0\n1\n0 9\n"))
	f.Add([]byte("0\n3\n0 0\n4 10\n7 10\n"))
	f.Add([]byte("0\n2\n5 0\n4 10\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		got, err := ParseEpochs(text)
		if err != nil {
			return
		}
		again, err := ParseEpochs(AppendEpochs(nil, got))
		if err != nil || !slices.Equal(got, again) {
			t.Errorf("%v became %v: %v", got, again, err)
		}
	})
}

func FuzzOffsets(f *testing.F) {
	f.Add([]byte("0\n2\norders 0 4711\norders 1 12\n"))
	f.Add([]byte("0\n0\n"))
	f.Add([]byte(""))
	f.Add([]byte("0\n1\na 99999999999 1\n"))
	f.Add([]byte("1\n1\na 1 1\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		got, err := ParseOffsets(text)
		if err != nil {
			return
		}
		again, err := ParseOffsets(AppendOffsets(nil, got))
		if err != nil || !maps.Equal(got, again) {
			t.Errorf("%v became %v: %v", got, again, err)
		}
	})
}

func FuzzTopicID(f *testing.F) {
	f.Add(AppendTopicID(nil, testTopic))
	f.Add([]byte("version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAA"))
	f.Add([]byte("topic_id:\nversion"))
	f.Fuzz(func(t *testing.T, text []byte) {
		id, err := ParseTopicID(text)
		if err != nil {
			return
		}
		if again, err := ParseTopicID(AppendTopicID(nil, id)); err != nil || again != id {
			t.Errorf("%v became %v: %v", id, again, err)
		}
	})
}

func FuzzMeta(f *testing.F) {
	f.Add(AppendMeta(nil, Meta{ClusterID: testCluster, NodeID: 5, DirectoryID: testTopic}, time.UnixMilli(0)))
	f.Add([]byte("version=1\ncluster.id=x\n"))
	f.Add([]byte("a=${a}\nversion=1"))
	f.Fuzz(func(t *testing.T, text []byte) {
		m, err := ParseMeta(text)
		if err != nil {
			return
		}
		if again, err := ParseMeta(AppendMeta(nil, m, time.UnixMilli(1))); err != nil || again != m {
			t.Errorf("%v became %v: %v", m, again, err)
		}
	})
}

func FuzzTxnIndex(f *testing.F) {
	f.Add(AppendTxn(AppendTxn(nil, AbortedTxn{3, 12, 13, 14}), AbortedTxn{4, 1, 20, 3}))
	f.Add(make([]byte, TxnEntrySize))
	f.Fuzz(func(t *testing.T, b []byte) {
		txns, err := ParseTxns(b)
		if err != nil {
			return
		}
		var again []byte
		for _, x := range txns {
			again = AppendTxn(again, x)
		}
		if !bytes.Equal(again, b) {
			t.Errorf("%x became %x", b, again)
		}
	})
}

// plain builds a batch of n records without a producer ID. The text argument supplies their
// content.
func plain(n int, ts int64, text string) batch.Batch {
	return build(batch.Plain(0, 0), n, ts, text)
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
