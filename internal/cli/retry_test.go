package cli_test

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// failTwice makes the proxy apply fail to the next two responses of type R.
func failTwice[R kmsg.Response](p *proxy, fail func(R)) {
	var seen atomic.Int32
	changing(p, func(r R) {
		if seen.Add(1) <= 2 {
			fail(r)
		}
	})
}

func TestCommandsRetryTheTransientErrorOfOneItem(t *testing.T) {
	t.Parallel()
	s, p := behindProxy(t, "offsets.topic.num.partitions", "1")
	want := func(line, stdout string) {
		t.Helper()
		s.want(line+" -b "+p.addr, 0, stdout, ".*")
	}
	want("topic create t", "created.*")
	if _, stderr, code := s.feed(t.Context(), strings.NewReader("a\nb\n"), "produce", "t"); code != 0 {
		t.Fatal(stderr)
	}

	for _, c := range []struct{ line, stdout string }{
		{"consume t --end", "a\nb\n"},
		{"group reset-offsets g --topic t --to-offset 1 --execute", ".*"},
		{"group describe g -o {lag}", "1\n"},
		{"topic delete-records t --before 0", "t\t0\t0\n"},
	} {
		failTwice(p, func(r *kmsg.ListOffsetsResponse) { // as just after an election
			r.Topics[0].Partitions[0].ErrorCode = kerr.OffsetNotAvailable.Code
		})
		want(c.line, c.stdout)
	}

	failTwice(p, func(r *kmsg.DeleteRecordsResponse) {
		r.Topics[0].Partitions[0].ErrorCode = kerr.RequestTimedOut.Code
	})
	want("topic delete-records t --before 1", "t\t0\t1\n")

	failTwice(p, func(r *kmsg.OffsetCommitResponse) { r.Topics[0].Partitions[0].ErrorCode = kerr.RequestTimedOut.Code })
	want("group reset-offsets g --topic t --to-latest --execute", ".*")

	failTwice(p, func(r *kmsg.DescribeQuorumResponse) {
		r.Topics[0].Partitions[0].ErrorCode = kerr.NotLeaderForPartition.Code
	})
	want("cluster health", "the cluster is healthy.*")
}
