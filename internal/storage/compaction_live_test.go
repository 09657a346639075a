package storage

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Reads, timestamp lookups and appends run concurrently with compaction, retention and cleaner
// restarts. None may see an error, a record at the wrong offset, or an aborted record that is not
// listed as aborted.
func TestReadersDoNotNoticeACompaction(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l := openPart(t, f, LogConfig{
		SegmentBytes:  2000,
		IndexInterval: 200,
		Compact:       true,
		DeleteDelayMs: -1,
		FlushMessages: Never,
	})
	var stop atomic.Bool
	var cleanings atomic.Int64
	var wg sync.WaitGroup
	fail := func(format string, args ...any) {
		stop.Store(true)
		t.Errorf(format, args...)
	}
	wg.Go(func() { // appends: key = offset mod 13, value = offset
		seq := int32(0)
		for i := 0; !stop.Load() && cleanings.Load() < 15; i++ {
			o := batch.Plain(0, 0)
			txn := i%5 == 0
			if txn {
				o = idempotent(3, seq, true)
				seq++
			}
			a := put(l, &Append{Batch: keyed(o, int64(i+1), kv{fmt.Sprint("k", i%13), fmt.Sprint(txn)})})
			if a.Err != nil {
				fail("append: %v", a.Err)
			}
			if txn {
				put(l, &Append{Batch: batch.EndTxnMarker(model.Producer{ID: 3}, false, 0, int64(i+1))})
			}
		}
		stop.Store(true)
	})
	wg.Go(func() {
		c := f.NewCleaner(CleanerConfig{IOBuffer: 4096})
		for now := int64(1000); !stop.Load(); now += 700 {
			p := compacting()
			p.Delete = true
			p.RetentionBytes = 20_000
			more, err := c.Round(t.Context(), slices.Values([]Candidate{
				{Log: l, Cleanup: p, Stable: l.LastStable(l.EndOffset())},
			}))
			err = errors.Join(err, l.Expire(p, time.UnixMilli(now), l.EndOffset()), f.Trim())
			if err != nil {
				fail("housekeeping: %v", err)
			}
			if more {
				cleanings.Add(1)
			}
		}
	})
	for r := range 3 {
		wg.Go(func() { readConcurrently(l, uint64(r), &stop, fail) })
	}
	wg.Wait()
}

func readConcurrently(l *Log, seed uint64, stop *atomic.Bool, fail func(string, ...any)) {
	rng := rand.New(rand.NewPCG(seed, 9))
	for !stop.Load() {
		start := l.StartOffset()
		end := l.LastStable(l.EndOffset())
		if end <= start {
			continue
		}
		from := start + model.Offset(rng.Int64N(int64(end-start)))
		all, err := readGaps(l, from, end)
		var gone *RangeError
		if errors.As(err, &gone) { // retention deleted the offset first
			continue
		}
		if err != nil {
			fail("read from %d: %v", from, err)
			return
		}
		aborted, err := l.Aborted(from, end)
		// On a busy machine, the cleaner that never pauses here can overtake all of the lookup's attempts.
		if errors.Is(err, errMoved) {
			continue
		}
		if err != nil {
			fail("aborted: %v", err)
			return
		}
		for _, b := range all {
			if !b.Transactional() || b.Control() || b.Count() == 0 || b.BaseOffset() < l.StartOffset() {
				continue
			}
			if !slices.ContainsFunc(aborted, func(t format.AbortedTxn) bool {
				return t.First <= b.BaseOffset() && t.Last > b.LastOffset()
			}) {
				// Another compaction may have removed the batch and its index entry in the
				// meantime.
				again, _ := readGaps(l, b.BaseOffset(), b.NextOffset())
				if len(again) > 0 && again[0].BaseOffset() == b.BaseOffset() && again[0].Count() > 0 {
					fail("batch %d is aborted and not listed", b.BaseOffset())
					return
				}
			}
		}
		ts := int64(rng.IntN(4000))
		if at, ok, err := l.OffsetForTime(ts, end); err != nil || ok && at.Timestamp < ts {
			fail("offset for time %d: %v, %v", ts, at, err)
			return
		}
		if _, _, err := l.MaxTimestamp(end); err != nil {
			fail("largest timestamp: %v", err)
			return
		}
	}
}

// Compaction keeps the same records regardless of segment size, restarts and power failures.
func TestNeitherSegmentSizeNorRestartsMatterToCompaction(t *testing.T) {
	run := func(seed uint64, size int32, restarts int) (left []string) {
		mem := vfs.NewMem()
		cfg := LogConfig{SegmentBytes: size, IndexInterval: 200, Compact: true, DeleteDelayMs: -1}
		var f *LogDir
		var l *Log
		var c *Cleaner
		open := func() {
			var err error
			if f, err = OpenLogDir(testLogDirConfig(mem)); err != nil {
				t.Fatal(err)
			}
			l = openPart(t, f, cfg)
			c = f.NewCleaner(CleanerConfig{})
		}
		open()
		rng := rand.New(rand.NewPCG(seed, 5))
		chance := rand.New(rand.NewPCG(seed, uint64(restarts)))
		seq := map[int64]int32{}
		for i := range 300 {
			id := int64(rng.IntN(3))
			txn := id == 2
			var records []kv
			for range 1 + rng.IntN(3) {
				records = append(records, kv{fmt.Sprint("k", rng.IntN(40)), []string{"", "value"}[rng.IntN(2)]})
			}
			lead(t, l, keyed(idempotent(id, seq[id], txn), int64(i), records...))
			seq[id] += int32(len(records))
			if txn {
				lead(t, l, batch.EndTxnMarker(model.Producer{ID: id}, rng.IntN(2) == 0, 0, int64(i)))
			}
			if i%50 == 49 {
				compact(t, c, l, compacting(), int64(10*i))
			}
			if chance.IntN(300) >= restarts {
				continue
			}
			if chance.IntN(2) == 0 {
				closeLogDir(t, f)
			} else {
				if err := l.Sync(t.Context()); err != nil {
					t.Fatal(err)
				}
				mem = mem.CrashClone(chance)
				_ = f.Close(-1)
			}
			open()
		}
		defer f.Close(-1)
		all, err := readGaps(l, 0, l.EndOffset())
		if err != nil {
			t.Fatal(err)
		}
		for _, b := range all {
			s, err := describe(b)
			if err != nil {
				t.Fatal(err)
			}
			left = append(left, s)
		}
		return left
	}
	for seed := range seeds(4) {
		want := run(seed, 1<<20, 0)
		for _, size := range []int32{300, 1000, 5000, 20_000} {
			for _, restarts := range []int{0, 20} {
				if got := run(seed, size, restarts); !slices.Equal(got, want) {
					t.Fatalf("seed %d: segments of %d bytes and %d restarts leave\n%s\nwant\n%s",
						seed, size, restarts, strings.Join(got, "\n"), strings.Join(want, "\n"))
				}
			}
		}
	}
}

// A durable log start offset stays durable while the segments below it are deleted. Until the
// deletion is durable, every new checkpoint must still contain the log start offset.
func TestACheckpointDuringARemovalKeepsTheStart(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l := openPart(t, f, LogConfig{SegmentBytes: 100, DeleteDelayMs: -1})
	for i := range 10 {
		lead(t, l, plain(1, int64(i), "text"))
	}
	if err := l.RaiseStart(5, testCause); err != nil {
		t.Fatal(err)
	}
	var removed atomic.Int64
	var clone *vfs.Mem
	var once sync.Once
	mem.OnOp(func(op vfs.Op) {
		if op.Kind == vfs.OpRename && strings.HasSuffix(op.To, format.LogSuffix+format.DeletedSuffix) {
			removed.Add(1)
		}
		if op.Kind == vfs.OpSyncDir && op.Path == partDir() && removed.Load() == 5 {
			once.Do(func() {
				if err := f.Checkpoint(); err != nil {
					t.Error(err)
				}
				clone = mem.CrashClone(nil)
			})
		}
	})
	if err := f.Trim(); err != nil {
		t.Fatal(err)
	}
	mem.OnOp(nil)
	if clone == nil {
		t.Fatal("the folder of the log was not synced")
	}
	if again := openPart(t, openLogDir(t, clone), LogConfig{SegmentBytes: 100}); again.StartOffset() != 5 {
		t.Errorf("the log begins at %d, confirmed was 5", again.StartOffset())
	}
}

// log.cleaner.io.max.bytes.per.second limits all cleaners combined.
func TestCompactionIsThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewThrottle(1000)
		began := time.Now()
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() {
				for range 10 {
					if err := p.take(t.Context(), 500); err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		if took := time.Since(began); took < 9*time.Second || took > 11*time.Second {
			t.Errorf("10,000 bytes at 1,000 per second took %v", took)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if p.take(ctx, 1) == nil {
			t.Error("goes on although it is to stop")
		}
	})
}

// Adding an unlimited delete.retention.ms to the current time must not overflow.
func TestUnlimitedDeleteHorizon(t *testing.T) {
	_, _, l, c := cleanFixture(t)
	lead(t, l, keyed(batch.Plain(0, 0), 10, kv{"a", ""}))
	p := compacting()
	p.DeleteRetentionMs = 1<<63 - 1
	compact(t, c, l, p, 5000)
	lead(t, l, keyed(batch.Plain(0, 0), 20, kv{"b", "1"}))
	compact(t, c, l, p, 1<<50)
	wantRecords(t, l, "0 a deleted", "1 b=1")
	all, err := readGaps(l, 0, 1)
	if err != nil || all[0].MaxTimestamp() != 10 {
		t.Errorf("largest timestamp %d, %v", all[0].MaxTimestamp(), err)
	}
}

// A log may lose segments, be truncated or deleted, or change its cleanup policy during or just
// before compaction. The compaction is then abandoned and leaves no files.
func TestALogThatChangesDuringItsCompaction(t *testing.T) {
	for what, change := range map[string]func(f *LogDir, l *Log) error{
		"records deleted": func(f *LogDir, l *Log) error { return errors.Join(l.RaiseStart(3, testCause), f.Trim(l)) },
		"cut":             func(_ *LogDir, l *Log) error { return l.TruncateTo(2) },
		"begun anew":      func(_ *LogDir, l *Log) error { return l.TruncateAll(50) },
		"topic deleted":   func(f *LogDir, l *Log) error { return f.Delete(l, testCause) },
		"closed":          func(_ *LogDir, l *Log) error { return l.Close() },
		"no longer to be compacted": func(_ *LogDir, l *Log) error {
			l.SetConfig(LogConfig{SegmentBytes: 200, DeleteDelayMs: -1})
			return nil
		},
	} {
		for _, moment := range []string{
			"", "00000000000000000000.log" + format.CleanedSuffix, "00000000000000000000.index" + format.CleanedSuffix,
		} {
			t.Run(what, func(t *testing.T) {
				mem := vfs.NewMem()
				f := openLogDir(t, mem)
				l := openPart(t, f, LogConfig{SegmentBytes: 200, Compact: true, DeleteDelayMs: -1})
				for i := range 8 {
					lead(t, l, keyed(batch.Plain(0, 0), int64(i), kv{"a", fmt.Sprint(i)}))
				}
				c := f.NewCleaner(CleanerConfig{})
				d, err := c.Inspect(l, compacting(), 8, time.UnixMilli(100))
				if err != nil || !d.Due {
					t.Fatal(d, err)
				}
				once := sync.OnceFunc(func() {
					if err := change(f, l); err != nil {
						t.Error(err)
					}
				})
				if moment == "" { // change the log before its compaction starts
					once()
				}
				mem.OnOp(func(op vfs.Op) {
					if op.Kind == vfs.OpCreate && strings.HasSuffix(op.Path, moment) {
						once()
					}
				})
				more, err := c.Clean(t.Context(), l, compacting(), d, time.UnixMilli(100))
				if more || err != nil {
					t.Errorf("got further %v, error %v", more, err)
				}
				mem.OnOp(nil)
				if f.Failed() != nil {
					t.Error(f.Failed())
				}
				if f.Has(testPart) {
					for _, name := range fileNames(t, mem, partDir()) {
						if strings.HasSuffix(name, format.CleanedSuffix) || strings.HasSuffix(name, format.SwapSuffix) {
							t.Errorf("%s is left", name)
						}
					}
				}
				if what == "records deleted" {
					if !cleanOnce(t, c, l, compacting(), 100) {
						t.Error("not compacted at the second try")
					}
					wantRecords(t, l, "5 a=5", "6 a=6", "7 a=7")
				}
			})
		}
	}
}

// Retention must not abort a running compaction, or a long one would never finish.
func TestRetentionWaitsForACompaction(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l := openPart(t, f, LogConfig{SegmentBytes: 200, Compact: true, DeleteDelayMs: -1})
	for i := range 8 {
		lead(t, l, keyed(batch.Plain(0, 0), int64(i), kv{fmt.Sprint("k", i%5), fmt.Sprint(i)}))
	}
	p := compacting()
	p.Delete = true
	p.RetentionBytes = 400
	retain := func() error { return errors.Join(l.Expire(p, time.UnixMilli(100), 8), f.Trim()) }
	once := sync.OnceFunc(func() {
		if err := retain(); err != nil {
			t.Error(err)
		}
	})
	mem.OnOp(func(op vfs.Op) {
		if op.Kind == vfs.OpCreate && strings.HasSuffix(op.Path, format.CleanedSuffix) {
			once()
		}
	})
	if !compact(t, f.NewCleaner(CleanerConfig{}), l, p, 100) {
		t.Error("the compaction was given up")
	}
	mem.OnOp(nil)
	wantRecords(t, l, "3 k3=3", "4 k4=4", "5 k0=5", "6 k1=6", "7 k2=7")
	p.RetentionBytes = 0
	if err := retain(); err != nil || l.StartOffset() != 8 {
		t.Errorf("afterwards the log starts at %d, want 8; %v", l.StartOffset(), err)
	}
}

// If a full key map ends a compaction round inside a segment, that segment is merged with others
// only if all its offsets fit the merged segment. Otherwise recovery would truncate the rest.
func TestCompactionJoinsNoSegmentsTooFarApart(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l := openPart(t, f, LogConfig{Compact: true, DeleteDelayMs: -1})
	at := func(o model.Offset, r kv) {
		t.Helper()
		b := keyed(batch.Plain(o, 0), 1, r)
		if a := put(l, &Append{Batch: b, Replica: true}); a.Err != nil {
			t.Fatal(a.Err)
		}
	}
	at(0, kv{"first", "1"})
	if err := l.do(func(l *Log) error { return l.roll(1, 1) }); err != nil {
		t.Fatal(err)
	}
	for i := range 20 {
		at(model.Offset(1+i), kv{fmt.Sprint("k", i), "1"})
	}
	at(math.MaxInt32+1, kv{"last", "1"})
	if !compact(t, f.NewCleaner(CleanerConfig{Memory: 16 * slotSize}), l, compacting(), 100) {
		t.Fatal("nothing was compacted")
	}
	want := records(t, l)
	closeLogDir(t, f)
	for _, name := range fileNames(t, mem, partDir()) {
		if strings.HasSuffix(name, format.IndexSuffix) { // forces recovery to scan the segments
			if err := mem.Remove(partDir() + "/" + name); err != nil {
				t.Fatal(err)
			}
		}
	}
	wantRecords(t, openPart(t, openLogDir(t, mem), LogConfig{Compact: true}), want...)
}
