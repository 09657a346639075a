package streams_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/internal/graph"
)

// discard is a Context and a Store that keep nothing, so that a benchmark measures the steps alone.
type discard struct {
	topology.Context
	topology.Reader
}

func (d discard) Store(string) topology.Store                     { return d }
func (discard) Partition() int32                                  { return 0 }
func (discard) CacheBytes() int64                                 { return 16 << 20 }
func (discard) Saved() []byte                                     { return nil }
func (discard) Save([]byte) error                                 { return nil }
func (discard) Interrupt() *atomic.Bool                           { return new(atomic.Bool) }
func (discard) Unprovoked()                                       {}
func (discard) ReverseScan(_, _ []byte, _ topology.Visitor) error { return nil }
func (discard) Get([]byte) ([]byte, int64, bool, error)           { return nil, 0, false, nil }
func (discard) Put(_, _ []byte, _ int64) error                    { return nil }
func (discard) Delete([]byte, int64) error                        { return nil }
func (discard) DeleteRange(_, _ []byte, _ int64) error            { return nil }
func (discard) Expire(_, _ []byte) error                          { return nil }

func (discard) EmitFor(int, *topology.Record, []byte, topology.Origin) error { return nil }

// BenchmarkSteps reports the time for one input record, with 1,024 keys and a commit after 16 batches.
func BenchmarkSteps(b *testing.B) {
	windowed := func(p builder) streams.WindowedTable[string, int64] {
		return streams.From(p, streams.NewTopic("l", streams.String, streams.JSON[bid]())).
			GroupByKey().
			Window(streams.Tumbling(10*time.Second, 0)).
			Count("s")
	}
	out := streams.NewTopic("o", streams.WindowedKeys(streams.String, 10*time.Second), streams.Int64)
	for _, c := range []struct {
		name, value string
		build       func(builder)
	}{
		{"split", "to be or not", func(p builder) {
			streams.SelectKey(streams.FlatMapValues(left(p), strings.Fields), func(_, w string) string {
				return w
			}).To(text("o"))
		}},
		{"count", "to", func(p builder) { left(p).GroupByKey().Count("s").Stream().To(numbers("o")) }},
		{"windowed count", bidJSON, func(p builder) { streams.WindowedStream(windowed(p)).To(out) }},
		{
			"coalesced windowed count",
			bidJSON,
			func(p builder) { streams.WindowedStream(windowed(p).Coalesce()).To(out) },
		},
	} {
		b.Run(c.name, func(b *testing.B) {
			p := streams.NewBuilder()
			c.build(p)
			top, err := (*graph.Builder)(p).Topology(graph.Options{})
			must(b, err)
			task, err := top.Subtopologies[0].Open(discard{})
			must(b, err)
			batch := make([]topology.Record, topology.MaxBatch)
			for i := range batch {
				batch[i] = topology.Record{Key: fmt.Append(nil, "key-", i), Value: []byte(c.value)}
			}
			b.ReportAllocs()
			b.ResetTimer()
			for n := 0; n*len(batch) < b.N; n++ {
				for i := range batch {
					batch[i].Timestamp = int64(n) * 100
				}
				must(b, task.Process(0, batch))
				if n%16 == 15 {
					must(b, task.Flush())
				}
			}
		})
	}
}
