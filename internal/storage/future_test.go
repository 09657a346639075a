package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/producer"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
)

const otherRoot = "/other"

// openTwo opens two log directories on one disk.
func openTwo(t testing.TB, disk vfs.FS) (from, to *LogDir) {
	t.Helper()
	for path, f := range map[string]**LogDir{testRoot: &from, otherRoot: &to} {
		cfg := testLogDirConfig(disk)
		cfg.Path = path
		var err error
		if *f, err = OpenLogDir(cfg); err != nil {
			t.Fatal(err)
		}
	}
	return from, to
}

// move copies a whole log to a log directory and swaps the copy in.
func move(t testing.TB, l *Log, to *LogDir) *Log {
	t.Helper()
	c, err := to.NewFuture(l, LogOptions{Config: *l.cfg})
	if err != nil {
		t.Fatal(err)
	}
	return finishMove(t, c)
}

func finishMove(t testing.TB, c *Future) *Log {
	t.Helper()
	for {
		n, err := c.Copy(t.Context(), 1<<20, nil)
		if err != nil {
			t.Fatal(err)
		}
		if n == 0 {
			break
		}
	}
	var n *Log
	if err := c.Swap(LogOptions{Config: *c.src.cfg}, 1<<20, func(l *Log) { n = l }); err != nil {
		t.Fatal(err)
	}
	return n
}

// dirs lists the partition's directories on a disk.
func dirs(t testing.TB, disk vfs.FS) (names []string) {
	t.Helper()
	for _, root := range []string{testRoot, otherRoot} {
		entries, err := disk.ReadDir(root)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			if e.IsDir() {
				names = append(names, root+"/"+e.Name())
			}
		}
	}
	return names
}

func TestAMoveTakesEverythingAlong(t *testing.T) {
	mem := vfs.NewMem()
	from, to := openTwo(t, mem)
	l := openPart(t, from, LogConfig{SegmentBytes: 1500, IndexInterval: 200, DeleteDelayMs: -1})
	for i := range int32(20) {
		lead(t, l, produced(7, 0, i*2, 2, int64(1000+i)))
	}
	lead(t, l, transacted(8, 0, 0, 1, 1)) // still open
	lead(t, l, transacted(9, 0, 0, 1, 1))
	if a := put(l, &Append{Batch: batch.EndTxnMarker(model.Producer{ID: 9}, false, 1, 1)}); a.Err != nil {
		t.Fatal(a.Err)
	}
	if err := l.AdvanceStart(5); err != nil {
		t.Fatal(err)
	}
	end := l.EndOffset()
	stable := l.LastStable(l.EndOffset())
	want := contents(t, l, 5, 1<<20)
	producers := l.Producers()
	aborted, err := l.Aborted(0, end)
	if err != nil || len(aborted) != 1 {
		t.Fatalf("%v, %v", aborted, err)
	}
	n := move(t, l, to)
	check := func(what string, n *Log) {
		t.Helper()
		if n.EndOffset() != end || n.FlushedOffset() != end || n.StartOffset() != 5 || n.LastStable(end) != stable {
			t.Errorf("%s: [%d, %d) flushed %d stable %d, want [5, %d) stable %d",
				what, n.StartOffset(), n.EndOffset(), n.FlushedOffset(), n.LastStable(end), end, stable)
		}
		got := contents(t, n, 5, 1<<20)
		if !slices.EqualFunc(got, want, func(a, b batch.Batch) bool { return string(a) == string(b) }) {
			t.Errorf("%s: %d batches, want the %d there were", what, len(got), len(want))
		}
		if got := n.Producers(); len(got) != len(producers) {
			t.Errorf("%s: producers %+v, want %+v", what, got, producers)
		}
		if got, err := n.Aborted(0, end); err != nil || len(got) != 1 {
			t.Errorf("%s: aborted %v, %v", what, got, err)
		}
	}
	check("moved", n)
	check("by its former self", l) // calls on the old log are forwarded
	if a := put(l, &Append{Batch: produced(7, 0, 38, 2, 1)}); a.Err != nil || !a.Duplicate || a.Base != 38 {
		t.Errorf("a copy of the last batch: %+v", a)
	}
	if a := put(l, &Append{Batch: produced(7, 0, 30, 2, 1)}); a.Err != nil || !a.Duplicate || a.Base != 30 {
		t.Errorf("a copy of the fifth last batch: %+v", a)
	}
	if a := put(l, &Append{Batch: produced(7, 0, 20, 2, 1)}); !errors.Is(a.Err, producer.ErrSequence) {
		t.Errorf("an older batch: %v", a.Err)
	}
	if a := lead(t, n, produced(7, 0, 40, 1, 1)); a.Base != end {
		t.Errorf("the next batch is at %d, want %d", a.Base, end)
	}
	if from.Has(testPart) || !to.Has(testPart) || from.Log(testPart) != nil || to.Log(testPart) != n {
		t.Error("the folders do not know where the log is")
	}
	closeLogDir(t, from)
	closeLogDir(t, to)
	from, to = openTwo(t, mem)
	if got := dirs(t, mem); len(got) != 1 || got[0] != otherRoot+"/"+testPart.String() {
		// renamed directories are deleted later
		for _, name := range got[:len(got)-1] {
			if !strings.HasSuffix(name, format.DeleteSuffix) {
				t.Errorf("folders %v", got)
			}
		}
	}
	n, err = to.Open(testPart, testTopic, LogOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if n.EndOffset() != end+1 {
		t.Errorf("after a restart the end is %d", n.EndOffset())
	}
	closeLogDir(t, from)
	closeLogDir(t, to)
}

// Appends continue during the copy and the swap without loss, duplication or reordering.
func TestAppendsDuringAMoveKeepTheirOrder(t *testing.T) {
	mem := vfs.NewMem()
	from, to := openTwo(t, mem)
	l := openPart(t, from, LogConfig{SegmentBytes: 20_000, IndexInterval: 200})
	const (
		writers = 4
		each    = 300
	)
	var wg sync.WaitGroup
	start := make(chan struct{})
	for w := range int64(writers) {
		wg.Go(func() {
			<-start
			var last sync.WaitGroup
			for seq := range int32(each) {
				last.Add(1)
				l.Append(&Append{Batch: produced(w, 0, seq, 1, 1), Done: func(a *Append) { // sequence numbers detect any reordering
					if a.Err != nil || a.Duplicate {
						t.Errorf("writer %d, sequence %d: %v, duplicate %v", w, seq, a.Err, a.Duplicate)
					}
					last.Done()
				}})
				if seq%8 == 0 {
					last.Wait()
				}
			}
			last.Wait()
		})
	}
	reads := make(chan struct{})
	done := make(chan error, 1)
	go func() {
		for {
			select {
			case <-reads:
				done <- nil
				return
			default:
			}
			if _, err := readAll(l, 0, l.EndOffset(), 1000); err != nil {
				done <- err
				return
			}
		}
	}()
	close(start)
	cur := l
	other := to
	back := from
	for range 6 {
		cur = move(t, cur, other)
		other, back = back, other
	}
	wg.Wait()
	close(reads)
	if err := <-done; err != nil {
		t.Error(err)
	}
	if cur.EndOffset() != writers*each {
		t.Errorf("%d records, want %d", cur.EndOffset(), writers*each)
	}
	if n := len(contents(t, cur, 0, 1<<20)); n != writers*each {
		t.Errorf("%d batches can be read", n)
	}
	closeLogDir(t, from)
	closeLogDir(t, to)
}

func TestACopyFollowsTruncationsAndDeletions(t *testing.T) {
	mem := vfs.NewMem()
	from, to := openTwo(t, mem)
	l := openPart(t, from, LogConfig{SegmentBytes: 500, IndexInterval: 100, DeleteDelayMs: -1})
	add := func(n int, text string) {
		for i := range n {
			lead(t, l, plain(1, int64(i), text))
		}
	}
	add(50, "first")
	c, err := to.NewFuture(l, LogOptions{Config: *l.cfg})
	if err != nil {
		t.Fatal(err)
	}
	copyAll := func() {
		t.Helper()
		for {
			n, err := c.Copy(t.Context(), 1000, nil)
			if err != nil {
				t.Fatal(err)
			}
			if n == 0 {
				return
			}
		}
	}
	copyAll()
	if c.End() != 50 {
		t.Fatalf("copied up to %d", c.End())
	}
	if err := l.TruncateTo(30); err != nil { // a new leader has a divergent log
		t.Fatal(err)
	}
	if err := l.SetLeaderEpoch(3); err != nil {
		t.Fatal(err)
	}
	for i := range 40 {
		if a := put(l, &Append{Batch: plain(1, int64(i), "second"), Epoch: 3}); a.Err != nil {
			t.Fatal(a.Err)
		}
	}
	copyAll()
	if err := l.AdvanceStart(20); err != nil {
		t.Fatal(err)
	}
	copyAll()
	if err := l.TruncateAll(500); err != nil { // the leader has no records below this offset
		t.Fatal(err)
	}
	if err := l.SetLeaderEpoch(4); err != nil {
		t.Fatal(err)
	}
	for i := range 5 {
		if a := put(l, &Append{Batch: plain(1, int64(i), "third"), Epoch: 4}); a.Err != nil {
			t.Fatal(a.Err)
		}
	}
	want := contents(t, l, 500, 1<<20)
	n := finishMove(t, c)
	if n.StartOffset() != 500 || n.EndOffset() != 505 {
		t.Errorf("[%d, %d)", n.StartOffset(), n.EndOffset())
	}
	got := contents(t, n, 500, 1<<20)
	if !slices.EqualFunc(got, want, func(a, b batch.Batch) bool { return string(a) == string(b) }) {
		t.Error("other records")
	}
	if e, ok := n.LatestEpoch(); !ok || e != 4 {
		t.Errorf("epoch %d", e)
	}
	closeLogDir(t, from)
	closeLogDir(t, to)
}

// After a restart, the future replica is the only evidence of a move, so the future replica must be
// durable as soon as the move starts.
func TestAMoveThatHasBegunIsFoundAfterAPowerFailure(t *testing.T) {
	suite.Bulk(t)
	mem := vfs.NewMem()
	from, to := openTwo(t, mem)
	l := openPart(t, from, LogConfig{})
	lead(t, l, plain(5, 1, "x"))
	if _, err := to.NewFuture(l, LogOptions{}); err != nil {
		t.Fatal(err)
	}
	_, again := openTwo(t, mem.CrashClone(nil))
	if !again.HasFuture(l.TopicPartition(), l.TopicID()) {
		t.Errorf("folders after the failure: %q", dirs(t, mem.CrashClone(nil)))
	}
	closeLogDir(t, from)
	closeLogDir(t, to)
}

func TestAMoveThatIsGivenUpLeavesNothing(t *testing.T) {
	mem := vfs.NewMem()
	from, to := openTwo(t, mem)
	l := openPart(t, from, LogConfig{})
	lead(t, l, plain(5, 1, "x"))
	c, err := to.NewFuture(l, LogOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Copy(t.Context(), 1<<20, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := to.NewFuture(l, LogOptions{}); err == nil {
		t.Error("copied twice")
	}
	if err := c.Discard(); err != nil {
		t.Fatal(err)
	}
	lead(t, l, plain(5, 1, "y"))
	if to.Count() != 0 || l.copying.Load() != 0 {
		t.Errorf("%d partitions, %d copies", to.Count(), l.copying.Load())
	}
	n := move(t, l, to) // move again, this time to completion
	if n.EndOffset() != 10 {
		t.Errorf("end %d", n.EndOffset())
	}
	closeLogDir(t, from)
	closeLogDir(t, to)
}

// If either disk fails during a move, the log continues on the one that works.
func TestMoveSurvivesFailureOfEitherLogDir(t *testing.T) {
	for name, c := range map[string]struct {
		rule vfs.Rule
		want string // "moved", "stays" or "stays, gone on with"
	}{
		"the copy cannot be written": {
			vfs.Rule{Kind: vfs.OpWrite, Path: otherRoot + "/*/*.log", Err: syscall.EIO}, "stays",
		},
		"the copy finds no room": {
			vfs.Rule{Kind: vfs.OpWrite, Path: otherRoot + "/*/*.log", Err: syscall.ENOSPC, Times: 1}, "moved",
		},
		"the copy cannot be synced": {
			vfs.Rule{Kind: vfs.OpSync, Path: otherRoot + "/*/*.log", Err: syscall.EIO}, "stays",
		},
		"the copy cannot be renamed": {
			vfs.Rule{Kind: vfs.OpRename, Path: otherRoot + "/*-future", Err: syscall.EIO}, "stays",
		},
		"its new name is not durable": {vfs.Rule{Kind: vfs.OpSyncDir, Path: otherRoot, Err: syscall.EIO}, "stays"},
		"the log cannot be renamed": {
			vfs.Rule{Kind: vfs.OpRename, Path: testRoot + "/*-delete", Err: syscall.EIO}, "moved",
		},
		"its old name stays after all": {vfs.Rule{Kind: vfs.OpSyncDir, Path: testRoot, Err: syscall.EIO}, "moved"},
		"the log cannot be read": {
			vfs.Rule{Kind: vfs.OpRead, Path: testRoot + "/*/*.log", Err: syscall.EIO}, "fails",
		},
		"the log is damaged on the disk": {
			vfs.Rule{Kind: vfs.OpRead, Path: testRoot + "/*/*.log", Short: true, Times: 1}, "moved",
		},
	} {
		t.Run(name, func(t *testing.T) {
			in := vfs.Inject(vfs.NewMem())
			from, to := openTwo(t, in)
			rec := &recorder{}
			l, err := from.Open(testPart, testTopic, LogOptions{Notify: rec})
			if err != nil {
				t.Fatal(err)
			}
			if err := l.SetLeaderEpoch(0); err != nil {
				t.Fatal(err)
			}
			for range 20 {
				lead(t, l, plain(1, 1, strings.Repeat("x", 200)))
			}
			if err := l.Sync(t.Context()); err != nil {
				t.Fatal(err)
			}
			in.Add(c.rule)
			var n *Log
			for range 3 {
				if from.Failed() != nil && n == nil || to.Failed() != nil {
					break
				}
				var cp *Future
				if cp, err = to.NewFuture(l, LogOptions{Notify: rec}); err != nil {
					continue
				}
				if _, err = cp.Copy(t.Context(), 1<<20, nil); err == nil {
					err = cp.Swap(LogOptions{Notify: rec}, 1<<20, func(l *Log) { n = l })
				}
				if err == nil {
					break
				}
				_ = cp.Discard()
			}
			switch c.want {
			case "moved":
				if err != nil || n == nil {
					t.Fatalf("not moved: %v", err)
				}
				if rec.failed != nil {
					t.Errorf("the owner was told of a failure that does not concern it: %v", rec.failed)
				}
				lead(t, l, plain(1, 1, "y"))
				if n.EndOffset() != 21 {
					t.Errorf("end %d", n.EndOffset())
				}
			case "stays":
				if err == nil || n != nil {
					t.Fatal("moved")
				}
				lead(t, l, plain(1, 1, "y"))
				if err := l.Sync(context.Background()); err != nil || l.FlushedOffset() != 21 {
					t.Errorf("the log does not go on: %v", err)
				}
			case "fails":
				if !errors.Is(from.Failed(), ErrFailed) || to.Failed() != nil {
					t.Errorf("folders: %v, %v", from.Failed(), to.Failed())
				}
			}
			_ = from.Close(1)
			_ = to.Close(1)
		})
	}
}

// A log that was ever compacted keeps its offset gaps. Regression test: after a cleanup policy
// change and a move, recovery treated the gaps as data loss and dropped the records after them.
func TestGapsOfALogThatWasCompactedOnceAreNoLosses(t *testing.T) {
	for name, moves := range map[string]bool{"where it is": false, "moved": true} {
		t.Run(name, func(t *testing.T) {
			mem := vfs.NewMem()
			from, to := openTwo(t, mem)
			defer func() {
				_ = from.Close(-1)
				_ = to.Close(-1)
			}()
			cfg := LogConfig{SegmentBytes: 200, FlushMessages: Never, DeleteDelayMs: -1}
			l := openPart(t, from, cfg)
			for i := range 40 {
				lead(t, l, keyed(batch.Plain(0, 0), int64(i), kv{"a", fmt.Sprint(i)}))
				if i%10 == 0 {
					lead(t, l, keyed(batch.Plain(0, 0), int64(i), kv{fmt.Sprint("kept ", i), strings.Repeat("x", 100)}))
				}
			}
			if !compact(t, from.NewCleaner(CleanerConfig{}), l, compacting(), 100) {
				t.Fatal("not compacted")
			}
			want := records(t, l)
			end := l.EndOffset()
			if moves {
				l = move(t, l, to)
			}
			lead(t, l, plain(1, 1, "x"))
			if err := l.Sync(t.Context()); err != nil {
				t.Fatal(err)
			}
			clone := mem.CrashClone(nil)
			err := clone.Remove(filepath.Join(l.logDir.path, format.RecoveryName))
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				t.Fatal(err)
			}
			_ = from.Close(-1)
			_ = to.Close(-1)
			from, to = openTwo(t, clone)
			at := from
			if moves {
				at = to
			}
			l = openPart(t, at, cfg)
			if got := records(t, l); l.EndOffset() != end+1 || !slices.Equal(got[:len(got)-1], want) {
				t.Errorf("the log ends at %d, want %d; it has %q, want %q", l.EndOffset(), end+1, got, want)
			}
		})
	}
}

// A log moves back and forth while it is written and compacted. Copying must neither resurrect
// deleted keys nor lose records.
func TestCompactionDuringMoves(t *testing.T) {
	mem := vfs.NewMem()
	var f [2]*LogDir
	f[0], f[1] = openTwo(t, mem)
	cfg := LogConfig{SegmentBytes: 600, IndexInterval: 150, Compact: true, DeleteDelayMs: -1}
	l := openPart(t, f[0], cfg)
	c := [2]*Cleaner{f[0].NewCleaner(CleanerConfig{}), f[1].NewCleaner(CleanerConfig{})}
	p := compacting()
	p.DeleteRetentionMs = 0 // the second compaction removes tombstones
	want := map[string]string{}
	n := 0
	compactions := 0
	write := func(l *Log) {
		for range 60 {
			r := kv{key: string(rune('a' + n*7%20))}
			if n%3 > 0 {
				r.value = fmt.Sprint(n)
			}
			lead(t, l, keyed(batch.Plain(0, 0), int64(n), r))
			fold(want, written{key: r.key, value: r.value})
			n++
		}
	}
	for round := range 24 {
		write(l)
		from := round % 2
		to := (round + 1) % 2
		now := time.UnixMilli(int64(1000 + n))
		d, err := c[from].Inspect(l, p, l.EndOffset(), now)
		if err != nil || !d.Due {
			t.Fatal(d, err)
		}
		// The move starts at varying points of the compaction. In every fourth round it starts
		// after the compaction has finished, because a move aborts a running compaction.
		begin := make(chan struct{})
		start := sync.OnceFunc(func() { close(begin) })
		var ops atomic.Int64 // the removal of the previous round's log can call the hook too
		moment := 1 + 12*round
		if round%4 == 3 {
			moment = math.MaxInt
		}
		mem.OnOp(func(op vfs.Op) {
			if strings.Contains(op.Path+op.To, format.CleanedSuffix) || strings.Contains(op.Path, format.SwapSuffix) {
				if ops.Add(1) == int64(moment) {
					start()
				}
			}
		})
		var work sync.WaitGroup
		work.Go(func() {
			done, err := c[from].Clean(t.Context(), l, p, d, now)
			mem.OnOp(nil)
			if err != nil {
				t.Error("compaction:", err)
			}
			if done {
				compactions++
			}
			start()
		})
		work.Go(func() { write(l) })
		<-begin
		x, err := f[to].NewFuture(l, LogOptions{Config: cfg})
		for n := int64(1); err == nil && n > 0; {
			n, err = x.Copy(t.Context(), 300, nil)
		}
		next := l
		for swapped := false; err == nil && !swapped; {
			err = x.Swap(LogOptions{Config: cfg}, 1<<20, func(n *Log) {
				next = n
				swapped = true
			})
		}
		if err != nil {
			t.Fatal("move:", err)
		}
		work.Wait()
		l = next // calls on the old log are forwarded
	}
	t.Logf("%d records, %d compactions of 24 came to their end", n, compactions)
	if compactions < 6 {
		t.Error("a compaction that nothing disturbed did not come to its end")
	}
	check := func(l *Log) {
		t.Helper()
		all, err := readGaps(l, 0, l.EndOffset())
		if err != nil || l.EndOffset() != model.Offset(n) {
			t.Fatalf("the log ends at %d, %v", l.EndOffset(), err)
		}
		got := map[string]string{}
		for _, b := range all {
			for r, err := range l.disk.codecs.Records(b, 0) {
				if err != nil {
					t.Fatal(err)
				}
				fold(got, written{key: string(r.Key), value: string(r.Value)})
			}
		}
		if !maps.Equal(got, want) {
			t.Errorf("a reader finds %v, want %v", got, want)
		}
	}
	check(l)
	closeLogDir(t, f[0])
	closeLogDir(t, f[1])
	f[0], f[1] = openTwo(t, mem)
	for _, x := range f {
		if x.Has(testPart) {
			check(openPart(t, x, cfg))
		}
		_ = x.Close(1)
	}
}

// A log may move after it is listed for its log directory's cleaner and before it is inspected. Two
// cleaners would overwrite each other's output.
func TestOnlyOwningLogDirCompactsLog(t *testing.T) {
	from, to := openTwo(t, vfs.NewMem())
	l := openPart(t, from, LogConfig{SegmentBytes: 200, Compact: true, DeleteDelayMs: -1})
	for i := range int64(10) {
		lead(t, l, keyed(batch.Plain(0, 0), 1000+i, kv{"key", "value"}))
	}
	l = move(t, l, to)
	for _, x := range []struct {
		f   *LogDir
		due bool
	}{{from, false}, {to, true}} {
		d, err := x.f.NewCleaner(CleanerConfig{}).Inspect(l, compacting(), l.EndOffset(), time.UnixMilli(5000))
		if err != nil || d.Due != x.due {
			t.Errorf("the cleaner of %s finds a log of %s due: %v, %v; want %v",
				x.f.Path(), l.LogDir().Path(), d.Due, err, x.due)
		}
	}
}
