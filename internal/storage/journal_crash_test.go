package storage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/tail"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// journalCrash appends to three logs in two log directories with very small journals, and truncates,
// compacts, recovers, deletes and moves them, without waiting for syncs. It also switches between the
// journal and rounds of direct syncs, and varies the memory for tails. A run ends with a clean stop, a full disk, or
// failing writes of the segments. Before disk operations it simulates a power failure or kill -9, and more power
// failures during the replay that follows. On each resulting disk:
//
// CHECK 1: every flushed batch is present.
// CHECK 2: nothing is present that a completed operation removed, or that was never written.
// CHECK 3: no flushed record is reported as lost, and the log directory counts as complete.
// CHECK 4: if .ottla_life claims synced segments, checks 1 to 3 hold without the journal.
type journalCrash struct {
	t     *testing.T
	rng   *rand.Rand
	mem   *vfs.Mem
	fs    *vfs.Injected
	bytes int64
	tails tail.Budget
	dirs  []*LogDir
	seq   int

	mu       sync.Mutex
	hookRng  *rand.Rand
	oneIn    int // a power failure precedes one in this many operations
	parts    [3]journalPart
	failures []powerFailure
	isFaulty bool // writes of segments fail
	stats    *journalStats
}

type journalStats struct{ failures, inReplay, restored, reused, killedWithTails, fullWithTails, failedTails int }

// journalPart is the model of one log. Its slices are never modified in place.
type journalPart struct {
	l       *Log
	epoch   model.Epoch
	batches []batch.Batch // the log's content, including an append in progress
	limit   model.Offset  // an operation in progress may remove the offsets from here on
	start   model.Offset  // and those below this one
	sparse  bool          // a compaction is in progress
	deleted []batch.Batch // content of deleted logs, which a crash may restore until the new log is synced
	flushed model.Offset  // set in a powerFailure
}

type powerFailure struct {
	disk   *vfs.Mem
	before string
	parts  [3]journalPart

	isKill      bool // the machine has kept running
	mayBeFaulty bool // a write of a segment may have failed, so the directory need not count as complete
}

const compactedPart = 2

func journalPartition(i int) model.TopicPartition {
	return model.TopicPartition{Topic: "orders", Partition: int32(i)}
}

func journalOptions(i int) LogOptions {
	return LogOptions{
		Config: LogConfig{
			SegmentBytes:  []int32{1 << 20, 5000, 2000}[i],
			IndexInterval: 500,
			DeleteDelayMs: -1,
			Compact:       i == compactedPart,
		},
	}
}

func TestPowerFailureWithTheJournal(t *testing.T) {
	suite.Bulk(t)
	n := 100
	if !suite.Full() || suite.Race {
		n = 12
	}
	var stats journalStats
	seeds := seed.Each(n)
	for _, s := range seeds {
		c := &journalCrash{
			t:       t,
			mem:     vfs.NewMem(),
			rng:     rand.New(rand.NewPCG(s, 1)),
			hookRng: rand.New(rand.NewPCG(s, 2)),
			oneIn:   48,
			stats:   &stats,
		}
		if s%100 == 1 {
			c.oneIn = 1
		}
		if err := c.run(); err != nil {
			t.Fatalf("seed %d: %v", s, err)
		}
	}
	t.Logf("%+v", stats)
	if len(seeds) >= 10 && (stats.restored == 0 || stats.inReplay == 0 || stats.reused == 0) {
		t.Errorf("the runs did not exercise the journal: %+v", stats)
	}
	if len(seeds) >= 100 && (stats.killedWithTails == 0 || stats.fullWithTails == 0 || stats.failedTails == 0) {
		t.Errorf("the runs did not exercise the tails: %+v", stats)
	}
}

func (c *journalCrash) run() error {
	c.fs = vfs.Inject(c.mem)
	c.bytes = int64(6+2*c.rng.IntN(12)) * format.JournalBlock
	if c.rng.IntN(4) == 0 {
		c.bytes += 4 * usualLimit // room for the writes that only highLimit journals
	}
	c.tails.SetLimit([]int64{0, 16 << 10, 1 << 20, 1 << 20, 1 << 20}[c.rng.IntN(5)])
	c.open()
	c.mem.OnOp(c.hook)
	for range 70 {
		c.step()
	}
	[]func(){c.close, c.fillDisk, c.failSegments}[c.rng.IntN(3)]()
	if used := c.tails.Used(); used != 0 {
		return fmt.Errorf("closed logs have %d bytes of tails", used)
	}
	c.mem.OnOp(nil)
	for _, f := range c.failures {
		if err := c.verify(f, true); err != nil {
			return fmt.Errorf("crash before %s (kill -9: %t): %w", f.before, f.isKill, err)
		}
	}
	return nil
}

func (c *journalCrash) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *journalCrash) openDirs(fsys vfs.FS, boot string) (dirs []*LogDir, err error) {
	for _, path := range []string{"/a", "/b"} {
		cfg := testLogDirConfig(fsys)
		cfg.Path = path
		cfg.Boot = boot
		cfg.Journal = JournalConfig{Bytes: c.bytes, MinPartitions: 1, Tails: &c.tails}
		f, err := OpenLogDir(cfg)
		if err != nil {
			return dirs, err
		}
		dirs = append(dirs, f)
	}
	return dirs, nil
}

// openAnywhere opens a log in the log directories that have it, or creates it in the first.
func openAnywhere(dirs []*LogDir, i int) (*Log, error) {
	have := slices.DeleteFunc(slices.Clone(dirs), func(f *LogDir) bool { return !f.Has(journalPartition(i)) })
	if len(have) == 0 {
		have = dirs[:1]
	}
	return OpenOne(have, nil, journalPartition(i), testTopic, journalOptions(i))
}

func (c *journalCrash) open() {
	var err error
	c.dirs, err = c.openDirs(c.fs, "first")
	c.must(err)
	for _, f := range c.dirs {
		size := c.bytes / int64(2+c.rng.IntN(3))
		f.disk.journal.checkpointAt = func(int) int64 { return size }
		c.must(f.Start(7))
	}
	for i := range c.parts {
		l, err := openAnywhere(c.dirs, i)
		c.must(err)
		c.change(i, func(p *journalPart) {
			p.l = l
			p.limit = noLimit
		})
		c.must(l.SetLeaderEpoch(c.parts[i].epoch))
	}
}

func (c *journalCrash) close() {
	for _, f := range c.dirs {
		c.must(f.Close(7))
	}
}

func (c *journalCrash) change(i int, f func(*journalPart)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f(&c.parts[i])
}

// hook runs before every change to the disk. It also delays syncs, so that they finish in any order.
func (c *journalCrash) hook(op vfs.Op) {
	c.mu.Lock()
	oneIn := c.oneIn
	delay := 0
	if format.KindOf(op.Path) == format.JournalFile || format.IsGuard(filepath.Base(op.Path)) {
		oneIn = max(1, oneIn/4)
	}
	if op.Kind == vfs.OpWrite && format.KindOf(op.Path) == format.JournalFile && op.Off == 0 {
		c.stats.reused++
	}
	if c.hookRng.IntN(oneIn) == 0 {
		c.crashLocked(op.String(), c.hookRng.IntN(3) == 0)
	}
	if op.Kind == vfs.OpSync || op.Kind == vfs.OpSyncDir {
		delay = c.hookRng.IntN(2) * c.hookRng.IntN(60)
	}
	c.mu.Unlock()
	for range delay {
		runtime.Gosched()
	}
}

func (c *journalCrash) crashLocked(before string, isKill bool) {
	f := powerFailure{before: before, parts: c.parts, isKill: isKill, mayBeFaulty: c.isFaulty}
	for i := range f.parts {
		f.parts[i].flushed = f.parts[i].l.FlushedOffset()
	}
	if isKill {
		f.disk = c.mem.KillClone()
	} else {
		f.disk = c.mem.CrashClone(c.hookRng)
	}
	if isKill && c.tails.Used() > 0 {
		c.stats.killedWithTails++
	}
	c.failures = append(c.failures, f)
}

// crashBothWays simulates a power failure and kill -9 now.
func (c *journalCrash) crashBothWays(before string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.crashLocked(before, false)
	c.crashLocked(before, true)
}

// growTail makes journaled appends to the first log, and reports whether any log then has a tail.
func (c *journalCrash) growTail() bool {
	l := c.parts[0].l
	l.disk.meter.setLimit(highLimit)
	for range 5 {
		c.append(0)
		awaitFlushed(c.t, l)
	}
	return c.tails.Used() > 0
}

// fillDisk lets another program take all free space. The tails must still fit.
func (c *journalCrash) fillDisk() {
	c.must(c.parts[0].l.Sync(c.t.Context())) // an outdated leader epoch checkpoint would need space
	if c.growTail() {
		c.stats.fullWithTails++
	}
	for _, p := range c.parts {
		awaitFlushed(c.t, p.l)
	}
	total, usable, err := c.mem.Space("/a")
	c.must(err)
	c.mem.SetSpace(total - usable)
	for _, p := range c.parts {
		c.must(p.l.active().writeTail(p.l.disk))
	}
	c.must(c.parts[0].l.Sync(c.t.Context()))
	c.mem.SetSpace(total)
	c.crashBothWays("the end of a full disk")
	c.close()
}

// failSegments makes every write of a segment stop halfway, and then syncs the logs.
func (c *journalCrash) failSegments() {
	hasTails := c.growTail()
	c.change(0, func(*journalPart) { c.isFaulty = true })
	cause := []error{syscall.EIO, syscall.ENOSPC}[c.rng.IntN(2)]
	c.fs.Add(vfs.Rule{Kind: vfs.OpWrite, Path: "*" + format.LogSuffix, Short: true, Err: cause})
	for _, p := range c.parts {
		if errors.Is(p.l.Sync(c.t.Context()), ErrFailed) && hasTails {
			c.stats.failedTails++
		}
	}
	for _, f := range c.dirs {
		_ = f.Close(7) // a failed directory returns its error
	}
	c.crashBothWays("the end of a failed disk")
}

func (c *journalCrash) step() {
	i := c.rng.IntN(len(c.parts))
	p := c.parts[i]
	switch r := c.rng.IntN(100); {
	case r < 8:
		c.switchWay(p.l.disk.meter)
	case r < 70:
		for range 1 + c.rng.IntN(3) {
			c.append(i)
		}
		if c.rng.IntN(3) > 0 {
			awaitFlushed(c.t, p.l)
		}
	case r < 78 && i == compactedPart:
		c.compact(i)
	case r < 78:
		c.truncate(i)
	case r < 81:
		c.change(i, func(p *journalPart) { p.epoch++ })
		c.must(p.l.SetLeaderEpoch(p.epoch + 1))
	case r < 84 && len(p.batches) > 0:
		awaitFlushed(c.t, p.l)
		to := p.batches[c.rng.IntN(len(p.batches))].BaseOffset()
		c.change(i, func(p *journalPart) { p.start = max(p.start, to) })
		c.must(p.l.AdvanceStart(to))
	case r < 86:
		c.recreate(i)
	case r < 88:
		c.move(i)
	case r < 90:
		c.must(p.l.Repair().Recover(journalOptions(i), func(n *Log) { c.change(i, func(p *journalPart) { p.l = n }) }))
	case r < 93:
		p.l.disk.sweep()
	case r < 97:
		c.must(errors.Join(p.l.logDir.SaveExtents(), p.l.logDir.Checkpoint()))
	case r < 99:
		c.fs.Add(vfs.Rule{
			Kind:  vfs.OpWrite,
			Path:  format.JournalName(c.rng.IntN(2)),
			Times: 1,
			Short: true,
			Err:   syscall.ENOSPC,
		})
	default:
		c.close()
		c.open()
	}
}

// switchWay changes the journal's limit as a trial would. Most writes here are below lowLimit, so a smaller limit
// stands for it.
func (c *journalCrash) switchWay(m *meter) {
	limits := []int64{50, 400, usualLimit, usualLimit, highLimit}
	m.setLimit(limits[c.rng.IntN(len(limits))])
}

// awaitFlushed waits for the flushed offset without requesting a sync of the segment.
func awaitFlushed(t testing.TB, l *Log) {
	t.Helper()
	wait.Until(t, "the flushed offset reaches the log end offset", func() bool {
		return l.FlushedOffset() >= l.EndOffset()
	})
}

func (c *journalCrash) append(i int) {
	p := c.parts[i]
	size := c.rng.IntN(900)
	if i == 0 && c.rng.IntN(8) == 0 {
		size = usualLimit // bypasses the journal, except with highLimit
	}
	c.seq++
	var builder batch.Builder
	builder.Reset(batch.Plain(0, 0))
	builder.Add(1000, fmt.Appendf(nil, "k%d", c.rng.IntN(3)),
		fmt.Appendf(bytes.Repeat([]byte{byte(c.seq)}, size), "%d", c.seq))
	b, err := builder.Build()
	c.must(err)
	b.SetBaseOffset(p.l.EndOffset())
	b.SetLeaderEpoch(p.epoch)
	c.change(i, func(p *journalPart) { p.batches = append(slices.Clip(p.batches), slices.Clone(b)) })
	more := c.rng.IntN(5) == 0
	c.must(put(p.l, &Append{Batch: b, Epoch: p.epoch, More: more}).Err)
	if more {
		p.l.logDir.FlushJournal()
	}
}

func (c *journalCrash) truncate(i int) {
	p := c.parts[i]
	to := max(p.l.StartOffset(), p.l.EndOffset()-model.Offset(1+c.rng.IntN(4)))
	all := c.rng.IntN(5) == 0
	if all {
		c.change(i, func(p *journalPart) { p.limit = 0 })
		c.must(p.l.TruncateAll(to))
	} else {
		c.change(i, func(p *journalPart) { p.limit = to })
		c.must(p.l.TruncateTo(to))
	}
	c.change(i, func(p *journalPart) {
		p.batches = slices.DeleteFunc(slices.Clone(p.batches), func(b batch.Batch) bool {
			return all || b.BaseOffset() >= to
		})
		p.limit = noLimit
		p.epoch = p.epoch + 1
	})
	c.must(p.l.SetLeaderEpoch(p.epoch + 1))
}

func (c *journalCrash) compact(i int) {
	l := c.parts[i].l
	awaitFlushed(c.t, l)
	c.change(i, func(p *journalPart) { p.sparse = true })
	compact(c.t, l.logDir.NewCleaner(CleanerConfig{Memory: 16 * slotSize, IOBuffer: 2048}), l, compacting(), 5000)
	left, err := readGaps(l, l.StartOffset(), l.EndOffset())
	c.must(err)
	c.change(i, func(p *journalPart) {
		p.batches = left
		p.sparse = false
	})
}

// recreate deletes a log and creates it again with the same topic ID, as two reassignments would.
func (c *journalCrash) recreate(i int) {
	old := c.parts[i].l
	c.change(i, func(p *journalPart) {
		p.limit = 0
		p.deleted = p.batches
		p.batches = nil
	})
	c.must(old.logDir.Delete(old, testCause))
	l, err := old.logDir.Open(old.tp, testTopic, journalOptions(i))
	c.must(err)
	c.change(i, func(p *journalPart) {
		p.l = l
		p.limit = noLimit
		p.start = 0
		p.epoch = p.epoch + 1
	})
	c.must(l.SetLeaderEpoch(c.parts[i].epoch))
	c.append(i)
	awaitFlushed(c.t, l)
	c.change(i, func(p *journalPart) { p.deleted = nil })
}

func (c *journalCrash) move(i int) {
	l := c.parts[i].l
	future, err := c.dirs[1-slices.Index(c.dirs, l.logDir)].NewFuture(l, journalOptions(i))
	c.must(err)
	c.must(future.Swap(journalOptions(i), 1<<30, func(n *Log) { c.change(i, func(p *journalPart) { p.l = n }) }))
}

// verify opens a crashed disk and checks it. With again, it also checks power failures during replay.
func (c *journalCrash) verify(f powerFailure, again bool) (err error) {
	c.stats.failures++
	disk := f.disk
	for _, path := range []string{"/a", "/b"} {
		if last, _ := readIncarnation(disk, path); last != nil && last.Synced && c.rng.IntN(2) == 0 {
			for i := range format.JournalFiles {
				c.must(vfs.RemoveIfExists(disk, filepath.Join(path, format.JournalName(i))))
			}
		}
	}
	var mu sync.Mutex
	var later []powerFailure
	var restored bool
	disk.OnOp(func(op vfs.Op) {
		mu.Lock()
		defer mu.Unlock()
		restored = restored || op.Kind == vfs.OpWrite && strings.HasSuffix(op.Path, format.LogSuffix)
		if again && c.hookRng.IntN(24) == 0 {
			later = append(later, powerFailure{
				disk: disk.CrashClone(c.hookRng), before: op.String(), parts: f.parts, mayBeFaulty: f.mayBeFaulty,
			})
		}
	})
	boot := "second"
	if f.isKill {
		boot = "first"
	}
	dirs, err := c.openDirs(disk, boot)
	disk.OnOp(nil)
	defer func() {
		for _, d := range dirs {
			err = cmp.Or(err, d.Close(8))
		}
	}()
	if err != nil {
		return err
	}
	mu.Lock()
	defer mu.Unlock()
	if restored {
		c.stats.restored++
	}
	for _, d := range dirs {
		if whole, epoch := d.Complete(); (!whole || epoch != 7) && !f.mayBeFaulty {
			return fmt.Errorf("%s: complete = %t in epoch %d", d.path, whole, epoch)
		}
	}
	for i, p := range f.parts {
		if err := p.verify(dirs, i); err != nil {
			return fmt.Errorf("partition %d: %w", i, err)
		}
	}
	for _, f := range later {
		c.stats.inReplay++
		if err := c.verify(f, false); err != nil {
			return fmt.Errorf("second power failure before %s: %w", f.before, err)
		}
	}
	return nil
}

func (p journalPart) verify(dirs []*LogDir, i int) error {
	l, err := openAnywhere(dirs, i)
	if err != nil {
		return err
	}
	need := min(p.flushed, p.limit)
	if l.Loss() != nil && need == 0 && p.deleted != nil { // .ottla_durable may still list the deleted log
		return nil
	}
	if err := dropTorn(l, need); err != nil {
		return err
	}
	got, err := readGaps(l, l.StartOffset(), l.EndOffset())
	if err != nil {
		return err
	}
	in := func(list []batch.Batch, b batch.Batch) bool {
		return slices.ContainsFunc(list, func(x batch.Batch) bool { return bytes.Equal(x, b) })
	}
	for _, b := range got {
		if b.Count() > 0 && b.BaseOffset() >= p.start && !in(p.batches, b) && !in(p.deleted, b) {
			return fmt.Errorf("offset %d has a batch that was removed or never written", b.BaseOffset())
		}
	}
	for n, b := range p.batches {
		removable := b.BaseOffset() < p.start || b.Count() == 0 || p.sparse && n < len(p.batches)-1
		if b.BaseOffset() < need && !removable && !in(got, b) {
			return fmt.Errorf("offset %d is missing: flushed %d, log end offset %d",
				b.BaseOffset(), need, l.EndOffset())
		}
	}
	return nil
}
