package maintain

import (
	"encoding/hex"
	"math/rand/v2"
	"runtime"
	"runtime/metrics"
	"testing"
	"time"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

// peakLiveHeap returns the most memory that a garbage collection has found in use during work.
func peakLiveHeap(work func()) (peak uint64) {
	runtime.GC()
	runtime.GC() // empties the pools
	done := make(chan struct{})
	go func() {
		defer close(done)
		work()
	}()
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for {
		select {
		case <-done:
			return peak
		case <-time.After(time.Millisecond):
			metrics.Read(sample)
			peak = max(peak, sample[0].Value.Uint64())
		}
	}
}

func TestMergeDoesNotHoldItsFilesInMemory(t *testing.T) {
	if !suite.Alone(t) {
		return
	}
	testbed.Require(t)
	const rowsPerFile = 130_000
	const limit = 80 << 20
	f := newFixture(t, "file://"+t.TempDir(), iceberg.Storage{}, "write.parquet.compression-codec", "zstd")
	random := rand.NewChaCha8([32]byte{})
	for range fanIn {
		rows := make([][]any, rowsPerFile)
		for i := range rows {
			noise := make([]byte, 100)
			random.Read(noise)
			rows[i] = []any{int64(i), hex.EncodeToString(noise)}
		}
		f.add(f.write(f.table.Metadata.Schema(), nil, rows...))
	}
	start := time.Now()
	var err error
	peak := peakLiveHeap(func() { err = f.tryStep() })
	bytes, _ := f.head().Total(iceberg.SummaryTotalBytes)
	t.Logf("merged %d MiB in %v, with a live heap of at most %d MiB", bytes>>20, time.Since(start), peak>>20)
	if err != nil || bytes < limit || peak > limit {
		t.Errorf("want a file above and a heap below %d MiB; error: %v", limit>>20, err)
	}
	f.wantFiles(1, 0)
}
