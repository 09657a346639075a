package browse

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/suite"
)

// logs are partitions in memory. A fetch returns up to batch records.
type logs struct {
	records [][]kgo.Record
	batch   int
	fetches atomic.Int64
}

func (l *logs) fetch(_ context.Context, p int32, from int64, _ int) (found []*Record, next int64, _ error) {
	l.fetches.Add(1)
	rest := l.records[p][sort.Search(len(l.records[p]), func(i int) bool { return l.records[p][i].Offset >= from }):]
	if len(rest) == 0 {
		return nil, math.MaxInt64, nil
	}
	for _, r := range rest[:min(l.batch, len(rest))] {
		found = append(found, &Record{Record: r})
		next = r.Offset + 1
	}
	return found, next, nil
}

type place struct {
	partition int32
	offset    int64
}

// readPages reads everything, with a new Reader and an encoded cursor for each page.
func readPages(t *testing.T, l *logs, c Cursor, newest bool, size int) (all []place) {
	t.Helper()
	for {
		r := NewReader(l.fetch, c, newest)
		for range size {
			record, err := r.Next(t.Context())
			if err != nil {
				t.Fatal(err)
			} else if record == nil {
				return all
			}
			all = append(all, place{record.Partition, record.Offset})
		}
		var err error
		if c, err = ParseCursor(r.Cursor().String()); err != nil {
			t.Fatal(err)
		}
	}
}

// merge is the specification of the order: the best of the partitions' next records, again and again.
func merge(left [][]kgo.Record, newest bool) (all []place) {
	for {
		var best *kgo.Record
		for _, records := range left {
			if len(records) == 0 {
				continue
			}
			if r := &records[len(records)-1]; newest && (best == nil || !r.Timestamp.Before(best.Timestamp)) {
				best = r
			} else if r := &records[0]; !newest && (best == nil || r.Timestamp.Before(best.Timestamp)) {
				best = r
			}
		}
		if best == nil {
			return all
		}
		all = append(all, place{best.Partition, best.Offset})
		if newest {
			left[best.Partition] = left[best.Partition][:len(left[best.Partition])-1]
		} else {
			left[best.Partition] = left[best.Partition][1:]
		}
	}
}

func TestPagingNeitherSkipsNorRepeats(t *testing.T) {
	suite.Bulk(t)
	large := make([]byte, 400_000)
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 1))
		l := &logs{batch: 1 + rng.IntN(9)}
		c := Cursor{}
		var inside [][]kgo.Record
		for p := range int32(1 + rng.IntN(6)) {
			var records []kgo.Record
			var offset int64
			for i := range rng.IntN(60) {
				offset += []int64{1, 1, 1, 1, 2, 1000, 1 << 33}[rng.IntN(7)]
				records = append(records, kgo.Record{
					Partition: p,
					Offset:    offset,
					Timestamp: time.UnixMilli(int64(i + rng.IntN(5))),
					Value:     large[:len(large)*(rng.IntN(12)/11)],
				})
			}
			r := Range{p, rng.Int64N(3), offset + 3 - rng.Int64N(6)}
			l.records = append(l.records, records)
			c.Ranges = append(c.Ranges, r)
			inside = append(inside, slices.DeleteFunc(slices.Clone(records), func(k kgo.Record) bool {
				return k.Offset < r.Low || k.Offset >= r.High
			}))
		}
		for _, newest := range []bool{true, false} {
			want := merge(slices.Clone(inside), newest)
			for _, size := range []int{7, 1000} {
				if got := readPages(t, l, c, newest, size); !slices.Equal(got, want) {
					t.Fatalf("seed %d, newest %v, pages of %d:\n got %v\nwant %v", seed, newest, size, got, want)
				}
			}
		}
	}
}

func TestAGapBeforeManyRecordsTakesFewFetches(t *testing.T) {
	l := &logs{records: make([][]kgo.Record, 1), batch: 100}
	value := make([]byte, 10_000)
	for offset := range int64(100_000) {
		l.records[0] = append(l.records[0], kgo.Record{Offset: offset, Value: value})
	}
	r, err := NewReader(l.fetch, Cursor{Ranges: []Range{{0, 0, 1_000_000}}}, true).Next(t.Context())
	if err != nil || r.Offset != 99_999 || l.fetches.Load() > 100 {
		t.Errorf("got offset %d after %d fetches: %v", r.Offset, l.fetches.Load(), err)
	}
}

func TestInvalidCursors(t *testing.T) {
	for _, text := range []string{"", "!", "Ag", "AAE", Cursor{Ranges: []Range{{1, 0, 1}, {1, 0, 1}}}.String()} {
		if c, err := ParseCursor(text); err == nil {
			t.Errorf("%q gives %v", text, c)
		}
	}
}
