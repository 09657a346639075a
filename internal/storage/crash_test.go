package storage

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/producer"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
)

// crashTest runs a log on an in-memory file system. Before disk operations chosen by the seed, it
// simulates a power failure and opens the resulting disk. One goroutine drives the test, and the
// hook runs on the goroutine that performs the operation.
//
// CHECK 1: every batch below the flushed offset survives, byte for byte.
// CHECK 2: the log is a prefix of what was appended, with nothing altered and no mix of batches
// from before and after a truncation.
// CHECK 3: epochs, producers, transactions and indexes match the batches.
// CHECK 4: the offline check predicts what recovery does.
type crashTest struct {
	t     *testing.T
	rng   *rand.Rand // used by the driving goroutine
	mem   *vfs.Mem
	cfg   LogConfig
	f     *LogDir
	l     *Log
	epoch model.Epoch
	next  map[int64]int32 // sequence by producer
	open  map[int64]bool  // producers in a transaction

	mu      sync.Mutex
	hookRng *rand.Rand
	log     *Log          // the log that the hook checks; may be nil
	want    []batch.Batch // the log's batches in order
	before  []batch.Batch // during a truncation, the batches before it
	floor   model.Offset  // upper bound of the acknowledged offset
	acked   model.Offset  // flushed offset at the last restart
	start   model.Offset  // upper bound of the log start offset
	low     model.Offset  // durable lower bound of the log start offset
	id      model.UUID    // topic ID
	oldID   model.UUID    // previous topic ID, while the topic is being recreated
	every   bool          // simulate a power failure before every operation
	clones  int
	problem error

	lossDropper
}

// A crashedDisk is what a power failure leaves.
type crashedDisk struct {
	mem      *vfs.Mem
	dropping *Loss // the loss whose truncation the power failure has interrupted, if any
}

func TestPowerFailureAtAnyMomentLosesNothingThatWasFlushed(t *testing.T) {
	suite.Bulk(t)
	for _, c := range []struct {
		name string
		cfg  LogConfig
	}{
		{"strict", LogConfig{SegmentBytes: 1500, IndexInterval: 200, DeleteDelayMs: -1}},
		{"page cache", LogConfig{SegmentBytes: 1500, IndexInterval: 200, FlushMessages: Never}},
		{"every 4 messages", LogConfig{SegmentBytes: 1500, IndexInterval: 200, FlushMessages: 4, DeleteDelayMs: -1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			clones := 0
			for seed := range seeds(12, 5002, 5066) {
				clones += runCrashes(t, c.cfg, seed)
			}
			t.Logf("%d power failures", clones)
		})
	}
}

// Regression test: a reset removed the last segment before creating the new one, so the log
// restarted at offset 0 after a power failure. The test crashes before every operation of many
// resets: forward, backward and into the middle of the log.
func TestPowerFailureDuringAResetLeavesTheOldLogOrTheNewOne(t *testing.T) {
	suite.Bulk(t)
	seedCount := uint64(3) // a seed takes about two seconds of CPU time
	if suite.Full() {
		seedCount = 6
	}
	for _, flush := range []int64{1, Never} {
		for seed := range seedCount {
			c := &crashTest{
				t: t, cfg: LogConfig{SegmentBytes: 700, IndexInterval: 200, DeleteDelayMs: -1, FlushMessages: flush},
				mem: vfs.NewMem(), floor: 1 << 62, id: testTopic, every: true,
				rng: rand.New(rand.NewPCG(seed, 1)), hookRng: rand.New(rand.NewPCG(seed, 2)),
				next: map[int64]int32{}, open: map[int64]bool{},
			}
			c.openAll()
			for range 4 {
				for range 12 {
					c.append(1 + c.rng.IntN(3))
					c.marker()
				}
				c.advance()
				if err := c.l.Sync(context.Background()); err != nil {
					t.Fatal(err)
				}
				if err := c.f.Checkpoint(); err != nil {
					t.Fatal(err)
				}
				c.mem.OnOp(c.hook)
				c.reset()
				c.append(1)
				if err := c.l.Sync(context.Background()); err != nil {
					t.Fatal(err)
				}
				c.mem.OnOp(nil)
				if c.problem != nil {
					t.Fatalf("flush.messages=%d, seed %d: %v", flush, seed, c.problem)
				}
			}
			c.closeAll()
		}
	}
}

// Regression test: truncating to the log start offset removed the last file that recorded the log's
// offsets, so the log restarted at 0 after a power failure. This seed reproduces it.
func TestTruncationToTheStartKeepsTheOffsets(t *testing.T) {
	suite.Bulk(t)
	for range 3 {
		runCrashes(t, LogConfig{SegmentBytes: 1500, IndexInterval: 200, DeleteDelayMs: -1}, 1613)
	}
}

func runCrashes(t *testing.T, cfg LogConfig, seed uint64) int {
	c := &crashTest{
		t: t, cfg: cfg, mem: vfs.NewMem(), floor: 1 << 62, id: testTopic,
		rng: rand.New(rand.NewPCG(seed, 1)), hookRng: rand.New(rand.NewPCG(seed, 2)),
		next: map[int64]int32{}, open: map[int64]bool{},
	}
	c.mem.OnOp(c.hook)
	c.openAll()
	for range 80 {
		c.step()
		c.mu.Lock()
		problem := c.problem
		c.mu.Unlock()
		if problem != nil {
			t.Fatalf("seed %d: %v", seed, problem)
		}
	}
	c.closeAll()
	c.mem.OnOp(nil)
	if c.problem != nil {
		t.Fatalf("seed %d: %v", seed, c.problem)
	}
	return c.clones
}

func (c *crashTest) openAll() {
	cfg := testLogDirConfig(c.mem)
	f, err := OpenLogDir(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	l, err := f.Open(testPart, c.id, LogOptions{Config: c.cfg})
	if err != nil {
		c.t.Fatal(err)
	}
	c.f = f
	c.l = l
	c.lead()
	c.mu.Lock()
	c.log = l
	c.mu.Unlock()
}

// lead starts a new leader epoch. The controller never reuses one.
func (c *crashTest) lead() {
	c.epoch++
	if err := c.l.SetLeaderEpoch(c.epoch); err != nil {
		c.t.Fatal(err)
	}
}

func (c *crashTest) closeAll() {
	if err := c.f.Close(1); err != nil {
		c.t.Fatal(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acked = c.l.EndOffset() // a clean shutdown makes the whole log durable
	c.log = nil
}

func (c *crashTest) step() {
	switch r := c.rng.IntN(100); {
	case r < 60:
		c.append(1 + c.rng.IntN(3))
	case r < 70:
		c.marker()
	case r < 78:
		c.truncate()
	case r < 84:
		if err := c.l.Sync(context.Background()); err != nil {
			c.t.Fatal(err)
		}
	case r < 88:
		if err := c.f.Checkpoint(); err != nil {
			c.t.Fatal(err)
		}
	case r < 91:
		c.lead()
	case r < 93:
		c.advance()
	case r < 94:
		c.reset()
	case r < 95:
		c.recreate()
	case r < 97:
		if err := c.l.releaseIdle(); err != nil {
			c.t.Fatal(err)
		}
	default:
		c.closeAll()
		c.openAll()
	}
}

// append puts n batches into the log with one call.
func (c *crashTest) append(n int) {
	var list []*Append
	end := c.l.EndOffset()
	for range n {
		id := int64(c.rng.IntN(4)) - 1
		var b batch.Batch
		records := 1 + c.rng.IntN(3)
		switch {
		case id < 0:
			b = plain(records, int64(c.rng.IntN(1000)), fmt.Sprint("plain ", end))
		case id == 2 || c.open[id]:
			b = transacted(id, 0, c.next[id], records, int64(c.rng.IntN(1000)))
			c.open[id] = true
		default:
			b = produced(id, 0, c.next[id], records, int64(c.rng.IntN(1000)))
		}
		if id >= 0 {
			c.next[id] += int32(records)
		}
		list = append(list, &Append{Batch: b})
		end += model.Offset(records)
	}
	c.put(list)
}

// put records the expected batches first, and then appends them.
func (c *crashTest) put(list []*Append) {
	epoch := c.l.leader
	end := c.l.EndOffset()
	c.mu.Lock()
	for _, a := range list {
		b := slices.Clone(a.Batch)
		b.SetBaseOffset(end)
		b.SetLeaderEpoch(epoch)
		end = b.NextOffset()
		c.want = append(c.want, b)
		a.Epoch = epoch
	}
	c.mu.Unlock()
	var done sync.WaitGroup
	done.Add(len(list))
	for _, a := range list {
		a.Done = func(*Append) { done.Done() }
	}
	c.l.AppendAll(list...)
	done.Wait()
	for _, a := range list {
		if a.Err != nil || a.Duplicate {
			c.t.Fatalf("append: %v, duplicate %v", a.Err, a.Duplicate)
		}
	}
}

func (c *crashTest) marker() {
	for id := range c.open {
		if c.open[id] {
			c.open[id] = false
			b := batch.EndTxnMarker(model.Producer{ID: id}, c.rng.IntN(2) == 0, 1, int64(c.rng.IntN(1000)))
			c.put([]*Append{{Batch: b}})
			return
		}
	}
}

func (c *crashTest) truncate() {
	start := c.l.StartOffset()
	end := c.l.EndOffset()
	if end == start {
		return
	}
	off := start + model.Offset(c.rng.Int64N(int64(end-start)))
	if c.rng.IntN(3) > 0 {
		off = max(start, end-model.Offset(c.rng.IntN(6)))
	}
	c.mu.Lock()
	kept := slices.Clone(c.want)
	for len(kept) > 0 && kept[len(kept)-1].LastOffset() >= off {
		kept = kept[:len(kept)-1]
	}
	c.before = c.want
	c.want = kept
	c.floor = 0
	c.low = 0
	if n := len(kept); n > 0 {
		c.floor = kept[n-1].NextOffset()
	}
	c.mu.Unlock()
	if err := c.l.TruncateTo(off); err != nil {
		c.t.Fatal(err)
	}
	c.mu.Lock()
	c.before = nil
	c.floor = 1 << 62
	c.start = min(c.start, c.l.EndOffset())
	c.low = 0
	c.mu.Unlock()
	c.lead()
	// Reset the test's producers to match the truncated log.
	c.next = map[int64]int32{}
	c.open = map[int64]bool{}
	for _, p := range naive(c.want).List() {
		c.next[p.Producer.ID] = p.LastSequence + 1
		c.open[p.Producer.ID] = p.TxnStart >= 0
	}
}

func (c *crashTest) advance() {
	start := c.l.StartOffset()
	end := c.l.EndOffset()
	if end == start {
		return
	}
	to := start + model.Offset(c.rng.Int64N(int64(end-start)/4+1))
	c.mu.Lock()
	c.start = max(c.start, to)
	c.mu.Unlock()
	if err := c.l.AdvanceStart(to); err != nil {
		c.t.Fatal(err)
	}
	c.l.mu.Lock()
	known := c.l.sync.synced > 0 // otherwise the partition directory itself may be lost
	c.l.mu.Unlock()
	if known {
		c.mu.Lock()
		c.low = to
		c.mu.Unlock()
	}
}

// reset discards the whole log and restarts it at another offset, like a follower that has fallen
// far behind its leader.
func (c *crashTest) reset() {
	start := max(0, c.l.EndOffset()-20+model.Offset(c.rng.IntN(60)))
	c.mu.Lock()
	c.before = c.want
	c.want = nil
	c.floor = 0
	c.start = max(c.start, start)
	c.low = min(c.low, start)
	c.mu.Unlock()
	if err := c.l.TruncateAll(start); err != nil {
		c.t.Fatal(err)
	}
	if c.l.StartOffset() != start || c.l.EndOffset() != start {
		c.t.Fatalf("reset to %d: the log has [%d, %d)", start, c.l.StartOffset(), c.l.EndOffset())
	}
	c.mu.Lock()
	c.before = nil
	c.floor = 1 << 62
	c.start = start
	c.low = start
	c.acked = start
	c.mu.Unlock()
	c.lead()
	c.next = map[int64]int32{}
	c.open = map[int64]bool{}
}

// recreate deletes the topic and recreates it under the same name.
func (c *crashTest) recreate() {
	c.mu.Lock()
	c.log = nil
	c.acked = 0
	c.low = 0
	c.before = c.want
	c.want = nil
	c.start = max(c.start, 0)
	c.oldID = c.id
	c.id = model.UUID{0: c.id[0] + 1, 1: 5}
	c.mu.Unlock()
	if err := c.f.Delete(c.l, testCause); err != nil {
		c.t.Fatal(err)
	}
	l, err := c.f.Open(testPart, c.id, LogOptions{Config: c.cfg})
	if err != nil {
		c.t.Fatal(err)
	}
	if l.EndOffset() != 0 || l.StartOffset() != 0 {
		c.t.Fatalf("a new log has [%d, %d)", l.StartOffset(), l.EndOffset())
	}
	c.l = l
	c.lead()
	c.next = map[int64]int32{}
	c.open = map[int64]bool{}
	c.append(1)
	if err := l.Sync(context.Background()); err != nil { // after this sync, the old log cannot reappear
		c.t.Fatal(err)
	}
	c.mu.Lock()
	c.log = l
	c.before = nil
	c.oldID = model.ZeroUUID
	c.start = 0
	c.mu.Unlock()
}

// naive computes the producer state by simply replaying all batches.
func naive(all []batch.Batch) *producer.State {
	ps := new(producer.State)
	for _, b := range all {
		ps.Begin()
		switch {
		case b.Producer().ID < 0:
		case b.Control():
			ps.ApplyMarker(b, 1)
		default:
			ps.Apply(b)
		}
	}
	return ps
}

// hook is called before each mutating operation.
func (c *crashTest) hook(op vfs.Op) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.problem != nil || !c.every && c.hookRng.IntN(3) > 0 {
		return
	}
	acked := c.acked
	if c.log != nil {
		acked = 0
		if c.cfg.FlushMessages == 0 {
			acked = c.log.FlushedOffset()
		} else if c.log.mu.TryLock() {
			acked = c.log.sync.synced
			c.log.mu.Unlock()
		}
	}
	acked = min(acked, c.floor)
	var r *rand.Rand
	if c.hookRng.IntN(4) > 0 {
		r = c.hookRng
	}
	c.clones++
	clone := c.mem.CrashClone(r)
	// Simulate a second power failure before the n-th operation of recovery.
	var second atomic.Pointer[crashedDisk]
	var n atomic.Int64
	again := rand.New(rand.NewPCG(c.hookRng.Uint64(), 3))
	n.Store(int64(again.IntN(60)))
	clone.OnOp(func(vfs.Op) {
		if n.Add(-1) == 0 {
			second.Store(&crashedDisk{mem: clone.CrashClone(again), dropping: c.dropping.Load()})
		}
	})
	err := c.verify(crashedDisk{mem: clone}, acked)
	clone.OnOp(nil)
	if disk := second.Load(); err == nil && disk != nil {
		c.clones++
		if err = c.verify(*disk, acked); err != nil {
			err = fmt.Errorf("and again while opening: %w", err)
		}
	}
	if err != nil {
		c.problem = fmt.Errorf("power failure %d, before %v %s (%d, %d), acked %d: %w",
			c.clones, op.Kind, op.Path, op.Off, op.Len, acked, err)
	}
}

// verify opens a crash clone of the disk and checks it.
func (c *crashTest) verify(disk crashedDisk, acked model.Offset) error {
	mem := disk.mem
	if c.clones%5 != 0 { // the offline check is slow
	} else if err := CheckPredictsRecovery(mem, testRoot, c.id, c.cfg); err != nil {
		return fmt.Errorf("CHECK 4: %w", err)
	}
	cfg := testLogDirConfig(mem)
	f, err := OpenLogDir(cfg)
	if err != nil {
		return err
	}
	defer f.Close(-1)
	if acked > 0 && !f.Has(testPart) {
		return fmt.Errorf("the partition is gone")
	}
	if acked > 0 && c.oldID == model.ZeroUUID && f.dirs[testPart].TopicID == model.ZeroUUID {
		return fmt.Errorf("the topic id is gone")
	}
	id := c.id
	if d := f.dirs[testPart]; d != nil && d.TopicID != model.ZeroUUID {
		id = d.TopicID
	}
	if id != c.id && (c.oldID == model.ZeroUUID || id != c.oldID) {
		return fmt.Errorf("topic id %v", id)
	}
	l, err := f.Open(testPart, id, LogOptions{Config: c.cfg})
	if err != nil {
		return err
	}
	if err := c.dropLoss(l, acked, disk.dropping); err != nil {
		return err
	}
	if err := c.checkLog(l, acked); err != nil {
		return err
	}
	// A clean restart must produce the same log.
	end := l.EndOffset()
	if err := f.Close(2); err != nil {
		return fmt.Errorf("closing: %w", err)
	}
	again, err := OpenLogDir(cfg)
	if err != nil {
		return err
	}
	defer again.Close(-1)
	if l, err = again.Open(testPart, id, LogOptions{Config: c.cfg}); err != nil {
		return fmt.Errorf("after a clean stop: %w", err)
	}
	if l.EndOffset() != end {
		return fmt.Errorf("end %d after a clean stop, was %d", l.EndOffset(), end)
	}
	if err := c.checkLog(l, acked); err != nil {
		return fmt.Errorf("after a clean stop: %w", err)
	}
	return nil
}

func (c *crashTest) checkLog(l *Log, acked model.Offset) error {
	if l.EndOffset() < acked {
		return fmt.Errorf("CHECK 1: the log ends at %d", l.EndOffset())
	}
	if l.StartOffset() > max(c.start, 0) {
		return fmt.Errorf("CHECK 1: the log starts at %d, at most %d was asked for", l.StartOffset(), c.start)
	}
	if l.StartOffset() < c.low {
		return fmt.Errorf("CHECK 1: the log starts at %d, %d was on disk", l.StartOffset(), c.low)
	}
	if l.FlushedOffset() != l.EndOffset() {
		return fmt.Errorf("flushed %d, end %d after opening", l.FlushedOffset(), l.EndOffset())
	}
	got, err := readAll(l, l.StartOffset(), l.EndOffset(), 700)
	if err != nil {
		return fmt.Errorf("CHECK 2: %w", err)
	}
	err = prefix(got, c.want, l)
	if err != nil && c.before != nil {
		err = prefix(got, c.before, l)
	}
	if err != nil {
		return fmt.Errorf("CHECK 2: %w", err)
	}
	return checkState(l, got)
}

// prefix checks that got equals the batches of want between the log's start and end offsets.
func prefix(got, want []batch.Batch, l *Log) error {
	var expect []batch.Batch
	for _, b := range want {
		if b.LastOffset() >= l.StartOffset() && b.LastOffset() < l.EndOffset() {
			expect = append(expect, b)
		}
	}
	if n := len(expect); n > 0 && expect[n-1].NextOffset() != l.EndOffset() {
		return fmt.Errorf("the log ends at %d, inside of a batch or in a gap", l.EndOffset())
	}
	return equalBatches(got, expect)
}

// checkState compares the log's derived state with its batches.
func checkState(l *Log, got []batch.Batch) error {
	for _, b := range got {
		if e, ok := l.EpochOf(max(b.BaseOffset(), l.StartOffset())); !ok || e != b.LeaderEpoch() {
			return fmt.Errorf("CHECK 3: epoch of %d is %d, the batch of %d has %d; all are %v, the log [%d, %d)",
				max(b.BaseOffset(), l.StartOffset()), e, b.BaseOffset(), b.LeaderEpoch(), l.epochs, l.StartOffset(),
				l.EndOffset())
		}
	}
	all, err := readAll(l, l.segments[0].base, l.EndOffset(), 1<<20)
	if l.StartOffset() > l.segments[0].base { // Read cannot return batches below the log start offset
		all = got
		err = nil
	}
	if err != nil {
		return err
	}
	want := make(map[int64]format.ProducerEntry)
	for _, e := range naive(all).Snapshot() {
		want[e.Producer.ID] = e
	}
	for _, p := range l.Producers() {
		q, ok := want[p.Producer.ID]
		if !ok {
			continue // this producer is known only from a snapshot; its batches are below the log start offset
		}
		if q.Producer.Epoch != p.Producer.Epoch || q.LastOffset >= 0 && q.LastSequence != p.LastSequence ||
			q.LastOffset >= 0 && p.TxnStart != q.TxnStart && l.StartOffset() == 0 {
			return fmt.Errorf("CHECK 3: producer %d: %+v, the batches say epoch %d, sequence %d, transaction %d",
				p.Producer.ID, p, q.Producer.Epoch, q.LastSequence, q.TxnStart)
		}
		delete(want, p.Producer.ID)
	}
	if len(want) > 0 {
		return fmt.Errorf("CHECK 3: %d producers are not known", len(want))
	}
	return checkTimes(l, got)
}

// checkTimes compares timestamp lookups through the index with a linear search.
func checkTimes(l *Log, got []batch.Batch) error {
	for _, ts := range []int64{0, 200, 500, 900, 1100} {
		want := model.NoOffset
		for _, b := range got {
			if want >= 0 || b.MaxTimestamp() < ts {
				continue
			}
			for r, err := range l.disk.codecs.Records(b, 0) {
				if err != nil {
					return err
				}
				if r.Timestamp >= ts && r.Offset >= l.StartOffset() && want < 0 {
					want = r.Offset
				}
			}
		}
		found, ok, err := l.OffsetForTime(ts, l.EndOffset())
		if err != nil {
			return err
		}
		if ok != (want >= 0) || ok && found.Offset != want {
			return fmt.Errorf("CHECK 3: time %d is at %d (%v), by hand at %d", ts, found.Offset, ok, want)
		}
	}
	return nil
}
