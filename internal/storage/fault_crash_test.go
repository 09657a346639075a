package storage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// faultRun builds a log with transactions, compactions and deletions, and then injects a disk fault
// into one operation: its n-th file system call fails with EIO or ENOSPC, once or permanently. A
// power failure may be simulated before each call. The run ends with a power failure, or with a
// process kill, which preserves the page cache.
//
// The recovered log is compared with every history that it may legally have:
//
// CHECK 1: the log ends at or after the last synced offset, and its start offset is within bounds.
// CHECK 2: every record is the one written at its offset, none is missing above the compacted
// range, and the last value of each key is the same as in the uncompacted records from the start
// offset on.
// CHECK 3: the offline check of each log directory predicts what recovery does, and an offline
// repair produces the same log as recovery.
// CHECK 4: the log then accepts appends, and they survive a clean restart.
type faultRun struct {
	t   *testing.T
	rng *rand.Rand
	in  *vfs.Injected // injects faults into mem
	cfg LogConfig
	f   [2]*LogDir
	l   *Log

	lossDropper
	interrupted *Loss // the loss whose truncation a power failure has interrupted, until the log is opened

	// mu guards the fields that the hook reads, because a log directory's background work also
	// calls the hook. Only the test goroutine writes these fields, so it may read them without mu,
	// except for those that the hook writes.
	mu      sync.Mutex
	mem     *vfs.Mem
	at      int // index of the log directory that has the log
	now     int64
	hookRng *rand.Rand
	may     []history // possible histories of the log; the last is the intended one
	clones  int
	problem error
	term    model.Epoch // the highest epoch used so far

	seq    int32 // sequence number of producer 7
	rule   vfs.Rule
	handle *vfs.Handle // handle of rule; nil until the rule is active
	hits   int
}

// faultOps are the operations into which faults are injected.
var faultOps = []struct {
	name string
	do   func(*faultRun) error
}{
	{"append", (*faultRun).append},
	{"roll", (*faultRun).roll},
	{"retention", (*faultRun).retain},
	{"delete records", (*faultRun).deleteRecords},
	{"compaction", (*faultRun).compact},
	{"truncation", (*faultRun).truncate},
	{"reset", (*faultRun).reset},
	{"deletion", (*faultRun).deleteTopic},
	{"move", (*faultRun).move},
	{"checkpoint", func(r *faultRun) error { return errors.Join(r.f[0].Checkpoint(), r.f[1].Checkpoint()) }},
	{"rest", func(r *faultRun) error { return r.l.releaseIdle() }},
	{"stop and start", (*faultRun).restart},
	{"recovery", (*faultRun).recover},
}

func TestEveryOperationMayFailAndThePowerToo(t *testing.T) {
	suite.Bulk(t)
	met := map[string]int{}
	clones := 0
	for seed := range seeds(39, 6000249, 21741, 21905) {
		r := &faultRun{
			t: t, mem: vfs.NewMem(), now: 10_000, seq: 1,
			rng: rand.New(rand.NewPCG(seed, 11)), hookRng: rand.New(rand.NewPCG(seed, 12)),
			cfg: LogConfig{SegmentBytes: 900, IndexInterval: 150, DeleteDelayMs: -1, FlushMessages: 1},
			may: []history{{id: testTopic}},
		}
		if r.rng.IntN(3) == 0 {
			r.cfg.FlushMessages = Never
		}
		op := faultOps[seed%uint64(len(faultOps))]
		if err := r.run(op.do); err != nil {
			t.Fatalf("seed %d, %s with %v: %v", seed, op.name, r.rule, err)
		}
		clones += r.clones
		if r.hits > 0 {
			met[fmt.Sprint(op.name, ": ", r.rule.Kind)] += r.hits
		}
	}
	t.Logf("%d power failures; the calls that failed:", clones)
	for _, what := range slices.Sorted(maps.Keys(met)) {
		t.Logf("%5d %s", met[what], what)
	}
}

// faultKinds are the file system calls that can be made to fail.
var faultKinds = []vfs.OpKind{
	vfs.OpCreate, vfs.OpWrite, vfs.OpWrite, vfs.OpTruncate, vfs.OpAllocate, vfs.OpSync, vfs.OpSync, vfs.OpRename,
	vfs.OpRemove,
	vfs.OpSyncDir, vfs.OpChtimes, vfs.OpMkdir, vfs.OpOpen, vfs.OpRead, vfs.OpReadDir, vfs.OpStat, vfs.OpAny, vfs.OpAny,
}

// run builds some history, injects a fault into op, and then continues to use the log.
func (r *faultRun) run(op func(*faultRun) error) error {
	r.in = vfs.Inject(r.mem)
	if err := r.open(); err != nil {
		return err
	}
	for range 8 + r.rng.IntN(16) {
		next := faultOps[0]
		if r.rng.IntN(3) == 0 {
			next = faultOps[r.rng.IntN(len(faultOps))]
		}
		if err := next.do(r); err != nil {
			return fmt.Errorf("before the fault: %w", err)
		}
	}
	r.rule = vfs.Rule{
		Kind:  faultKinds[r.rng.IntN(len(faultKinds))],
		Times: r.rng.IntN(2),
		Err:   syscall.EIO,
		Short: r.rng.IntN(3) == 0,
	}
	if r.rng.IntN(2) == 0 {
		r.rule.Err = syscall.ENOSPC
	}
	switch {
	case r.rule.Kind == vfs.OpAny:
		r.rule.After = r.rng.IntN(50)
	case r.rng.IntN(3) > 0:
		r.rule.After = r.rng.IntN(6)
	}
	r.arm()
	r.mem.OnOp(r.hook)
	err := op(r)
	r.disarm()
	if err != nil && r.hits == 0 {
		return err
	}
	if err := r.verify("afterwards", rand.New(rand.NewPCG(r.rng.Uint64(), 13))); err != nil {
		return err
	}
	if err := r.verify("with what was synced", nil); err != nil {
		return err
	}
	// Continue if the log is still usable. Otherwise restart the process.
	if r.l == nil || r.f[0].Failed() != nil || r.f[1].Failed() != nil || r.l.usable() != nil {
		if err := r.reopen(); err != nil {
			return fmt.Errorf("start after %w", err)
		}
	}
	// Let the automatic retry run. If it does not, the next operation reports the full disk.
	_ = wait.Poll(context.Background(), time.Minute, wait.True(func() bool { return !errors.Is(r.sync(), ErrFull) }))
	for _, next := range []func(*faultRun) error{
		(*faultRun).append, (*faultRun).move, (*faultRun).append, (*faultRun).restart, (*faultRun).append,
	} {
		if err := next(r); err != nil {
			return fmt.Errorf("after the fault: %w", err)
		}
	}
	if err := r.verify("in the end", nil); err != nil {
		return err
	}
	r.mem.OnOp(nil)
	err = errors.Join(r.f[0].Close(1), r.f[1].Close(1))
	r.mu.Lock()
	defer r.mu.Unlock()
	return errors.Join(r.problem, err)
}

func (r *faultRun) arm() { r.handle = r.in.Add(r.rule) }

func (r *faultRun) disarm() {
	r.hits += r.handle.Hits()
	r.handle.Remove()
}

// open opens both log directories, and the log in whichever one has it.
func (r *faultRun) open() error {
	var have []*LogDir
	r.l = nil
	for i, path := range []string{testRoot, otherRoot} {
		cfg := testLogDirConfig(r.in)
		cfg.Path = path
		f, err := OpenLogDir(cfg)
		if err != nil {
			return err
		}
		r.f[i] = f
		if f.Has(testPart) {
			have = append(have, f)
		}
	}
	if len(have) == 0 && r.meant().deleted { // the log was deleted and its directory no longer exists
		id := r.meant().id
		id[0]++
		r.change(func(h *history) { *h = history{id: id} })
	}
	id := r.meant().id
	if len(have) == 0 {
		have = append(have, r.f[r.at])
	} else if d := have[0].dirs[testPart]; d.TopicID != model.ZeroUUID {
		id = d.TopicID
	}
	l, err := OpenOne(have, nil, testPart, id, LogOptions{Config: r.cfg})
	if err != nil {
		return err
	}
	// adopt compares the remaining records with the acknowledged ones.
	if err := r.dropLoss(l, 0, r.interrupted); err != nil {
		return err
	}
	r.interrupted = nil
	r.live(l)
	for _, f := range r.f {
		if err := f.DropFuture(testPart); err != nil {
			return err
		}
	}
	return r.adopt()
}

// live makes l the current log, in whichever log directory it is.
func (r *faultRun) live(l *Log) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.l = l
	r.at = slices.Index(r.f[:], l.logDir)
}

// meant returns the contents that the log should have if every operation took effect.
func (r *faultRun) meant() *history { return &r.may[len(r.may)-1] }

// adopt continues the run with the recovered log.
func (r *faultRun) adopt() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	h, err := pick(r.may, r.l)
	if err != nil {
		return err
	}
	end := r.l.EndOffset()
	h.partial = h.partial || end < h.cleaned && end < model.Offset(len(h.records))
	h.records = slices.Clone(h.records[:end])
	h.acked = end
	h.low = r.l.StartOffset()
	h.top = r.l.StartOffset()
	h.deleted = false
	r.may = append(r.may, h)
	if r.l.Size() > 0 { // an empty log need not be on disk
		r.may = []history{h}
	}
	r.seq = 0
	for _, p := range r.l.Producers() {
		r.seq = p.LastSequence + 1
	}
	r.term++
	return r.l.SetLeaderEpoch(r.term)
}

// lead starts a new leader epoch. The controller never reuses one.
func (r *faultRun) lead() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.term++
	return r.l.SetLeaderEpoch(r.term)
}

// change adds the expected log state that f produces to the set of valid outcomes. The previous
// state remains valid too.
func (r *faultRun) change(f func(*history)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	h := *r.meant()
	h.records = slices.Clone(h.records)
	f(&h)
	r.may = append(r.may, h)
}

// settle resolves a pending change as applied or not applied. If err failed the log directory, both
// outcomes stay possible.
func (r *faultRun) settle(err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil: // a crash may restore a deleted log until its replacement is synced
		meant := *r.meant()
		r.may = append(slices.DeleteFunc(r.may, func(h history) bool { return !h.deleted || h.id == meant.id }), meant)
	case errors.Is(err, ErrFull):
		r.may = r.may[:len(r.may)-1]
	}
	return err
}

// plug switches the run to another disk.
func (r *faultRun) plug(mem *vfs.Mem) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mem = mem
	r.in = vfs.Inject(mem)
}

// hook is called before each mutating file system call.
func (r *faultRun) hook(op vfs.Op) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.problem != nil || r.hookRng.IntN(4) > 0 {
		return
	}
	if err := r.examine(r.mem.CrashClone(r.hookRng), r.hookRng.IntN(4) == 0); err != nil {
		r.problem = fmt.Errorf("power failure before %v: %w", op, err)
	}
}

func (r *faultRun) verify(when string, rng *rand.Rand) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.problem != nil {
		return r.problem
	}
	if err := r.examine(r.mem.CrashClone(rng), true); err != nil {
		return fmt.Errorf("power failure %s: %w", when, err)
	}
	return nil
}

// examine opens the log directories on a disk and verifies their contents.
func (r *faultRun) examine(mem *vfs.Mem, check bool) error {
	r.clones++
	if check {
		for _, root := range []string{testRoot, otherRoot} {
			if err := CheckPredictsRecovery(mem, root, r.may[len(r.may)-1].id, r.cfg); err != nil {
				return fmt.Errorf("CHECK 3: %w", err)
			}
		}
	}
	x := &faultRun{
		t:    r.t,
		rng:  r.hookRng,
		mem:  mem,
		in:   vfs.Inject(mem),
		cfg:  r.cfg,
		at:   r.at,
		now:  r.now,
		term: r.term,
		may:  slices.Clone(r.may),

		interrupted: r.dropping.Load(),
	}
	if err := x.open(); err != nil {
		return fmt.Errorf("CHECK 1, 2: %w", err)
	}
	end := x.l.EndOffset()
	for _, next := range []func(*faultRun) error{(*faultRun).append, (*faultRun).restart} {
		if err := next(x); err != nil {
			return fmt.Errorf("CHECK 4, after a start at %d: %w", end, err)
		}
	}
	_ = x.f[0].Close(-1)
	_ = x.f[1].Close(-1)
	return nil
}
