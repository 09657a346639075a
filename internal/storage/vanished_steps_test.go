package storage

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// vanishing is a log of several segments whose files are removed in the middle of an operation.
type vanishing struct {
	t        *testing.T
	mem      *vfs.Mem
	f, other *LogDir
	l        *Log
}

const vanishingRecords = 12

func newVanishing(t *testing.T) *vanishing {
	v := &vanishing{t: t, mem: vfs.NewMem()}
	v.f, v.other = openTwo(t, v.mem)
	t.Cleanup(func() { _ = errors.Join(v.f.Close(-1), v.other.Close(-1)) })
	var err error
	v.l, err = v.f.Open(testPart, testTopic, v.options())
	v.must(err)
	v.must(v.l.SetLeaderEpoch(0))
	for i := range vanishingRecords {
		lead(t, v.l, vanishingBatch(i))
	}
	v.must(v.l.Roll(v.l.active().base))
	v.must(v.l.await(t.Context(), v.l.wantSync(true)))
	v.must(v.f.SaveExtents())
	return v
}

// vanishingBatch returns the i-th batch. Compaction removes the even ones, except for the last.
func vanishingBatch(i int) batch.Batch {
	return keyed(batch.Plain(0, 0), 10, kv{fmt.Sprint("k", i%2*i), "v"})
}

func (v *vanishing) options() LogOptions {
	const afterTheTest = 3_600_000 // so that no file is unlinked in the background
	cfg := LogConfig{SegmentBytes: 300, Compact: true, DeleteDelayMs: afterTheTest}
	return LogOptions{Config: cfg, Notify: new(watcher)}
}

func (v *vanishing) must(err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
}

func (v *vanishing) take(l *Log) { v.l = l }

func (v *vanishing) compact() error {
	now := time.UnixMilli(100)
	cleaner := v.f.NewCleaner(CleanerConfig{Memory: 64 * slotSize, IOBuffer: 2048})
	dirty, err := cleaner.Inspect(v.l, compacting(), v.l.EndOffset(), now)
	if err != nil || !dirty.Due {
		v.t.Fatal(dirty, err)
	}
	_, err = cleaner.Clean(v.t.Context(), v.l, compacting(), dirty, now)
	return err
}

func (v *vanishing) append(epoch model.Epoch) error {
	err := v.l.SetLeaderEpoch(epoch)
	for range 5 { // enough to roll
		err = errors.Join(err, put(v.l, &Append{Batch: vanishingBatch(0), Epoch: epoch}).Err)
	}
	return errors.Join(err, v.l.Sync(v.t.Context()), v.l.releaseIdle())
}

func (v *vanishing) move() error {
	future, err := v.other.NewFuture(v.l, v.options())
	if err != nil {
		return err
	}
	if err := future.Swap(v.options(), 1<<20, v.take); err != nil {
		return errors.Join(err, future.Discard())
	}
	return nil
}

// before runs an operation, and calls event before its step-th change to the disk. It reports whether the
// operation had that many steps.
func (v *vanishing) before(step int, event func(vfs.Op), operation func() error) (reached bool) {
	var steps atomic.Int64
	happened := make(chan struct{})
	v.mem.OnOp(func(op vfs.Op) {
		if steps.Add(1) == int64(step)+1 {
			event(op)
			close(happened)
		}
	})
	err := operation()
	_ = v.l.await(v.t.Context(), v.l.wantSync(false)) // the operation may have left its last steps to a sync job
	v.mem.OnOp(nil)
	if steps.Swap(int64(step)+1) <= int64(step) {
		v.must(err)
		return false
	}
	<-happened
	return true
}

// remove removes the partition's directories in a log directory, or only the files in them with the given suffix.
func (v *vanishing) remove(root, suffix string) {
	dirs, _ := vfs.Names(v.mem, root)
	for _, dir := range dirs {
		if !strings.HasPrefix(dir, testPart.String()) {
			continue
		}
		dir = filepath.Join(root, dir)
		if suffix == "" {
			_ = v.mem.Rename(dir, "/"+filepath.Base(dir)) // in one step
		}
		names, _ := vfs.Names(v.mem, dir)
		for _, name := range names {
			if strings.HasSuffix(name, suffix) {
				_ = v.mem.Remove(filepath.Join(dir, name))
			}
		}
	}
}

func (v *vanishing) checkOnline() {
	v.t.Helper()
	if err := errors.Join(v.f.Failed(), v.other.Failed()); err != nil {
		v.t.Fatal(err)
	}
}

// checkRecovers does what the broker does, and checks that the records which compaction keeps are
// readable or reported as lost.
func (v *vanishing) checkRecovers(end model.Offset) {
	v.t.Helper()
	if !v.l.Repair().Suspect() {
		_ = v.l.Repair().Scrub(v.t.Context(), nil)
	}
	if v.l.Repair().Suspect() {
		v.must(v.l.Repair().Recover(v.options(), v.take))
	}
	v.checkOnline()
	if v.l.EndOffset() < end {
		v.t.Fatalf("the log ends at %d, want %d", v.l.EndOffset(), end)
	}
	for at := v.l.StartOffset() | 1; at < end; at += 2 {
		got, err := readGaps(v.l, at, at+1)
		lost := errors.Is(err, ErrCorrupt) && v.l.Loss() != nil
		if !lost && (len(got) != 1 || got[0].BaseOffset() != at || got[0].Count() != 1) {
			v.t.Fatalf("offset %d: %d batches, %v; the loss is %+v", at, len(got), err, v.l.Loss())
		}
	}
}

func TestFilesThatVanishAtAnyStepAffectOnlyTheirLog(t *testing.T) {
	const all = vanishingRecords
	for name, c := range map[string]struct {
		operation    func(*vanishing) error
		root, suffix string
		end          model.Offset // the records below it must be readable or reported as lost
	}{
		"compaction":                {(*vanishing).compact, testRoot, "", all},
		"compaction, only .cleaned": {(*vanishing).compact, testRoot, format.CleanedSuffix, all},
		"compaction, only .swap":    {(*vanishing).compact, testRoot, format.SwapSuffix, all},
		"roll":                      {func(v *vanishing) error { return v.append(0) }, testRoot, "", all},
		"new epoch":                 {func(v *vanishing) error { return v.append(1) }, testRoot, "", all},
		"retention":                 {func(v *vanishing) error { return v.l.AdvanceStart(9) }, testRoot, "", all},
		"truncation":                {func(v *vanishing) error { return v.l.TruncateTo(6) }, testRoot, "", 6},
		"reset":                     {func(v *vanishing) error { return v.l.TruncateAll(20) }, testRoot, "", 0},
		"move, source":              {(*vanishing).move, testRoot, "", all},
		"move, copy":                {(*vanishing).move, otherRoot, "", all},
	} {
		t.Run(name, func(t *testing.T) {
			everyStep(t, func(v *vanishing, step int) bool {
				vanish := func(vfs.Op) { v.remove(c.root, c.suffix) }
				reached := v.before(step, vanish, func() error { return c.operation(v) })
				v.checkOnline()
				v.checkRecovers(c.end)
				return reached
			})
		})
	}
}

func TestADirectoryThatVanishesAtAnyStepOfSalvageAffectsOnlyItsLog(t *testing.T) {
	everyStep(t, func(v *vanishing, step int) bool {
		alter(v.t, v.mem, v.l.name(0, format.LogSuffix), flipAt(batch.HeaderSize+2))
		_ = v.l.repair.suspect(nil, format.ErrCorrupt)
		reached := v.before(step, func(vfs.Op) { v.remove(testRoot, "") }, func() error {
			return v.l.Repair().Recover(v.options(), v.take)
		})
		v.checkOnline()
		v.checkRecovers(vanishingRecords)
		return reached
	})
}

// everyStep calls try with a new log and ascending steps, until it returns false or fails.
func everyStep(t *testing.T, try func(v *vanishing, step int) bool) {
	for step, more := 0, true; more; step++ {
		more = false
		t.Run(fmt.Sprint(step), func(t *testing.T) { more = try(newVanishing(t), step) })
	}
}

// removals are the ways in which the broker removes the log of a deleted topic.
var removals = map[string]func(*LogDir, *Log) error{
	"delete": func(f *LogDir, l *Log) error { return f.Delete(l, testCause) },
	"keep": func(f *LogDir, l *Log) error {
		if f.Trash().Keep(l, 0, false) == nil {
			return nil
		}
		return f.Delete(l, testCause)
	},
}

func (v *vanishing) checkNameIsFree() {
	v.t.Helper()
	v.checkOnline()
	l, err := v.f.Open(testPart, model.UUID{9}, v.options())
	v.must(err)
	if l.EndOffset() != 0 || l.Loss() != nil {
		v.t.Errorf("the new topic's log ends at %d with the loss %+v", l.EndOffset(), l.Loss())
	}
}

func TestDeletingATopicAtAnyStepOfCompaction(t *testing.T) {
	for name, remove := range removals {
		t.Run(name, func(t *testing.T) {
			everyStep(t, func(v *vanishing, step int) bool {
				removed := make(chan error, 1)
				reached := v.before(step, func(op vfs.Op) {
					v.l.queue.mu.Lock()
					mustWait := v.l.queue.busy || !strings.HasPrefix(op.Path, v.l.dir) // for the writer or a checkpoint
					v.l.queue.mu.Unlock()
					if mustWait {
						go func() { removed <- remove(v.f, v.l) }()
					} else {
						removed <- remove(v.f, v.l)
					}
				}, v.compact)
				if reached {
					v.must(<-removed)
					v.checkNameIsFree()
				}
				return reached
			})
		})
	}
}

func TestRemovingALogWhoseDirectoryVanishesAtAnyStep(t *testing.T) {
	for name, remove := range removals {
		t.Run(name, func(t *testing.T) {
			everyStep(t, func(v *vanishing, step int) bool {
				reached := v.before(step, func(vfs.Op) { v.remove(testRoot, "") }, func() error {
					v.must(remove(v.f, v.l))
					return nil
				})
				v.checkNameIsFree()
				return reached
			})
		})
	}
}
