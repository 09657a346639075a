package storage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
)

// moveCrash moves a log back and forth between two log directories, with appends, truncations and
// deletions between the steps. Before disk operations chosen by the seed, it simulates a power
// failure and opens the resulting disk.
//
// CHECK 1: every batch below the flushed offset survives, byte for byte.
// CHECK 2: the log is a prefix of what was appended, and no truncated batch reappears.
// CHECK 3: afterwards one log directory has the partition, and the other has at most a future
// replica or directories awaiting deletion.
type moveCrash struct {
	t    *testing.T
	rng  *rand.Rand
	mem  *vfs.Mem
	cfg  LogConfig
	f    [2]*LogDir
	at   int // index of the log directory that has the log
	l    *Log
	c    *Future
	last int // identifies the last append
	term model.Epoch

	mu      sync.Mutex
	hookRng *rand.Rand
	watch   *Log          // the log whose flushed offset is checked; nil while it is undefined
	want    []batch.Batch // the log's batches
	before  []batch.Batch // during a truncation, the batches before it
	floor   model.Offset  // upper bound of the acknowledged offset during a truncation
	acked   model.Offset  // flushed offset at the last restart
	start   model.Offset  // upper bound of the log start offset
	busy    bool
	clones  int
	twins   int // clones in which both log directories had the partition
	problem error
}

func TestPowerFailureAtAnyMomentOfAMoveLosesNothing(t *testing.T) {
	suite.Bulk(t)
	clones := 0
	twins := 0
	for seed := range seeds(30, 5000043) {
		m := &moveCrash{
			t: t, rng: rand.New(rand.NewPCG(seed, 1)), hookRng: rand.New(rand.NewPCG(seed, 2)),
			mem: vfs.NewMem(), cfg: LogConfig{SegmentBytes: 700, IndexInterval: 150, DeleteDelayMs: -1}, floor: 1 << 62,
		}
		m.run(seed)
		clones = clones + m.clones
		twins = twins + m.twins
	}
	t.Logf("%d power failures, %d of them between the two renames of a swap", clones, twins)
	if twins == 0 && clones > 200 {
		t.Error("no crash came between the two renames")
	}
}

func (m *moveCrash) run(seed uint64) {
	m.mem.OnOp(m.hook)
	m.open()
	for range 60 {
		m.step()
		m.mu.Lock()
		problem := m.problem
		m.mu.Unlock()
		if problem != nil {
			m.t.Fatalf("seed %d: %v", seed, problem)
		}
	}
	m.close()
	if m.problem != nil {
		m.t.Fatalf("seed %d: %v", seed, m.problem)
	}
}

func (m *moveCrash) open() {
	m.f[0], m.f[1] = openTwo(m.t, m.mem)
	l, err := m.f[m.at].Open(testPart, testTopic, LogOptions{Config: m.cfg})
	if err != nil {
		m.t.Fatal(err)
	}
	m.l = l
	m.lead()
	m.mu.Lock()
	m.watch = l
	m.mu.Unlock()
	if m.f[1-m.at].HasFuture(testPart, testTopic) {
		m.begin()
	}
}

func (m *moveCrash) close() {
	for _, f := range m.f {
		if err := f.Close(1); err != nil {
			m.t.Fatal(err)
		}
	}
	m.mu.Lock()
	m.acked = m.l.EndOffset()
	m.watch = nil
	m.c = nil
	m.mu.Unlock()
}

func (m *moveCrash) lead() {
	m.term++
	if err := m.l.SetLeaderEpoch(m.term); err != nil {
		m.t.Fatal(err)
	}
}

func (m *moveCrash) begin() {
	c, err := m.f[1-m.at].NewFuture(m.l, LogOptions{Config: m.cfg})
	if err != nil {
		m.t.Fatal(err)
	}
	m.c = c
}

func (m *moveCrash) step() {
	switch r := m.rng.IntN(100); {
	case r < 45:
		m.append()
	case r < 52:
		m.truncate()
	case r < 56:
		m.advance()
	case r < 60:
		if err := m.l.Sync(m.t.Context()); err != nil {
			m.t.Fatal(err)
		}
	case r < 64:
		if err := errors.Join(m.f[0].Checkpoint(), m.f[1].Checkpoint()); err != nil {
			m.t.Fatal(err)
		}
	case r < 68:
		m.close()
		m.open()
	case m.c == nil:
		m.begin()
	case r < 84:
		if _, err := m.c.Copy(m.t.Context(), int64(m.rng.IntN(2000)), nil); err != nil {
			m.t.Fatal(err)
		}
	case r < 87:
		if err := m.c.Discard(); err != nil {
			m.t.Fatal(err)
		}
		m.c = nil
	default:
		m.swap()
	}
}

func (m *moveCrash) swap() {
	err := m.c.Swap(LogOptions{Config: m.cfg}, 1<<20, func(l *Log) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.l = l
		m.watch = l
	})
	if err != nil {
		m.t.Fatal(err)
	}
	m.at = 1 - m.at
	m.c = nil
}

func (m *moveCrash) append() {
	m.last++
	b := plain(1+m.rng.IntN(3), int64(m.last), fmt.Sprint("batch ", m.last, strings.Repeat(" ", m.rng.IntN(150))))
	a := &Append{Batch: b, Epoch: m.term}
	m.mu.Lock()
	b.SetBaseOffset(m.l.EndOffset()) // the values that the append will assign
	b.SetLeaderEpoch(m.term)
	m.want = append(m.want, slices.Clone(b))
	m.mu.Unlock()
	put(m.l, a)
	if a.Err != nil {
		m.t.Fatal(a.Err)
	}
}

func (m *moveCrash) truncate() {
	start := m.l.StartOffset()
	end := m.l.EndOffset()
	if end == start {
		return
	}
	off := max(start, end-model.Offset(m.rng.IntN(8)))
	m.mu.Lock()
	m.floor = off
	m.before = m.want
	m.want = slices.Clone(m.want)
	for len(m.want) > 0 && m.want[len(m.want)-1].LastOffset() >= off {
		m.floor = min(off, m.want[len(m.want)-1].BaseOffset())
		m.want = m.want[:len(m.want)-1]
	}
	m.acked = min(m.acked, m.floor)
	m.mu.Unlock()
	if err := m.l.TruncateTo(off); err != nil {
		m.t.Fatal(err)
	}
	m.mu.Lock()
	m.before = nil
	m.floor = 1 << 62
	m.mu.Unlock()
	m.lead() // as a newly elected leader would
}

func (m *moveCrash) advance() {
	start := m.l.StartOffset()
	end := m.l.FlushedOffset()
	if end <= start {
		return
	}
	to := start + 1 + model.Offset(m.rng.Int64N(int64(end-start)))
	m.mu.Lock()
	m.start = to
	m.mu.Unlock()
	if err := m.l.AdvanceStart(to); err != nil {
		m.t.Fatal(err)
	}
}

// hook simulates a crash and checks the result. It does so before every disk operation of a swap,
// and occasionally at other times.
func (m *moveCrash) hook(op vfs.Op) {
	m.mu.Lock()
	rename := op.Kind == vfs.OpRename || op.Kind == vfs.OpSyncDir
	if m.busy || m.watch == nil || m.problem != nil || m.hookRng.IntN(12) > 0 && !(rename && m.hookRng.IntN(2) == 0) {
		m.mu.Unlock()
		return
	}
	m.busy = true
	m.clones++
	acked := max(m.acked, min(m.watch.FlushedOffset(), m.floor))
	want := m.want
	before := m.before
	start := m.start
	clone := m.mem.CrashClone(rand.New(rand.NewPCG(m.hookRng.Uint64(), 3)))
	m.mu.Unlock()
	twins, err := m.verify(clone, acked, want, before, start)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.busy = false
	if twins {
		m.twins++
	}
	if err != nil {
		m.problem = fmt.Errorf("crash before %v: %w", op, err)
	}
}

func (m *moveCrash) verify(
	disk *vfs.Mem, acked model.Offset, want, before []batch.Batch, start model.Offset,
) (twins bool, err error) {
	var f [2]*LogDir
	f[0], f[1] = openTwo(m.t, disk)
	var have []*LogDir
	for _, x := range f {
		if x.Has(testPart) {
			have = append(have, x)
		}
	}
	if len(have) == 0 {
		if acked > 0 {
			return false, fmt.Errorf("no folder has the partition; %d records were acknowledged", acked)
		}
		_ = f[0].Close(1)
		_ = f[1].Close(1)
		return false, nil
	}
	l, err := OpenOne(have, nil, testPart, testTopic, LogOptions{Config: m.cfg})
	if err != nil {
		return false, err
	}
	if err := dropTorn(l, acked); err != nil {
		return false, err
	}
	if err := agrees(l, acked, want, before, start); err != nil {
		return false, fmt.Errorf("%d folders have the partition: %w", len(have), err)
	}
	// An interrupted move can be completed.
	to := f[0]
	if l.logDir == to {
		to = f[1]
	}
	end := l.EndOffset()
	c, err := to.NewFuture(l, LogOptions{Config: m.cfg})
	if err != nil {
		return false, err
	}
	if _, err := c.Copy(m.t.Context(), 1<<30, nil); err != nil {
		return false, err
	}
	var n *Log
	if err := c.Swap(LogOptions{Config: m.cfg}, 1<<20, func(l *Log) { n = l }); err != nil {
		return false, err
	}
	if n.EndOffset() != end {
		return false, fmt.Errorf("moved after the crash, the end is %d, not %d", n.EndOffset(), end)
	}
	if err := agrees(n, acked, want, before, start); err != nil {
		return false, fmt.Errorf("moved after the crash: %w", err)
	}
	if err := errors.Join(f[0].Close(1), f[1].Close(1)); err != nil {
		return false, err
	}
	for _, name := range dirs(m.t, disk) {
		if strings.HasSuffix(name, format.FutureSuffix) || strings.HasSuffix(name, format.StraySuffix) {
			return false, fmt.Errorf("%s is left", name)
		}
	}
	return len(have) > 1, nil
}

// agrees compares a log with the batches that were appended.
func agrees(l *Log, acked model.Offset, want, before []batch.Batch, start model.Offset) error {
	if l.EndOffset() < acked {
		return fmt.Errorf("the log ends at %d, acknowledged was %d", l.EndOffset(), acked)
	}
	if l.StartOffset() > start {
		return fmt.Errorf("the log starts at %d, not at %d", l.StartOffset(), start)
	}
	got, err := readAll(l, l.StartOffset(), l.EndOffset(), 1<<20)
	if err != nil {
		return err
	}
	fits := func(want []batch.Batch) bool {
		i := slices.IndexFunc(want, func(b batch.Batch) bool { return b.LastOffset() >= l.StartOffset() })
		if i < 0 {
			return len(got) == 0
		}
		want = want[i:]
		return len(got) <= len(want) &&
			slices.EqualFunc(got, want[:len(got)], func(a, b batch.Batch) bool { return string(a) == string(b) })
	}
	if !fits(want) && (before == nil || !fits(before)) {
		return fmt.Errorf("[%d, %d) in %d batches is not what was appended", l.StartOffset(), l.EndOffset(), len(got))
	}
	return nil
}
