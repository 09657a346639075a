package iceberg

import (
	"runtime"
	"runtime/metrics"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/suite"
)

// watchHeap returns a function that returns the largest live heap since the call.
func watchHeap() (peak func() uint64) {
	runtime.GC()
	stop := make(chan struct{})
	result := make(chan uint64)
	go func() {
		sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		largest := uint64(0)
		for {
			metrics.Read(sample)
			largest = max(largest, sample[0].Value.Uint64())
			select {
			case <-time.After(10 * time.Millisecond):
			case <-stop:
				result <- largest
				return
			}
		}
	}()
	return func() uint64 {
		close(stop)
		return <-result
	}
}

// upsertAll inserts keys, and then updates some all over the table in a new task, which rebuilds the index.
// It returns the heap that this task retains.
func upsertAll(t *testing.T, keys int64) (retained uint64) {
	const (
		commitRows = 500_000
		updates    = 100_000
		// The peak varies with the moments at which the collector runs.
		maxPeakBytes = 128 << 20
	)
	r := newRig(t)
	table := newCapturedTable(t, requiredField("id", connect.TypeInt64), optionalField("v", connect.TypeInt64, nil))
	peak := watchHeap()
	started := time.Now()
	s := r.openUpserts()
	for id := range keys {
		must(t, s.send(table.event("c", id, id)))
		if (id+1)%commitRows == 0 {
			s.write()
		}
	}
	must(t, s.Close())
	inserted := time.Now()

	s = r.openUpserts()
	for i := range int64(updates) {
		must(t, s.send(table.event("u", i*(keys/updates), nil)))
	}
	s.write()
	rows := s.progress().Gauges["table_rows"]
	peakBytes := peak()
	runtime.GC()
	runtime.GC() // the first only ages the pools
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	must(t, s.Close())
	t.Logf("%d keys: %d MB retained, %d MB at the peak; inserts %v, restart and updates %v",
		keys, stats.HeapAlloc>>20, peakBytes>>20,
		inserted.Sub(started).Round(time.Millisecond), time.Since(inserted).Round(time.Millisecond))
	if rows != float64(keys) || peakBytes > maxPeakBytes {
		t.Errorf("got %v rows and a peak of %d MB", rows, peakBytes>>20)
	}
	return stats.HeapAlloc
}

func TestUpsertMemoryDoesNotGrowWithTheKeys(t *testing.T) {
	suite.Slow(t)
	const keys = 1_000_000
	few := upsertAll(t, keys)
	// The index's cache need not be full. Two bytes for each key would exceed the margin.
	const margin = 16 << 20
	if many := upsertAll(t, 10*keys); many > few+margin {
		t.Errorf("ten times the keys take %d MB instead of %d MB", many>>20, few>>20)
	}
}
