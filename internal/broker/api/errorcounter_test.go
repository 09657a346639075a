package api

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func countAll(f *errorCounter, resp kmsg.Response) {
	f.each(resp, func(found failure) { f.add(resp.Key(), found.code) })
}

func TestNestedResponseErrorsAreCounted(t *testing.T) {
	f := newErrorCounter(nil)
	commit := kmsg.NewPtrOffsetCommitResponse()
	topic := kmsg.NewOffsetCommitResponseTopic()
	topic.Partitions = make([]kmsg.OffsetCommitResponseTopicPartition, 3)
	topic.Partitions[0].ErrorCode = kerr.UnknownMemberID.Code
	topic.Partitions[2].ErrorCode = kerr.UnknownMemberID.Code
	commit.Topics = append(commit.Topics, topic)
	countAll(f, commit)
	beat := kmsg.NewPtrHeartbeatResponse()
	countAll(f, beat)
	beat.ErrorCode = kerr.RebalanceInProgress.Code
	countAll(f, beat)
	for _, c := range []struct {
		api, err string
		n        float64
	}{
		{"OffsetCommit", "UNKNOWN_MEMBER_ID", 2},
		{"Heartbeat", "REBALANCE_IN_PROGRESS", 1},
	} {
		if got := testutil.ToFloat64(f.errors.WithLabelValues(c.api, c.err)); got != c.n {
			t.Errorf("%s %s: %v, want %v", c.api, c.err, got, c.n)
		}
	}
	if n := testutil.CollectAndCount(f.errors); n != 2 {
		t.Errorf("%d kinds of errors, want 2", n)
	}
}

// allTopics returns a Metadata response with 1,000 topics of ten partitions each.
func allTopics() *kmsg.MetadataResponse {
	resp := kmsg.NewPtrMetadataResponse()
	resp.Topics = make([]kmsg.MetadataResponseTopic, 1000)
	for i := range resp.Topics {
		resp.Topics[i].Partitions = make([]kmsg.MetadataResponseTopicPartition, 10)
	}
	resp.SetVersion(12)
	return resp
}

func TestCountingErrorsAllocatesNothing(t *testing.T) {
	f := newErrorCounter(nil)
	resp := allTopics()
	if n := testing.AllocsPerRun(100, func() { countAll(f, resp) }); n != 0 {
		t.Errorf("%.0f allocations, want none", n)
	}
}

// BenchmarkErrorsOfMetadata compares the cost of counting a response's errors with the cost of
// encoding it.
func BenchmarkErrorsOfMetadata(b *testing.B) {
	f := newErrorCounter(nil)
	resp := allTopics()
	b.Run("look", func(b *testing.B) {
		for b.Loop() {
			countAll(f, resp)
		}
	})
	var buf []byte
	b.Run("encode", func(b *testing.B) {
		for b.Loop() {
			buf = resp.AppendTo(buf[:0])
		}
	})
}
