package storage

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/producer"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

func TestAppendedBatchesAreReadBackAndSurviveACleanRestart(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l := openPart(t, f, LogConfig{SegmentBytes: 2000, IndexInterval: 300})
	var want []batch.Batch
	for i := range 100 {
		b := plain(1+i%3, int64(1000+i), fmt.Sprintf("value %d", i))
		a := lead(t, l, b)
		if a.Base != a.End-model.Offset(1+i%3) {
			t.Fatalf("base %d, end %d", a.Base, a.End)
		}
		want = append(want, b)
	}
	if err := l.Sync(context.Background()); err != nil {
		t.Fatal(err)
	}
	if l.FlushedOffset() != l.EndOffset() {
		t.Fatalf("flushed %d, end %d", l.FlushedOffset(), l.EndOffset())
	}
	check := func() {
		t.Helper()
		for _, most := range []int64{1, 100, 500, 1 << 20} {
			if err := equalBatches(contents(t, l, 0, most), want); err != nil {
				t.Fatalf("chunks of %d: %v", most, err)
			}
		}
		for from := l.StartOffset(); from < l.EndOffset(); from++ {
			c, err := l.Read(from, l.EndOffset(), 61, true)
			if err != nil {
				t.Fatal(err)
			}
			b := make(batch.Batch, c.Len())
			_, _ = c.ReadAt(b, 0)
			c.Close()
			if b.BaseOffset() > from || b.LastOffset() < from {
				t.Fatalf("read at %d begins with %d to %d", from, b.BaseOffset(), b.LastOffset())
			}
		}
	}
	check()
	end := l.EndOffset()
	closeLogDir(t, f)

	f = openLogDir(t, mem)
	if clean, epoch := f.Complete(); !clean || epoch != 14 {
		t.Fatalf("clean %v, epoch %d", clean, epoch)
	}
	l = openPart(t, f, LogConfig{SegmentBytes: 2000, IndexInterval: 300})
	if l.EndOffset() != end || l.FlushedOffset() != end {
		t.Fatalf("end %d, flushed %d, want %d", l.EndOffset(), l.FlushedOffset(), end)
	}
	check()
	b := plain(2, 5000, "after")
	if a := lead(t, l, b); a.Base != end {
		t.Fatalf("base %d, want %d", a.Base, end)
	}
	want = append(want, b)
	check()
}

func TestReadLimits(t *testing.T) {
	f := openLogDir(t, vfs.NewMem())
	l := openPart(t, f, LogConfig{})
	sizes := []int64{}
	for range 4 {
		b := plain(5, 1, "x") // offsets 0-4, 5-9, 10-14, 15-19
		lead(t, l, b)
		sizes = append(sizes, int64(len(b)))
	}
	one := sizes[0]
	for _, c := range []struct {
		from, limit model.Offset
		most        int64
		minOne      bool
		want        int64
		more        bool
	}{
		{0, 20, 1 << 20, false, 4 * one, false},
		{0, 10, 1 << 20, false, 2 * one, false},
		{0, 12, 1 << 20, false, 2 * one, false}, // the limit is inside a batch
		{7, 20, 1 << 20, false, 3 * one, false}, // the read starts inside a batch
		{7, 8, 1 << 20, true, 0, false},
		{20, 20, 1 << 20, true, 0, false},
		{5, 5, 1 << 20, true, 0, false},
		{9, 2, 1 << 20, true, 0, false},
		{0, 20, 10, false, 0, true},
		{0, 20, 10, true, one, true},
		{0, 20, 0, true, one, true},
		{0, 20, 0, false, 0, true},
		{0, 20, one + 7, true, one, true},
		{0, 20, 3*one - 1, false, 2 * one, true},
		{7, 20, 2 * one, false, 2 * one, true},
		{7, 20, 3 * one, false, 3 * one, false},
		{0, 99, 1 << 20, false, 4 * one, false},
	} {
		got, err := l.Read(c.from, c.limit, c.most, c.minOne)
		if err != nil || got.Len() != c.want || got.More() != c.more {
			t.Errorf("Read(%d, %d, %d, %v): %d bytes, more %v, %v; want %d, %v",
				c.from, c.limit, c.most, c.minOne, got.Len(), got.More(), err, c.want, c.more)
		}
		got.Close()
	}
	for _, from := range []model.Offset{-1, 21} {
		_, err := l.Read(from, 20, 100, true)
		var re *RangeError
		if !errors.As(err, &re) || !errors.Is(err, ErrOutOfRange) || re.Start != 0 || re.End != 20 {
			t.Errorf("Read(%d): %v", from, err)
		}
	}
}

// Each case covers one of Kafka's sequence and epoch rules for idempotent producers.
func TestIdempotence(t *testing.T) {
	const maxSeq = 1<<31 - 1
	type step struct {
		b    batch.Batch
		want error
		dup  bool
		base model.Offset
	}
	for name, steps := range map[string][]step{
		"any first sequence": {
			{b: produced(1, 0, 44, 1, 1)},
			{b: produced(1, 0, 45, 3, 1), base: 1},
			{b: produced(1, 0, 48, 1, 1), base: 4},
		},
		"gap":             {{b: produced(1, 0, 0, 1, 1)}, {b: produced(1, 0, 2, 1, 1), want: producer.ErrSequence}},
		"lower":           {{b: produced(1, 0, 5, 1, 1)}, {b: produced(1, 0, 4, 1, 1), want: producer.ErrSequence}},
		"partial overlap": {{b: produced(1, 0, 0, 3, 1)}, {b: produced(1, 0, 2, 3, 1), want: producer.ErrSequence}},
		"wrap": {
			{b: produced(1, 0, maxSeq-1, 2, 1)},
			{b: produced(1, 0, 0, 1, 1), base: 2},
		},
		"wrap inside of a batch": {
			{b: produced(1, 0, maxSeq-1, 4, 7)},
			{b: produced(1, 0, 2, 1, 1), base: 4},
			{b: produced(1, 0, maxSeq-1, 4, 7), dup: true},
		},
		"copies of the last five": {
			{b: produced(1, 0, 0, 1, 1)},
			{b: produced(1, 0, 1, 1, 1), base: 1},
			{b: produced(1, 0, 2, 1, 1), base: 2},
			{b: produced(1, 0, 3, 1, 1), base: 3},
			{b: produced(1, 0, 4, 1, 1), base: 4},
			{b: produced(1, 0, 5, 1, 1), base: 5},
			{b: produced(1, 0, 1, 1, 1), dup: true, base: 1},
			{b: produced(1, 0, 5, 1, 1), dup: true, base: 5},
			{b: produced(1, 0, 0, 1, 1), want: producer.ErrSequence},
		},
		"new epoch not from 0": {
			{b: produced(1, 0, 0, 1, 1)},
			{b: produced(1, 1, 1, 1, 1), want: producer.ErrSequence},
			{b: produced(1, 1, 0, 1, 1), base: 1},
		},
		"older epoch": {
			{b: produced(1, 4, 0, 1, 1)}, {b: produced(1, 3, 1, 1, 1), want: producer.ErrProducerEpoch},
		},
		"plain batch inside of a transaction": {
			{b: transacted(1, 0, 0, 1, 1)},
			{b: produced(1, 0, 1, 1, 1), want: producer.ErrTxnState},
			{b: transacted(1, 0, 1, 1, 1), base: 1},
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{})
			for i, s := range steps {
				ts := s.b.MaxTimestamp()
				a := put(l, &Append{Batch: s.b})
				if !errors.Is(a.Err, s.want) || s.want == nil && a.Err != nil {
					t.Fatalf("step %d: error %v, want %v", i, a.Err, s.want)
				}
				if s.want != nil {
					continue
				}
				if a.Duplicate != s.dup || a.Base != s.base {
					t.Fatalf("step %d: duplicate %v at %d, want %v at %d", i, a.Duplicate, a.Base, s.dup, s.base)
				}
				if s.dup && a.AppendTime != ts || !s.dup && a.AppendTime != -1 {
					t.Fatalf("step %d: append time %d", i, a.AppendTime)
				}
			}
		})
	}
}

// A snapshot has only the last batch of each producer. Retries of earlier batches are detected by
// reading the log, in any segment and during concurrent writes.
func TestTheLastBatchesOfAProducerAreKnownAfterARestart(t *testing.T) {
	for _, c := range []LogConfig{{}, {SegmentBytes: 200}} {
		mem := vfs.NewMem()
		f := openLogDir(t, mem)
		l := openPart(t, f, c)
		for seq := range int32(7) {
			lead(t, l, produced(1, 0, seq, 1, 1))
			lead(t, l, produced(2, 0, seq, 1, 1))
		}
		closeLogDir(t, f)
		l = openPart(t, openLogDir(t, mem), c)
		var done sync.WaitGroup
		done.Add(2)
		next := &Append{Batch: produced(1, 0, 7, 1, 1), Done: func(*Append) { done.Done() }}
		again := &Append{Batch: produced(2, 0, 2, 1, 1), Done: next.Done}
		l.AppendAll(next, again)
		done.Wait()
		if next.Err != nil || next.Duplicate || next.Base != 14 {
			t.Errorf("the next: %v, duplicate %v at %d", next.Err, next.Duplicate, next.Base)
		}
		if again.Err != nil || !again.Duplicate || again.Base != 5 {
			t.Errorf("the fifth last: %v, duplicate %v at %d", again.Err, again.Duplicate, again.Base)
		}
		for id, first := range map[int64]int32{1: 3, 2: 2} {
			for seq := range int32(7) {
				a := put(l, &Append{Batch: produced(id, 0, seq, 1, 1)})
				if known := seq >= first; known != a.Duplicate || known == errors.Is(a.Err, producer.ErrSequence) {
					t.Errorf("batch %d of producer %d: %v, duplicate %v", seq, id, a.Err, a.Duplicate)
				}
			}
		}
	}
}

func TestAppendsOfAnotherEpochAreFenced(t *testing.T) {
	l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{})
	lead(t, l, plain(1, 1, "x"))
	if err := l.SetLeaderEpoch(3); err != nil {
		t.Fatal(err)
	}
	for _, e := range []model.Epoch{0, 2, 4} {
		if a := put(l, &Append{Batch: plain(1, 1, "x"), Epoch: e}); !errors.Is(a.Err, ErrFenced) {
			t.Errorf("epoch %d: %v", e, a.Err)
		}
	}
	a := put(l, &Append{Batch: plain(1, 1, "x"), Epoch: 3})
	if a.Err != nil || a.Batch.LeaderEpoch() != 3 || a.Base != 1 {
		t.Errorf("epoch 3: %v", a.Err)
	}
	if err := l.SetLeaderEpoch(2); !errors.Is(err, ErrFenced) {
		t.Errorf("going back: %v", err)
	}
	for _, c := range []struct {
		asked, epoch model.Epoch
		end          model.Offset
	}{{0, 0, 1}, {1, 0, 1}, {2, 0, 1}, {3, 3, 2}, {4, -1, -1}, {-1, -1, -1}} {
		if e, end := l.EpochEnd(c.asked); e != c.epoch || end != c.end {
			t.Errorf("EpochEnd(%d) = %d, %d; want %d, %d", c.asked, e, end, c.epoch, c.end)
		}
	}
}

// A node gets a new leader epoch for each partition when it starts. If no records are appended, its
// shutdown must not write a checkpoint for each one.
func TestAnEpochWithoutRecordsIsNotWritten(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l := openPart(t, f, LogConfig{FlushMessages: 1})
	if err := l.SetLeaderEpoch(1); err != nil {
		t.Fatal(err)
	}
	if a := put(l, &Append{Batch: plain(1, 1, "x"), Epoch: 1}); a.Err != nil {
		t.Fatal(a.Err)
	}
	closeLogDir(t, f)
	for e := model.Epoch(2); e < 4; e++ {
		in := vfs.Inject(mem)
		writes := in.Add(vfs.Rule{Kind: vfs.OpWrite, Path: partDir() + "/*", Err: syscall.EIO})
		syncs := in.Add(vfs.Rule{Kind: vfs.OpSync, Path: partDir() + "/*", Err: syscall.EIO})
		f := openLogDir(t, in)
		l := openPart(t, f, LogConfig{FlushMessages: 1})
		if last, _ := l.LatestEpoch(); last != 1 {
			t.Errorf("the last epoch is %d, want that of the last record, 1", last)
		}
		if err := l.SetLeaderEpoch(e); err != nil {
			t.Fatal(err)
		}
		if at, end := l.EpochEnd(e); at != e || end != 1 {
			t.Errorf("epoch %d: %d ends at %d", e, at, end)
		}
		closeLogDir(t, f)
		if n := writes.Hits() + syncs.Hits(); n > 0 {
			t.Errorf("%d writes and syncs", n)
		}
	}
	f = openLogDir(t, mem)
	l = openPart(t, f, LogConfig{FlushMessages: 1})
	if err := l.SetLeaderEpoch(4); err != nil {
		t.Fatal(err)
	}
	if a := put(l, &Append{Batch: plain(1, 1, "x"), Epoch: 4}); a.Err != nil {
		t.Fatal(a.Err)
	}
	if err := l.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := string(readFile(t, mem, partDir(), format.EpochName)); got != "0\n2\n1 0\n4 1\n" {
		t.Errorf("with its first record flushed the checkpoint has %q", got)
	}
	closeLogDir(t, f)
}

// onWriter is a Notify that runs the function on the log's writer.
type onWriter func(*Log)

func (f onWriter) Appended(l *Log, _ model.Offset) { f(l) }
func (onWriter) Flushed(*Log, model.Offset)        {}
func (onWriter) Failed(*Log, error)                {}

func TestTrySetEpoch(t *testing.T) {
	f := openLogDir(t, vfs.NewMem())
	defer closeLogDir(t, f)
	var done bool
	l, err := f.Open(testPart, testTopic, LogOptions{
		Notify: onWriter(func(l *Log) { done, _ = l.TrySetEpoch(9, true) }),
	})
	if err != nil {
		t.Fatal(err)
	}
	if done, err := l.TrySetEpoch(3, true); !done || err != nil {
		t.Fatalf("done %v, %v, where nobody writes", done, err)
	}
	if done, err := l.TrySetEpoch(2, false); !done || !errors.Is(err, ErrFenced) {
		t.Errorf("an older epoch: done %v, %v", done, err)
	}
	if a := put(l, &Append{Batch: plain(1, 1, "x"), Epoch: 3}); a.Err != nil {
		t.Fatal(a.Err)
	}
	if done {
		t.Error("it was done while the log was written")
	}
	// Appends queued while an epoch is being set are processed afterwards.
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for range 2000 {
				if a := put(l, &Append{Batch: plain(1, 1, "x"), Epoch: 3}); a.Err != nil {
					t.Error(a.Err)
				}
			}
		})
	}
	for range 20000 {
		if _, err := l.TrySetEpoch(3, true); err != nil {
			t.Fatal(err)
		}
	}
	wg.Wait()
}

func TestReplicaAppendsKeepOffsetsAndEpochs(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l, err := f.Open(testPart, testTopic, LogOptions{Config: LogConfig{Compact: true}})
	if err != nil {
		t.Fatal(err)
	}
	replica := func(base model.Offset, epoch model.Epoch) error {
		b := plain(2, 1, "r")
		b.SetBaseOffset(base)
		b.SetLeaderEpoch(epoch)
		return put(l, &Append{Batch: b, Replica: true}).Err
	}
	for _, s := range []struct {
		base  model.Offset
		epoch model.Epoch
		want  error
	}{{0, 1, nil}, {2, 1, nil}, {9, 4, nil}, {10, 4, ErrOffset}, {3, 4, ErrOffset}, {11, 5, nil}} {
		if err := replica(s.base, s.epoch); !errors.Is(err, s.want) {
			t.Fatalf("append at %d: %v", s.base, err)
		}
	}
	if e, end := l.EpochEnd(2); e != 1 || end != 9 {
		t.Errorf("EpochEnd(2) = %d, %d", e, end)
	}
	if err := l.TruncateTo(11); err != nil || l.EndOffset() != 11 {
		t.Fatalf("truncate: %v, end %d", err, l.EndOffset())
	}
	if e := latest(l); e != 4 {
		t.Errorf("latest epoch %d after the truncation", e)
	}
	closeLogDir(t, f)
	f = openLogDir(t, mem)
	if l, err = f.Open(testPart, testTopic, LogOptions{}); err != nil || l.EndOffset() != 11 || latest(l) != 4 {
		t.Fatalf("reopened: %v, end %d, epoch %d", err, l.EndOffset(), latest(l))
	}
}

func TestManyAppendersShareWritesAndKeepTheirOrder(t *testing.T) {
	rec := &recorder{}
	f := openLogDir(t, vfs.NewMem())
	l, err := f.Open(testPart, testTopic, LogOptions{Notify: rec, Config: LogConfig{SegmentBytes: 20_000}})
	if err != nil {
		t.Fatal(err)
	}
	if err := l.SetLeaderEpoch(0); err != nil {
		t.Fatal(err)
	}
	const (
		appenders = 8
		each      = 200
	)
	var wg sync.WaitGroup
	bases := make([][]model.Offset, appenders)
	for i := range appenders {
		wg.Add(1)
		go func() {
			defer wg.Done()
			var done sync.WaitGroup
			for j := range each {
				done.Add(1)
				l.Append(&Append{Batch: produced(int64(i), 0, int32(j), 1, 1), Done: func(a *Append) {
					if a.Err != nil {
						t.Error(a.Err)
					}
					bases[i] = append(bases[i], a.Base)
					done.Done()
				}})
			}
			done.Wait()
		}()
	}
	wg.Wait()
	for i, b := range bases {
		if !slices.IsSorted(b) || len(b) != each {
			t.Fatalf("appender %d: %d results, sorted %v", i, len(b), slices.IsSorted(b))
		}
	}
	if err := l.Sync(context.Background()); err != nil {
		t.Fatal(err)
	}
	if got := len(contents(t, l, 0, 1<<20)); got != appenders*each {
		t.Fatalf("%d batches", got)
	}
	// The writer notifies after it has reported the results of the appends.
	wait.Until(t, "both notifications reach the log end offset", func() bool {
		rec.mu.Lock()
		defer rec.mu.Unlock()
		return slices.Contains(rec.appended, l.EndOffset()) && slices.Contains(rec.flushed, l.EndOffset())
	})
}

// Compaction may leave no batch between the log start offset and the end of the first epoch.
// Regression test: recovery applied later epochs to the start of the log and dropped the first
// epoch.
func TestRecoveryKeepsEpochsWhoseBatchesWereCompacted(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l := openPart(t, f, LogConfig{})
	name := l.name(0, format.LogSuffix)
	closeLogDir(t, f)
	if err := mem.Remove(filepath.Join(testRoot, format.CleanName)); err != nil {
		t.Fatal(err)
	}
	sink(t, mem, name, laid(8, 4, plain(2, 1, "x")))
	sink(t, mem, filepath.Join(partDir(), format.EpochName), []byte("0\n2\n3 7\n4 8\n"))
	sink(t, mem, filepath.Join(testRoot, format.StartName), []byte("0\n1\norders 3 7\n"))
	l = openPart(t, openLogDir(t, mem), LogConfig{Compact: true})
	if e, ok := l.EpochOf(7); e != 3 || !ok || l.StartOffset() != 7 || l.EndOffset() != 10 {
		t.Errorf("offset 7 was written in epoch %d, %v; the log has [%d, %d)", e, ok, l.StartOffset(), l.EndOffset())
	}
}

// All records of the last epoch may be deleted while its segment still exists. Regression test: one
// restart dropped the epoch and the next restored it, each rewriting the checkpoint.
func TestStartsAgreeOnAnEpochWhoseRecordsAreDeleted(t *testing.T) {
	for _, found := range []string{"0\n1\n4 1\n", "0\n1\n4 0\n", "0\n0\n"} {
		mem := vfs.NewMem()
		f := openLogDir(t, mem)
		l := openPart(t, f, LogConfig{})
		first := l.name(0, format.LogSuffix)
		next := l.name(1, format.LogSuffix)
		closeLogDir(t, f)
		if err := mem.Remove(filepath.Join(testRoot, format.CleanName)); err != nil {
			t.Fatal(err)
		}
		sink(t, mem, first, laid(0, 4, plain(1, 1, "x")))
		sink(t, mem, next, nil)
		sink(t, mem, filepath.Join(partDir(), format.EpochName), []byte(found))
		sink(t, mem, filepath.Join(testRoot, format.StartName), []byte("0\n1\norders 3 1\n"))
		f = openLogDir(t, mem)
		if _, err := f.Open(testPart, testTopic, LogOptions{}); err != nil {
			t.Fatal(err)
		}
		closeLogDir(t, f)
		if left := string(readFile(t, mem, partDir(), format.EpochName)); left != "0\n0\n" {
			t.Errorf("of %q a start leaves %q", found, left)
		}
	}
}
