package storage

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// write appends a batch for each letter and waits until it is flushed: j goes to the journal, d bypasses it after a
// pause, and D bypasses it at once.
func (r *journalRig) write(letters string) {
	for _, letter := range letters {
		value := "small"
		r.stoppedClock.CompareAndSwap(0, time.Now().UnixMilli())
		if letter == 'd' {
			r.stoppedClock.Add(markInterval.Milliseconds())
		}
		if letter != 'j' {
			value = strings.Repeat("x", usualLimit)
		}
		lead(r.t, r.logs[0], plain(1, 1000, value))
		awaitFlushed(r.t, r.logs[0])
	}
}

// Each history has a bar where .ottla_durable was last written. The segment then loses its end, from one of the
// batches before the bar on.
func TestALostEndIsRestoredOrReported(t *testing.T) {
	damages := map[string]func(content []byte, from int64) []byte{
		"truncated": func(content []byte, from int64) []byte { return content[:from] },
		"zeroed": func(content []byte, from int64) []byte {
			return append(content[:from], zeroed(content[from:])...)
		},
		"overwritten": func(content []byte, from int64) []byte {
			return append(content[:from], bytes.Repeat([]byte{0xa5}, len(content[from:]))...)
		},
	}
	for _, history := range []string{"jj|", "jj|d", "j|dd", "j|jd", "j|dj", "j|djd", "dj|d", "jd|d", "jdj|d", "jd|jD"} {
		r := usingJournal(t, 1, 1<<20)
		l := r.logs[0]
		recorded, recent, _ := strings.Cut(history, "|")
		var starts []int64
		for _, letter := range recorded {
			starts = append(starts, l.Size())
			r.write(string(letter))
		}
		r.must(r.f.SaveExtents())
		r.write(recent)
		segment := format.SegmentPath(l.dir, 0, format.LogSuffix)
		want := contents(t, l, 0, 1<<20)

		for how, damage := range damages {
			for i, from := range starts {
				t.Run(fmt.Sprintf("%s %s from %d", history, how, i), func(t *testing.T) {
					disk := r.mem.CrashClone(nil)
					r.must(vfs.WriteFileSync(disk, segment, damage(readFile(t, r.mem, segment), from), 0o644))
					got, _ := r.reopened(disk)
					loss := got.Loss()
					switch {
					case loss == nil:
						if err := equalBatches(contents(t, got, 0, 1<<20), want); err != nil {
							t.Errorf("no loss is reported: %v", err)
						}
					case !strings.Contains(history, "d"):
						t.Errorf("the journal has every record, but the loss is %+v", loss)
					case got.EndOffset() < l.EndOffset() || strings.HasSuffix(history, "d"):
						// A patch from another replica must not make this log count as complete.
						last := loss.Holes[len(loss.Holes)-1]
						if last.To != got.EndOffset() || last.Epoch != model.NoEpoch {
							t.Errorf("the log ends at %d of %d with the loss %+v", got.EndOffset(), l.EndOffset(), loss)
						}
					}
				})
			}
		}
	}
}

// A power failure can tear the first and the last of three writes that wait for one sync.
func TestTwoTornWritesAfterAMarkLeaveTheEndKnown(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	l := r.logs[0]
	r.write("jd")
	r.must(r.f.SaveExtents())
	synced := l.Size()
	first := l.EndOffset()
	r.write("DDD")

	disk := r.mem.CrashClone(nil)
	segment := format.SegmentPath(l.dir, 0, format.LogSuffix)
	content := readFile(t, r.mem, segment)
	clear(content[synced+usualLimit/2:][:512])
	r.must(vfs.WriteFileSync(disk, segment, content[:len(content)-usualLimit/2], 0o644))
	got, _ := r.reopened(disk)
	want := []Hole{{From: first, To: first + 1}}
	if loss := got.Loss(); loss == nil || !slices.Equal(loss.Holes, want) || got.EndOffset() != first+2 {
		t.Errorf("the log ends at %d with the loss %+v, want %d and %+v", got.EndOffset(), loss, first+2, want)
	}
}

func marksIn(t *testing.T, disk vfs.FS, dir string) []string {
	t.Helper()
	names, err := vfs.Names(disk, dir)
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, "ottla-synced-") })
}

func TestALostEndIsReportedAfterAPowerFailureDuringRecovery(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	l := r.logs[0]
	intact := l.Size()
	r.write("j")
	r.must(r.f.SaveExtents())
	r.write("d")
	want := []Hole{{From: l.EndOffset() - 1, To: l.EndOffset(), Epoch: model.NoEpoch}}
	check := func(disk *vfs.Mem) {
		got, _ := r.reopened(disk)
		if loss := got.Loss(); loss == nil || !slices.Equal(loss.Holes, want) {
			t.Fatalf("the loss is %+v, want %+v", loss, want)
		}
		if left := marksIn(t, disk, l.dir); len(left) > 0 {
			t.Fatalf("recovery left %v", left)
		}
	}
	disk := r.mem.CrashClone(nil)
	segment := filepath.Join(l.dir, format.SegmentName(0, format.LogSuffix))
	r.must(vfs.WriteFileSync(disk, segment, readFile(t, r.mem, segment)[:intact], 0o644))
	for _, crashed := range crashesDuring(disk, func() { check(disk) }) {
		check(crashed)
	}
}

func TestOnlyTheFirstDirectWriteAfterJournalEntriesSyncsTheDirectory(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	l := r.logs[0]
	before := r.dirSyncs.Load()
	r.write("jj")
	r.must(l.Sync(t.Context())) // as a checkpoint does
	r.write("jddd")
	r.write("jjdD")
	r.write("jDjDjD")
	if syncs := r.dirSyncs.Load() - before; syncs != 2 {
		t.Errorf("%d syncs of directories, want 2", syncs)
	}
	if marks := marksIn(t, r.mem, l.dir); len(marks) != 1 {
		t.Errorf("the marks are %v, want one", marks)
	}

	r.must(l.TruncateTo(l.EndOffset() - 3))
	r.survives()
}
