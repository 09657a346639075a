package remote

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/broker/tiered"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/tier/segment"
)

// bigRecord makes a block have three batches, and a chunk about 42.
const bigRecord = 100_000

// run runs a test in a bubble, where waiting takes no real time.
func run(t *testing.T, props map[string]string, test func(t *testing.T, f *fixture)) {
	synctest.Test(t, func(t *testing.T) { test(t, newFixture(t, props)) })
}

// randomChain fills the chain with segments that overlap, as those of different leaders do, and that have
// gaps. It returns the batches that the chain uses.
func randomChain(f *fixture, rng *rand.Rand) (used []batch.Batch) {
	var all []batch.Batch
	var next model.Offset
	for range 400 {
		var timestamps []int64
		for range 1 + rng.IntN(4) {
			timestamps = append(timestamps, int64(next)+rng.Int64N(200))
		}
		b := f.build(batch.Plain(next, model.Epoch(next/300)), rng.IntN(1<<rng.IntN(16)), timestamps...)
		all = append(all, b)
		next = b.NextOffset() + model.Offset(rng.IntN(5)/4*3)
	}
	const overlap = 5
	for first := 0; first+100 < len(all); first += 100 {
		f.add(f.put(all[max(0, first-overlap):first+100+overlap]), all[first+100].BaseOffset())
		used = all[:first+100]
	}
	f.spill(1)
	f.spill(2)
	return used
}

func TestReadSelectsLikeALocalLog(t *testing.T) {
	run(t, nil, func(t *testing.T, f *fixture) {
		rng := rand.New(rand.NewPCG(1, 2))
		used := randomChain(f, rng)
		for range 500 {
			q := fetchAt(model.Offset(rng.Int64N(int64(f.chain.End))))
			q.Limit = q.From + 1 + model.Offset(rng.IntN(500))
			q.MaxBytes = 1 + rng.Int64N(1<<rng.IntN(21))
			q.MinOne = rng.IntN(2) == 0
			if q.Summarize = rng.IntN(2) == 0; q.Summarize {
				q.Through = q.From + model.Offset(rng.IntN(50))
			}
			first := slices.IndexFunc(used, func(b batch.Batch) bool { return b.LastOffset() >= q.From })
			got := f.try(q)
			if first < 0 {
				continue
			}
			var want []model.Offset
			var size int64
			for i := first; i < len(used) && i/100 == first/100; i++ {
				size += int64(len(used[i]))
				tooLarge := size > q.MaxBytes && (i > first || !q.MinOne)
				if tooLarge || used[i].LastOffset() >= q.Limit || i > first && used[i-1].LastOffset() >= q.Through {
					break
				}
				want = append(want, used[i].BaseOffset())
			}
			bases, _ := f.offsets(got)
			if !slices.Equal(bases, want) || q.Summarize && len(got.Batches) != len(want) {
				t.Fatalf("%+v: got the batches %v and %d summaries, want %v", q, bases, len(got.Batches), want)
			}
			for i, b := range got.Batches { // a share group's fixed delay counts from the timestamp
				if stored := used[first+i].MaxTimestamp(); b.MaxTimestamp != stored {
					t.Fatalf("%+v: batch %d has the timestamp %d, want %d", q, i, b.MaxTimestamp, stored)
				}
			}
		}
	})
}

func TestGapAtTheEndContinuesInTheLocalLog(t *testing.T) {
	run(t, nil, func(t *testing.T, f *fixture) {
		f.add(f.put([]batch.Batch{f.build(batch.Plain(0, 0), 1, 1)}), 10)
		if got := f.try(fetchAt(1)); got.ContinueAt != 10 || got.Chunk.Len() != 0 {
			t.Errorf("got %+v, want to continue at 10", got)
		}
	})
}

func TestAbortedTransactions(t *testing.T) {
	run(t, nil, func(t *testing.T, f *fixture) {
		var batches []batch.Batch
		for offset, producer := range []int64{7, 8, 7, 8} {
			opts := batch.Plain(model.Offset(offset), 0)
			opts.Producer = model.Producer{ID: producer}
			opts.Sequence = 0
			opts.Transactional = true
			batches = append(batches, f.build(opts, 1, 1))
		}
		later := format.AbortedTxn{Producer: 8, First: 1, Last: 90} // its marker is in another segment
		f.add(f.put(batches, later), 4)
		q := fetchAt(2)
		q.Committed = true
		q.Summarize = true
		got := f.try(q)
		f.offsets(got)
		if !slices.Equal(got.Aborted, []format.AbortedTxn{later}) || got.Batches[0].Aborted || !got.Batches[1].Aborted {
			t.Errorf("got the transactions %v and the batches %+v", got.Aborted, got.Batches)
		}
	})
}

func TestReadersShareEachRequest(t *testing.T) {
	run(t, nil, func(t *testing.T, f *fixture) {
		f.fill(100, bigRecord)
		f.store.Inject(memstore.Rule{Delay: 30 * time.Millisecond})
		var readers sync.WaitGroup
		for range 3 {
			readers.Go(func() { f.consume(0, 100) })
		}
		readers.Wait()
		if gets := f.store.Counts().Gets; gets != 4 {
			t.Errorf("%d requests, want one for the metadata and one for each of three chunks", gets)
		}
	})
}

func TestReadAhead(t *testing.T) {
	run(t, nil, func(t *testing.T, f *fixture) {
		const (
			segments = 100
			latency  = 30 * time.Millisecond
		)
		for range segments {
			f.fill(2, 10)
		}
		f.store.Inject(memstore.Rule{Delay: latency})
		began := time.Now()
		f.consume(0, f.chain.End)
		if took, serial := time.Since(began), 2*segments*latency; took > serial/4 {
			t.Errorf("took %v; one request after the other takes %v", took, serial)
		}
	})
	run(t, nil, func(t *testing.T, f *fixture) {
		f.fill(100, bigRecord)
		f.offsets(f.try(fetchAt(0)))
		q := fetchAt(35)
		q.LocalStart = 40
		f.offsets(f.try(q))
		synctest.Wait()
		if gets := f.store.Counts().Gets; gets != 2 {
			t.Errorf("%d requests: neither one look nor a reader near the local start needs the next chunk", gets)
		}
	})
}

func TestStoreDown(t *testing.T) {
	run(t, nil, func(t *testing.T, f *fixture) {
		f.fill(3, 10)
		up := f.store.Down()
		var got tiered.RemoteSlice
		for range 6000 {
			got = f.Read(&f.chain, fetchAt(0))
			bubble.Elapse(10 * time.Millisecond)
		}
		if !errors.Is(got.Err, tiered.ErrRemote) || f.store.Counts().Gets > 100 {
			t.Errorf("got %v after %d requests in a minute", got.Err, f.store.Counts().Gets)
		}
		if found := f.Conditions(); len(found) != 1 || found[0].Kind != condition.RemoteReadsFailing {
			t.Errorf("conditions: %v", found)
		}
		up()
		bubble.Elapse(2 * maxPause)
		f.Read(&f.chain, fetchAt(0))
		synctest.Wait()
		f.consume(0, 3)
		if found := f.Conditions(); len(found) > 0 {
			t.Errorf("conditions after the recovery: %v", found)
		}
	})
}

func TestLostObjects(t *testing.T) {
	for name, harm := range map[string]func(s *memstore.Memory, key string){
		"missing log":  func(s *memstore.Memory, key string) { s.Drop(key + segment.LogSuffix) },
		"missing meta": func(s *memstore.Memory, key string) { s.Drop(key + segment.MetaSuffix) },
		"short log":    func(s *memstore.Memory, key string) { s.Set(key+segment.LogSuffix, []byte("x")) },
		"base offset":  func(s *memstore.Memory, key string) { s.Corrupt(key+segment.LogSuffix, 7) },
		"corrupt meta": func(s *memstore.Memory, key string) { s.Corrupt(key+segment.MetaSuffix, 20) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, nil, func(t *testing.T, f *fixture) {
				harm(f.store, f.fill(3, 10).Key)
				for range lastingFailures {
					if got := f.try(fetchAt(0)); !errors.Is(got.Err, tiered.ErrRemoteLost) {
						t.Fatalf("got %v", got.Err)
					}
					bubble.Elapse(maxPause)
				}
				found := f.Conditions()
				if len(found) != 1 || found[0].Kind != condition.RemoteDataLost ||
					!strings.Contains(found[0].What, "orders-0") {
					t.Errorf("conditions: %v", found)
				}
			})
		})
	}
}

func TestCorruptBlockSparesItsNeighbors(t *testing.T) {
	run(t, nil, func(t *testing.T, f *fixture) {
		f.store.Corrupt(f.fill(9, bigRecord).Key+segment.LogSuffix, 4*bigRecord)
		f.consume(0, 3)
		if got := f.try(fetchAt(3)); !errors.Is(got.Err, tiered.ErrRemoteLost) {
			t.Errorf("got %v", got.Err)
		}
		f.consume(6, 9)
	})
}

func TestCacheStaysWithinItsLimits(t *testing.T) {
	for _, limit := range []string{"0", "5000000"} {
		run(t, map[string]string{"ottla.tier.cache.bytes": limit}, func(t *testing.T, f *fixture) {
			size := f.fill(200, bigRecord).Bytes
			for from := model.Offset(0); from < 200; from += 10 {
				f.consume(from, from+10)
				synctest.Wait()
				if used := f.usage(); f.fileBytes() > f.disk.limit || used.memory > f.memory.limit {
					t.Fatalf("%d bytes on disk and %d in memory", f.fileBytes(), used.memory)
				}
			}
			if got := f.store.Counts().BytesGot; got > size+mib {
				t.Errorf("downloaded %d bytes of %d", got, size)
			}
			bubble.Elapse(keepUnused + 2*sweepInterval)
			if used := f.usage(); used != (usage{}) || f.fileBytes() != 0 {
				t.Errorf("an idle cache has %+v and %d bytes on disk", used, f.fileBytes())
			}
		})
	}
}

func TestMoreReadersThanTheCacheHolds(t *testing.T) {
	run(t, map[string]string{"ottla.tier.cache.bytes": "0"}, func(_ *testing.T, f *fixture) {
		var readers sync.WaitGroup
		entries := []model.Offset{0}
		for range 4 {
			entries = append(entries, f.fill(1, 3*mib).End)
		}
		entries = append(entries, f.fill(1, int(f.memory.limit)).End)
		for i, end := range entries[1:] {
			readers.Go(func() { f.consume(entries[i], end) })
		}
		readers.Wait()
	})
}

func TestCacheGivesWayOnTheDisk(t *testing.T) {
	run(t, nil, func(t *testing.T, f *fixture) {
		f.fill(10, bigRecord)
		held := f.try(fetchAt(0))
		if f.fileBytes() == 0 {
			t.Fatal("the chunk is not on the disk")
		}
		f.mem.SetSpace(reserve + mib)
		bubble.Elapse(2 * sweepInterval)
		f.consume(0, 10)
		if f.fileBytes() != 0 {
			t.Errorf("%d bytes are on a full disk", f.fileBytes())
		}
		if bases, _ := f.offsets(held); len(bases) != 10 {
			t.Errorf("a response that was being sent has %d batches", len(bases))
		}
	})
}

func TestDiskFaultsDoNotFailReads(t *testing.T) {
	run(t, nil, func(t *testing.T, f *fixture) {
		f.fill(10, bigRecord)
		f.fill(10, bigRecord)
		f.consume(0, 5)
		f.must(f.mem.RemoveAll(dataDir + "/" + cacheDir))
		f.consume(5, 8)
		f.fs.Add(vfs.Rule{Under: dataDir + "/" + cacheDir, Err: syscall.EIO})
		f.consume(0, 20)
	})
}

func TestFilesAreRemoved(t *testing.T) {
	run(t, nil, func(t *testing.T, f *fixture) {
		f.fill(10, bigRecord)
		f.consume(0, 10)
		newDisks(f.mem, f.cfg.Dirs).removeLeftovers()
		if f.fileBytes() != 0 {
			t.Error("a start after a crash leaves files")
		}
		f.consume(0, 10)
		f.stop()
		if f.fileBytes() != 0 {
			t.Error("a shutdown leaves files")
		}
	})
}

func TestQuota(t *testing.T) {
	quota := map[string]string{"remote.log.manager.fetch.max.bytes.per.second": "100000"}
	run(t, quota, func(t *testing.T, f *fixture) {
		f.fill(10, bigRecord)
		began := time.Now()
		f.consume(0, 10)
		if took := time.Since(began); took < 7*time.Second || took > 11*time.Second {
			t.Errorf("ten seconds' worth of records took %v", took)
		}
	})
}

func TestSearchesAgreeWithAScan(t *testing.T) {
	run(t, nil, func(t *testing.T, f *fixture) {
		rng := rand.New(rand.NewPCG(3, 4))
		var records []storage.OffsetTime
		for _, b := range randomChain(f, rng) {
			for r := range f.codecs.Skim(b) {
				at := storage.OffsetTime{Offset: r.Offset, Timestamp: r.Timestamp, Epoch: b.LeaderEpoch()}
				records = append(records, at)
			}
		}
		for range 100 {
			c := f.chain.Advance(model.Offset(rng.Int64N(int64(f.chain.End))), 0)
			limit := c.Start + model.Offset(rng.IntN(600))
			ts := int64(c.Start) + rng.Int64N(600)
			var first, largest storage.OffsetTime
			var some bool
			for _, r := range slices.Backward(records) {
				if r.Offset >= c.Start && r.Offset < limit && r.Timestamp >= ts {
					some = true
					first = r
					if r.Timestamp >= largest.Timestamp {
						largest = r
					}
				}
			}
			if got, ok, err := f.OffsetForTime(t.Context(), &c, ts, limit); got != first || ok != some || err != nil {
				t.Fatalf("first since %d in [%d, %d): got %v, %v, want %v", ts, c.Start, limit, got, err, first)
			}
			if got, ok, err := f.MaxTimestamp(t.Context(), &c, ts, limit); got != largest || ok != some || err != nil {
				t.Fatalf("largest since %d in [%d, %d): got %v, %v, want %v", ts, c.Start, limit, got, err, largest)
			}
		}
	})
}

func TestSearchFailures(t *testing.T) {
	run(t, nil, func(t *testing.T, f *fixture) {
		f.store.Drop(f.fill(3, 10).Key + segment.LogSuffix)
		f.fill(3, 10)
		heal := f.store.Inject(memstore.Rule{Stall: true})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, _, err := f.OffsetForTime(ctx, &f.chain, 0, 6); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a stalled store: %v", err)
		}
		heal()
		if _, ok, err := f.OffsetForTime(t.Context(), &f.chain, 0, 6); ok || !errors.Is(err, tiered.ErrRemoteLost) {
			t.Errorf("a missing segment was skipped: %v", err)
		}
	})
}
