package storage

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

func summaryConfig() LogConfig {
	return LogConfig{SegmentBytes: 700, IndexInterval: 150, DeleteDelayMs: -1}
}

// summarized writes a random history over two runs, each of which ends with a summary.
func summarized(t *testing.T, seed uint64, steps int) *vfs.Mem {
	mem := vfs.NewMem()
	rng := rand.New(rand.NewPCG(seed, 1))
	for range 2 {
		f := openLogDir(t, mem)
		f.summarizeFrom = 1
		l := openPart(t, f, summaryConfig())
		epoch := max(0, latest(l))
		for range steps {
			var err error
			r := rng.IntN(12)
			ts := 1000 + rng.Int64N(500)
			switch {
			case r < 5:
				err = put(l, &Append{Batch: produced(rng.Int64(), 0, 0, 2, ts), Epoch: epoch}).Err
			case r < 8:
				id := rng.Int64()
				if err = put(l, &Append{Batch: transacted(id, 0, 0, 1, ts), Epoch: epoch}).Err; err == nil && r > 5 {
					err = put(l, &Append{
						Batch: batch.EndTxnMarker(model.Producer{ID: id}, r == 6, 0, ts),
						Epoch: epoch,
					}).Err
				}
			case r == 8:
				err = l.AdvanceStart(min(l.EndOffset(), l.StartOffset()+3))
			default:
				epoch++
				if r == 9 {
					err = l.TruncateTo(max(l.StartOffset(), l.EndOffset()-2))
				}
				if err == nil {
					err = l.SetLeaderEpoch(epoch)
				}
			}
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		closeLogDir(t, f)
	}
	return mem
}

// openAndDescribe opens the test's log, and returns its state and whether that came from the summary.
func openAndDescribe(t *testing.T, fsys vfs.FS) (l *Log, state string, restored bool) {
	f := openLogDir(t, fsys)
	d, _ := f.Partition(testPart)
	l, err := f.Open(testPart, testTopic, LogOptions{Config: summaryConfig()})
	if err != nil {
		t.Fatal(err)
	}
	s := l.active()
	state = fmt.Sprintln(l.extent(), l.FlushedOffset(), l.RecoveryPoint(), l.epochs, l.hasTxns, l.snapshot,
		l.needsBackfill, l.Loss(), l.LastStable(l.EndOffset()), s.firstTime, s.maxTime, s.lastTime, s.maxOffset,
		s.known, l.sync.fresh, l.Producers())
	for _, s := range l.segments {
		state += fmt.Sprintln(s.base, s.size, s.synced)
	}
	return l, state, d.summary != nil && d.summary.segments[0] == l.segments[0]
}

func TestALogOpensTheSameFromItsSummaryAndFromItsFiles(t *testing.T) {
	restored := 0
	for seed := range seeds(300) {
		mem := summarized(t, seed, int(seed%20))
		files := mem.CrashClone(nil)
		if err := files.Remove(filepath.Join(testRoot, format.SummaryName)); err != nil {
			t.Fatal(err)
		}
		slow, want, _ := openAndDescribe(t, files)
		fast, got, ok := openAndDescribe(t, mem)
		if got != want {
			t.Fatalf("seed %d: from the summary:\n%s\nfrom the files:\n%s", seed, got, want)
		}
		err := equalBatches(contents(t, fast, fast.StartOffset(), 300), contents(t, slow, slow.StartOffset(), 300))
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if ok {
			restored++
		}
	}
	t.Logf("%d logs were restored", restored)
	if restored == 0 {
		t.Error("no log was opened from its summary")
	}
}

func TestASummarizedLogOpensNoFile(t *testing.T) {
	fsys := vfs.Inject(summarized(t, 1, 1), vfs.Rule{
		Kind: vfs.OpOpen,
		Path: filepath.Join(partDir(), "*"),
		Err:  syscall.EACCES,
	})
	if _, _, restored := openAndDescribe(t, fsys); !restored {
		t.Error("the log was not opened from its summary")
	}
	if _, err := fsys.Stat(filepath.Join(testRoot, format.SummaryName)); err == nil {
		t.Error("the summary outlives the start")
	}
}

func TestASummarizedLogRollsWhenItsIndexIsFull(t *testing.T) {
	mem := vfs.NewMem()
	c := LogConfig{IndexInterval: 1, IndexBytes: 120}
	for range 8 {
		f := openLogDir(t, mem)
		f.summarizeFrom = 1
		l := openPart(t, f, c)
		for range 5 {
			lead(t, l, plain(1, 1000, "a"))
		}
		closeLogDir(t, f)
	}
	if n := len(readFile(t, mem, format.SegmentPath(partDir(), 0, format.IndexSuffix))); n != int(c.IndexBytes) {
		t.Errorf("the first index has %d bytes, want %d", n, c.IndexBytes)
	}
}

func TestTheSummaryIsIgnoredAfterAChange(t *testing.T) {
	segment := format.SegmentPath(partDir(), 0, format.LogSuffix)
	cut := func(name string) func(vfs.FS) error {
		return func(fsys vfs.FS) error {
			f, err := fsys.OpenFile(name, os.O_RDWR, 0)
			if err != nil {
				return err
			}
			defer f.Close()
			return f.Truncate(20)
		}
	}
	for name, c := range map[string]struct {
		change func(vfs.FS) error
		lost   bool
	}{
		"missing segment":   {func(fsys vfs.FS) error { return fsys.Remove(segment) }, true},
		"truncated segment": {cut(segment), true},
		"missing index": {
			func(fsys vfs.FS) error { return fsys.Remove(format.SegmentPath(partDir(), 0, format.IndexSuffix)) }, false,
		},
		"corrupt summary": {cut(filepath.Join(testRoot, format.SummaryName)), false},
		"crash": {
			func(fsys vfs.FS) error { return fsys.Remove(filepath.Join(testRoot, format.CleanName)) }, false,
		},
		"another shutdown": {func(fsys vfs.FS) error {
			return vfs.WriteFileSync(fsys, filepath.Join(testRoot, format.CleanName), format.AppendClean(nil, 99),
				0o644)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			mem := vfs.NewMem()
			f := openLogDir(t, mem)
			f.summarizeFrom = 1
			lead(t, openPart(t, f, summaryConfig()), plain(2, 1000, "a"))
			closeLogDir(t, f)
			if err := c.change(mem); err != nil {
				t.Fatal(err)
			}
			if l, _, restored := openAndDescribe(t, mem); restored || (l.Loss() != nil) != c.lost {
				t.Errorf("restored = %t, loss = %v", restored, l.Loss())
			}
		})
	}
}
