package storage

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/sys/vfs"
)

// BenchmarkCompaction measures one compaction of a fully dirty 64 MiB log, in log bytes per second.
// Every byte is read twice. keys is the number of distinct keys: with few, nearly all records are
// removed, and with many, nearly all are kept. It uses real files in b.TempDir and syncs the
// output.
func BenchmarkCompaction(b *testing.B) {
	for _, value := range []int{100, 1000} {
		for _, keys := range []int{1000, 1 << 30} {
			for _, codec := range []batch.Codec{batch.None, batch.LZ4, batch.Zstd} {
				b.Run(fmt.Sprintf("value=%d/keys=%d/%v", value, keys, codec), func(b *testing.B) {
					benchCompaction(b, value, keys, codec)
				})
			}
		}
	}
}

func benchCompaction(b *testing.B, value, keys int, codec batch.Codec) {
	const size = 64 << 20
	rng := rand.New(rand.NewPCG(1, 1))
	codecs := batch.NewCodecs()
	text := make([]byte, value)
	b.ReportAllocs()
	var total int64
	for b.Loop() {
		b.StopTimer()
		c := testLogDirConfig(vfs.OS())
		c.Path = b.TempDir()
		f, err := OpenLogDir(c)
		if err != nil {
			b.Fatal(err)
		}
		l := openPart(b, f, LogConfig{Compact: true, SegmentBytes: 16 << 20, FlushMessages: Never})
		o := batch.Plain(0, 0)
		o.Codec = codec
		w := codecs.NewBuilder(o)
		for raw := 0; raw < size; {
			w.Reset(o)
			for w.Size() < 16<<10 {
				for i := range text {
					text[i] = "abcdefghijklmnop"[rng.IntN(16)]
				}
				w.Add(1, fmt.Appendf(nil, "key-%010d", rng.IntN(keys)), text)
			}
			raw += w.Size()
			out, err := w.Build()
			if err != nil {
				b.Fatal(err)
			}
			lead(b, l, out)
		}
		if err := l.do(func(l *Log) error { return l.roll(l.EndOffset(), l.EndOffset()) }); err != nil {
			b.Fatal(err)
		}
		if err := l.Sync(context.Background()); err != nil {
			b.Fatal(err)
		}
		total += l.Size()
		cl := f.NewCleaner(CleanerConfig{})
		d, err := cl.Inspect(l, compacting(), l.EndOffset(), time.UnixMilli(10))
		if err != nil || !d.Due {
			b.Fatal(d, err)
		}
		b.StartTimer()
		if _, err := cl.Clean(context.Background(), l, compacting(), d, time.UnixMilli(10)); err != nil {
			b.Fatal(err)
		}
		b.StopTimer()
		closeLogDir(b, f)
		b.StartTimer()
	}
	b.ReportMetric(float64(total)/1e6/b.Elapsed().Seconds(), "MB/s")
}

// BenchmarkKeyMap measures the per-record cost of each compaction pass: one hash and one map
// access.
func BenchmarkKeyMap(b *testing.B) {
	keys := make([][]byte, 1<<16)
	for i := range keys {
		keys[i] = fmt.Appendf(nil, "key-%010d", i)
	}
	m := newKeyMap(128<<20, 0)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		if !m.put(keys[i%len(keys)], 7) {
			b.Fatal("full")
		}
	}
}
