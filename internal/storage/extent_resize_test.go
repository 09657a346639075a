package storage

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// rewrites lists the operations that change the size of closed segments. Each changes the first segment of the log of
// rewritable.
var rewrites = map[string]func(*testing.T, *Log){
	"compaction": func(t *testing.T, l *Log) {
		if !cleanOnce(t, l.logDir.NewCleaner(CleanerConfig{}), l, compacting(), 100) {
			t.Fatal("not compacted")
		}
	},
	"erasure": func(t *testing.T, l *Log) {
		epoch, _ := l.EpochOf(0)
		set := erased.New(erased.Record(epoch, 0))
		if done, err := l.logDir.NewCleaner(CleanerConfig{}).eraseRecords(t.Context(), l, set); !done {
			t.Fatal(err)
		}
	},
	"removed prefix": func(t *testing.T, l *Log) {
		if err := l.RaiseStart(1, testCause); err != nil {
			t.Fatal(err)
		}
		if done, err := l.logDir.NewCleaner(CleanerConfig{}).omitRemoved(t.Context(), l, l.viewFor(0)); !done {
			t.Fatal(err)
		}
	},
}

var rewritableConfig = LogConfig{SegmentBytes: 400, Compact: true, DeleteDelayMs: -1}

// rewritable opens a log of several segments in which only the first record has been replaced.
func rewritable(t *testing.T, fsys vfs.FS) *Log {
	t.Helper()
	f := openLogDir(t, fsys)
	l := openPart(t, f, rewritableConfig)
	for i := range 20 {
		lead(t, l, keyed(batch.Plain(0, 0), 10, kv{fmt.Sprint("k", max(i, 1)), "value"}))
	}
	closeLogDir(t, f)
	return openPart(t, openLogDir(t, fsys), rewritableConfig)
}

// Only the recorded size tells a lost segment from a gap that compaction has left.
func TestARewriteNeverHidesALostSegment(t *testing.T) {
	for name, rewrite := range rewrites {
		t.Run(name, func(t *testing.T) {
			mem := vfs.NewMem()
			l := rewritable(t, mem)
			lost := l.name(l.segments[2].base, format.LogSuffix)
			during := crashesDuring(mem, func() { rewrite(t, l) })
			for i, disk := range append(during, mem.CrashClone(nil)) {
				if x := openPart(t, openLogDir(t, disk.CrashClone(nil)), rewritableConfig).Loss(); x != nil {
					t.Fatalf("crash %d: the intact log has lost %+v", i, x)
				}
				if err := disk.Remove(lost); err != nil {
					t.Fatal(err)
				}
				if openPart(t, openLogDir(t, disk), rewritableConfig).Loss() == nil {
					t.Fatalf("crash %d: a missing segment is not noticed", i)
				}
			}
		})
	}
}

func TestAPatchNeverHidesALostSegment(t *testing.T) {
	v := newVictim(t)
	v.suffer("running", v.change(".log", flipAt(66)))
	during := crashesDuring(v.mem, func() { v.patch(1) })
	for i, disk := range append(during, v.mem.CrashClone(nil)) {
		v.mem = disk
		v.remove(format.SegmentName(27, format.LogSuffix))()
		v.open()
		if x := v.l.Loss(); x == nil || x.Holes[len(x.Holes)-1].To != 36 {
			t.Fatalf("crash %d: offsets [27, 36) are missing, the loss is %+v", i, x)
		}
	}
}

// A full disk keeps the old .ottla_durable only if it is accurate. The file here predates a roll.
func TestARewriteOnAFullDiskIsNoLoss(t *testing.T) {
	for name, rewrite := range rewrites {
		t.Run(name, func(t *testing.T) {
			mem := vfs.NewMem()
			in := vfs.Inject(mem)
			l := rewritable(t, in)
			in.Add(vfs.Rule{Kind: vfs.OpWrite, Path: format.DurableName + "*", Err: syscall.ENOSPC})
			lead(t, l, keyed(batch.Plain(0, 0), 10, kv{"new", strings.Repeat("v", 300)}))
			rewrite(t, l)
			if x := openPart(t, openLogDir(t, mem.CrashClone(nil)), rewritableConfig).Loss(); x != nil {
				t.Errorf("the intact log has lost %+v", x)
			}
		})
	}
}

// The next open completes a swap whose sync has failed, so the recorded size must stay low.
func TestAFailedSwapIsNoLoss(t *testing.T) {
	mem := vfs.NewMem()
	in := vfs.Inject(mem)
	l := rewritable(t, in)
	mem.OnOp(func(op vfs.Op) {
		if op.Kind == vfs.OpRename && strings.Contains(op.Path, format.CleanedSuffix) {
			mem.OnOp(nil)
			in.Add(vfs.Rule{Kind: vfs.OpSyncDir, Path: filepath.Base(l.dir), Err: syscall.EIO})
		}
	})
	before := l.extent().bytes
	c := l.logDir.NewCleaner(CleanerConfig{})
	d, err := c.Inspect(l, compacting(), l.EndOffset(), time.UnixMilli(100))
	if err == nil {
		_, err = c.Clean(t.Context(), l, compacting(), d, time.UnixMilli(100))
	}
	if recorded := l.logDir.recorded[l.tp].bytes; !errors.Is(err, ErrFailed) || recorded >= before {
		t.Errorf("the recorded size is %d of %d after %v", recorded, before, err)
	}
}
