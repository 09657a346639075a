package kafka

import (
	"context"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
)

// readCompacted reads a history of offsets 0 to 2 from a log that lacks some offsets and grows by three records
// whenever its end is listed.
func readCompacted(t *testing.T, latest bool, removed func(offset int64) bool) (offsets []int64, err error) {
	t.Helper()
	leader := func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
		fetchReq, isFetch := req.(*kmsg.FetchRequest)
		if !isFetch { // an extension validates its position
			partitions := []kmsg.OffsetForLeaderEpochResponseTopicPartition{{EndOffset: math.MaxInt64}}
			topics := []kmsg.OffsetForLeaderEpochResponseTopic{{Topic: "t", Partitions: partitions}}
			return &kmsg.OffsetForLeaderEpochResponse{Topics: topics}, nil
		}
		p := &fetchReq.Topics[0].Partitions[0]
		for removed(p.FetchOffset) {
			p.FetchOffset++
		}
		return nextRecords(ctx, req)
	}
	r := openReader(t, time.Minute, func() []fetch.Leader { return []fetch.Leader{{}} }, leader)
	defer func() { r.fetcher.Close() }()
	r.Latest = latest
	r.extension.ends = func(_ context.Context, count int) (historyEnd, error) {
		return historyEnd{lastStable: map[int32]int64{0: int64(3 + 3*count)}}, nil
	}
	for {
		f, err := r.Poll(t.Context())
		for _, record := range f.Records {
			offsets = append(offsets, record.Offset)
		}
		if err != nil || f.Remaining == 0 {
			return offsets, err
		}
	}
}

func TestCompactionExtendsTheHistoryOfATable(t *testing.T) {
	for name, c := range map[string]struct {
		latest        bool
		removed, want []int64
	}{
		"nothing removed":        {true, nil, []int64{0, 1, 2}},
		"not a table":            {false, []int64{1}, []int64{0, 2}},
		"once":                   {true, []int64{1}, []int64{0, 2, 3, 4, 5}},
		"across the end":         {true, []int64{2, 3}, []int64{0, 1, 4, 5, 6, 7, 8}},
		"again in the extension": {true, []int64{0, 4}, []int64{1, 2, 3, 5, 6, 7, 8}},
	} {
		got, err := readCompacted(t, c.latest, func(offset int64) bool { return slices.Contains(c.removed, offset) })
		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, %v; want %v", name, got, err, c.want)
		}
	}
}

func TestCompactionThatStaysAheadFailsTheQuery(t *testing.T) {
	_, err := readCompacted(t, true, func(offset int64) bool { return offset%3 == 1 })
	if err == nil || !strings.Contains(err.Error(), "min.compaction.lag.ms") {
		t.Errorf("got %v", err)
	}
}
