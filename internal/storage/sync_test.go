package storage

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Invariant D1: a sync that started before a write does not cover it, even if the sync finishes
// when the write's bytes are in the file but not yet in the segment's size.
func TestASyncThatEndsDuringAWriteDoesNotCoverIt(t *testing.T) {
	mem := vfs.NewMem()
	l := openPart(t, openLogDir(t, mem), LogConfig{FlushMessages: Never})
	lead(t, l, plain(1, 1, "first"))
	if err := l.do(func(l *Log) error {
		job := &syncJob{}
		if !l.takeJob(job) {
			return fmt.Errorf("no job")
		}
		if err := l.runJob(job); err != nil {
			return err
		}
		l.stage(&Append{Batch: plain(1, 2, "second")})
		if err := l.write(); err != nil {
			return err
		}
		l.recordSync(job, nil)
		l.endJob(job, nil)
		l.publish()
		l.report()
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if err := l.Sync(context.Background()); err != nil {
		t.Fatal(err)
	}
	again := openPart(t, openLogDir(t, mem.CrashClone(nil)), LogConfig{FlushMessages: Never})
	if again.EndOffset() != 2 {
		t.Errorf("after a power failure the log ends at %d although it was synced at 2", again.EndOffset())
	}
}

// A failed sync loses the data written before it. A concurrent sync must not count that data as
// durable, even before the failure is recorded. A descriptor opened after the failure would not
// report the error.
func TestASyncDoesNotMissTheFailureOfAnother(t *testing.T) {
	for _, spares := range []bool{false, true} {
		mem := vfs.NewMem()
		in := vfs.Inject(mem)
		f := openLogDir(t, in)
		l := openPart(t, f, LogConfig{FlushMessages: Never})
		lead(t, l, plain(1, 1, "on disk"))
		if err := l.Sync(context.Background()); err != nil {
			t.Fatal(err)
		}
		if spares {
			lead(t, l, plain(1, 1, "on disk as well"))
			job := &syncJob{}
			if !l.takeJob(job) {
				t.Fatal("no job")
			}
			ticket := l.wantSync(false) // this request has to wait, which causes spare descriptors to be opened
			if err := l.runJob(job); err != nil {
				t.Fatal(err)
			}
			l.openSpares(job)
			l.recordSync(job, nil)
			l.endJob(job, nil)
			if err := l.await(context.Background(), ticket); err != nil {
				t.Fatal(err)
			}
		}
		durable := l.EndOffset()
		lead(t, l, plain(1, 1, "lost"))
		in.Add(vfs.Rule{Kind: vfs.OpSync, Path: "*.log", Err: syscall.EIO, Times: 1})
		a := &syncJob{}
		b := &syncJob{}
		if !l.takeJob(a) {
			t.Fatal("no job")
		}
		cause := l.runJob(a)
		if !errors.Is(cause, syscall.EIO) {
			t.Fatalf("the job that was to fail: %v", cause)
		}
		beside := l.takeJob(b)
		if beside != spares {
			t.Errorf("spares %v: a second job may run beside the first: %v", spares, beside)
		}
		if beside {
			err := l.runJob(b)
			l.recordSync(b, err)
			l.endJob(b, err)
		}
		if l.sync.synced > durable {
			t.Errorf("spares %v: synced up to %d, the disk has %d", spares, l.sync.synced, durable)
		}
		cause = f.disk.fail(cause)
		l.recordSync(a, cause)
		l.endJob(a, cause)
		if l.sync.synced > durable {
			t.Errorf("spares %v: synced up to %d after the failure, the disk has %d", spares, l.sync.synced, durable)
		}
	}
}

// Even if syncs are never requested, a segment must not be entirely unsynced by the time it is
// full.
func TestUnsyncedDataIsBounded(t *testing.T) {
	l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{FlushMessages: Never})
	asked := func() uint64 {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.sync.requested
	}
	text := strings.Repeat("x", 1<<20)
	before := asked()
	for i := range 2 * maxUnsynced >> 20 {
		lead(t, l, plain(1, 1, text))
		if early := int64(i+1)<<20 < maxUnsynced/2; early && asked() > before {
			t.Fatalf("a sync is asked for after %d MB", i+1)
		}
	}
	if asked() == before {
		t.Fatalf("no sync is asked for after %d bytes", 2*maxUnsynced)
	}
	if err := l.await(context.Background(), asked()); err != nil {
		t.Fatal(err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sync.synced < maxUnsynced>>20-1 {
		t.Errorf("%d of %d records are on disk", l.sync.synced, l.EndOffset())
	}
}

// openWithFewFiles opens a log directory with a limit of eight open files.
func openWithFewFiles(t *testing.T) *LogDir {
	t.Helper()
	cfg := testLogDirConfig(vfs.NewMem())
	cfg.Files = 8
	f, err := OpenLogDir(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// openOrders opens a partition of the topic orders as its leader.
func openOrders(t *testing.T, f *LogDir, partition int32, cfg LogConfig) *Log {
	t.Helper()
	l, err := f.Open(model.TopicPartition{Topic: "orders", Partition: partition}, testTopic, LogOptions{Config: cfg})
	if err == nil {
		err = l.SetLeaderEpoch(0)
	}
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// Regression test: unsynced logs keep their files open. At the open file limit, a write must not
// wait for a sync that was never requested. Each write to another log used to take ten seconds.
func TestUnsyncedLogsMayExceedTheOpenFileLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := openWithFewFiles(t)
		began := time.Now()
		for i := range int32(50) {
			l := openOrders(t, f, i, LogConfig{FlushMessages: Never})
			lead(t, l, plain(1, 1, "x"))
		}
		if waited := time.Since(began); waited > 0 {
			t.Errorf("waited %v for files", waited)
		}
		closeLogDir(t, f)
	})
}

// Index files are synced when their segment rolls, which can take days on an active log. They must
// not hold the descriptors that other writes are waiting for.
func TestIndexesOfBusyLogsMayExceedTheOpenFileLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := openWithFewFiles(t)
		began := time.Now()
		for i := range int32(20) {
			l := openOrders(t, f, i, LogConfig{IndexInterval: 1})
			for n := range int64(spillBytes/format.TimeEntrySize + 3) {
				lead(t, l, plain(1, 1+n, "x"))
			}
		}
		if waited := time.Since(began); waited > 0 {
			t.Errorf("waited %v for files", waited)
		}
		closeLogDir(t, f)
	})
}

// A flush.ms sync must not wait behind the flushing of idle logs, which can be slow with many logs
// on a slow disk.
func TestFlushMsDoesNotWaitForIdleLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfs.NewMem()
		f := openLogDir(t, vfs.Inject(mem, vfs.Rule{Kind: vfs.OpSync, Delay: time.Second}))
		for i := range int32(60) {
			l := openOrders(t, f, 10+i, LogConfig{FlushMessages: Never})
			lead(t, l, plain(1, 1, "x"))
		}
		time.Sleep(2*sweepEvery + time.Second) // the second sweep releases the logs that were idle since the first
		l := openPart(t, f, LogConfig{FlushMessages: Never, FlushMs: 1000})
		lead(t, l, plain(1, 1, "y"))
		time.Sleep(10 * time.Second)
		again := openPart(t, openLogDir(t, mem.CrashClone(nil)), LogConfig{})
		if again.EndOffset() != 1 {
			t.Errorf("ten seconds after a write, with flush.ms=1000, %d of 1 record is on disk", again.EndOffset())
		}
		closeLogDir(t, f)
	})
}

// onFlush is a Notify that calls do the first time the log is flushed.
type onFlush struct{ do func() }

func (*onFlush) Appended(*Log, model.Offset) {}
func (*onFlush) Failed(*Log, error)          {}

func (n *onFlush) Flushed(*Log, model.Offset) {
	if do := n.do; do != nil {
		n.do = nil
		do()
	}
}

// A Flushed callback may append to another log, for example transactional records that were waiting
// for their coordinator. If that log rolls, it waits for a sync too, which must not deadlock when
// all sync workers are busy.
func TestAFlushedCallbackMayWaitForAnotherSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := testLogDirConfig(vfs.NewMem())
		cfg.Syncs = 1
		f, err := OpenLogDir(cfg)
		if err != nil {
			t.Fatal(err)
		}
		to := openPart(t, f, LogConfig{SegmentBytes: 100})
		lead(t, to, plain(1, 1, "x"))
		synctest.Wait()
		n := &onFlush{func() { lead(t, to, plain(1, 2, "y")) }}
		l, err := f.Open(model.TopicPartition{Topic: "transactions"}, testTopic, LogOptions{Notify: n})
		if err == nil {
			err = l.SetLeaderEpoch(0)
		}
		if err != nil {
			t.Fatal(err)
		}
		lead(t, l, plain(1, 1, "z"))
		synctest.Wait()
		if to.EndOffset() != 2 {
			t.Errorf("%d of 2 records are written", to.EndOffset())
		}
		closeLogDir(t, f)
	})
}

// Regression test: a reader of many logs keeps their files open, and a write waits for a free
// descriptor. The write must continue as soon as the reader finishes. It used to take ten seconds.
func TestAWriteWaitsForReadersNoLongerThanTheyRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := openWithFewFiles(t)
		var logs []*Log
		for i := range int32(10) {
			logs = append(logs, openOrders(t, f, i, LogConfig{}))
			lead(t, logs[i], plain(1, 1, "x"))
		}
		chunks := make([]Chunk, len(logs))
		for i, l := range logs {
			var err error
			if chunks[i], err = l.Read(0, 1, 1<<20, true); err != nil {
				t.Fatal(err)
			}
		}
		time.AfterFunc(time.Second, func() {
			for i := range chunks {
				chunks[i].Close()
			}
		})
		l := openOrders(t, f, 10, LogConfig{})
		began := time.Now()
		lead(t, l, plain(1, 1, "y"))
		if waited := time.Since(began); waited > time.Second {
			t.Errorf("waited %v for files that were read for a second", waited)
		}
		closeLogDir(t, f)
	})
}

// Regression test: a slow reader of many logs must not use up the open file limit. Each write to
// another log used to wait ten seconds.
func TestReadersOfManyLogsLeaveFilesToWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := openWithFewFiles(t)
		var chunks []Chunk
		for i := range int32(20) {
			l := openOrders(t, f, i, LogConfig{})
			began := time.Now()
			lead(t, l, plain(1, 1, "x"))
			c, err := l.Read(0, 1, 1<<20, len(chunks) == 0)
			if err != nil || c.Len() == 0 && !c.More() {
				t.Fatalf("log %d: %d bytes, more: %v, %v", i, c.Len(), c.More(), err)
			}
			chunks = append(chunks, c)
			if waited := time.Since(began); waited > 0 {
				t.Errorf("waited %v for a file while %d logs are read", waited, i)
			}
		}
		for i := range chunks {
			chunks[i].Close()
		}
		closeLogDir(t, f)
	})
}
