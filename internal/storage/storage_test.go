package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// This file has the helpers that the package's tests share.

const testRoot = "/data"

var (
	testTopic   = model.UUID{1: 7, 15: 9}
	testCluster = model.ClusterID("any words")
	testPart    = model.TopicPartition{Topic: "orders", Partition: 3}
)

// plain builds a batch of n records without a producer ID. The text argument supplies their
// content.
func plain(n int, ts int64, text string) batch.Batch {
	return build(batch.Plain(0, 0), n, ts, text)
}

// produced builds a batch of an idempotent producer.
func produced(id int64, epoch int16, seq int32, n int, ts int64) batch.Batch {
	o := batch.BuilderOptions{Producer: model.Producer{ID: id, Epoch: epoch}, Sequence: seq}
	return build(o, n, ts, fmt.Sprintf("p%d-%d", id, seq))
}

// transacted builds a transactional batch.
func transacted(id int64, epoch int16, seq int32, n int, ts int64) batch.Batch {
	o := batch.BuilderOptions{Producer: model.Producer{ID: id, Epoch: epoch}, Sequence: seq, Transactional: true}
	return build(o, n, ts, fmt.Sprintf("t%d-%d", id, seq))
}

func build(o batch.BuilderOptions, n int, ts int64, text string) batch.Batch {
	var b batch.Builder
	b.Reset(o)
	for i := range n {
		b.Add(ts+int64(i), fmt.Appendf(nil, "k%d", i), []byte(text))
	}
	out, err := b.Build()
	if err != nil {
		panic(err)
	}
	return slices.Clone(out)
}

// seeds returns the seeds for a randomized test (see seed.Each): n by default, or a third as many
// in a run that is not full.
func seeds(n int, regressions ...uint64) iter.Seq[uint64] {
	if suite.Race {
		n = 1 // one seed is enough for the race detector
	} else if !suite.Full() {
		n = (n + 2) / 3
	}
	return slices.Values(seed.Each(n, regressions...))
}

// put appends one batch and waits until it is written.
func put(l *Log, a *Append) *Append {
	done := make(chan struct{})
	a.Done = func(*Append) { close(done) }
	l.Append(a)
	<-done
	return a
}

// lead appends as the leader of epoch 0 and fails the test on an error.
func lead(t testing.TB, l *Log, b batch.Batch) *Append {
	t.Helper()
	a := put(l, &Append{Batch: b})
	if a.Err != nil {
		t.Fatalf("append: %v", a.Err)
	}
	return a
}

// contents reads all batches from an offset to the end of the log, in chunks of up to most bytes.
func contents(t testing.TB, l *Log, from model.Offset, most int64) []batch.Batch {
	t.Helper()
	all, err := readAll(l, from, l.EndOffset(), most)
	if err != nil {
		t.Fatalf("read: %v", err)
	}
	return all
}

func readAll(l *Log, from, limit model.Offset, most int64) ([]batch.Batch, error) {
	var all []batch.Batch
	for from < limit {
		c, err := l.Read(from, limit, most, true)
		if err != nil {
			return all, err
		}
		b := make([]byte, c.Len())
		n, err := c.ReadAt(b, 0)
		c.Close()
		if n != len(b) {
			return all, fmt.Errorf("chunk of %d bytes gave %d: %w", len(b), n, err)
		}
		if n == 0 {
			return all, fmt.Errorf("nothing at %d although the limit is %d", from, limit)
		}
		before := from
		for len(b) > 0 {
			size, err := batch.Peek(b)
			if err != nil || size > len(b) {
				break // partial batch
			}
			one := batch.Batch(b[:size])
			if err := one.Check(); err != nil {
				return all, fmt.Errorf("at %d: %w", from, err)
			}
			all = append(all, one)
			from = one.NextOffset()
			b = b[size:]
		}
		if from == before {
			return all, fmt.Errorf("no whole batch at %d", from)
		}
	}
	return all, nil
}

// recorder is a Notify that records its calls.
type recorder struct {
	mu       sync.Mutex
	appended []model.Offset
	flushed  []model.Offset
	failed   error
}

func (r *recorder) Appended(_ *Log, end model.Offset) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.appended = append(r.appended, end)
}

func (r *recorder) Flushed(_ *Log, flushed model.Offset) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.flushed = append(r.flushed, flushed)
}

func (r *recorder) Failed(_ *Log, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed = err
}

// failure waits for the Failed callback and returns its error. It must poll, because sync waiters
// are woken before the callback runs.
func (r *recorder) failure() (failed error) {
	_ = wait.Poll(context.Background(), wait.Limit, wait.True(func() bool { // the caller reports a nil result
		r.mu.Lock()
		defer r.mu.Unlock()
		failed = r.failed
		return failed != nil
	}))
	return failed
}

// codecs is shared because each instance has a megabyte of buffers, and the tests open thousands of
// log directories.
var codecs = batch.NewCodecs()

// configuredDirs counts the log directories that the tests have configured.
var configuredDirs atomic.Uint64

func testLogDirConfig(fsys vfs.FS) LogDirConfig {
	src := rand.New(rand.NewPCG(configuredDirs.Add(1), 2)) // a new seed each time keeps IDs unique within a log directory
	var mu sync.Mutex
	return LogDirConfig{
		FS: fsys, Path: testRoot, ClusterID: testCluster, NodeID: 1, Codecs: codecs,
		NewID: func() model.UUID {
			mu.Lock()
			defer mu.Unlock()
			return model.RandomUUID(src.Uint64)
		},
	}
}

// openLogDir opens the test's log directory and closes it during cleanup if it is still open.
func openLogDir(t testing.TB, fsys vfs.FS) *LogDir {
	t.Helper()
	f, err := OpenLogDir(testLogDirConfig(fsys))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close(-1) })
	return f
}

// openPart opens the test's partition as a leader in epoch 0.
func openPart(t testing.TB, f *LogDir, c LogConfig) *Log {
	t.Helper()
	l, err := f.Open(testPart, testTopic, LogOptions{Config: c})
	if err != nil {
		t.Fatal(err)
	}
	if err := l.SetLeaderEpoch(max(0, latest(l))); err != nil {
		t.Fatal(err)
	}
	return l
}

func latest(l *Log) model.Epoch {
	e, _ := l.LatestEpoch()
	return e
}

func closeLogDir(t testing.TB, f *LogDir) {
	t.Helper()
	if err := f.Close(14); err != nil {
		t.Fatal(err)
	}
}

func readFile(t testing.TB, fsys vfs.FS, elem ...string) []byte {
	t.Helper()
	b, err := vfs.ReadFile(fsys, filepath.Join(elem...), 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func partDir() string { return filepath.Join(testRoot, testPart.String()) }

// equalBatches compares batches byte by byte and returns an error for the first difference.
func equalBatches(got, want []batch.Batch) error {
	for i := range min(len(got), len(want)) {
		if !bytes.Equal(got[i], want[i]) {
			return fmt.Errorf("batch %d: offset %d, %d bytes instead of offset %d, %d bytes",
				i, got[i].BaseOffset(), len(got[i]), want[i].BaseOffset(), len(want[i]))
		}
	}
	if len(got) != len(want) {
		return fmt.Errorf("%d batches instead of %d", len(got), len(want))
	}
	return nil
}

func be32(b []byte) int32 { return int32(binary.BigEndian.Uint32(b)) }

// dropTorn truncates a log at its first lost offset, as a follower would. A power failure may tear
// an unsynced batch and keep a later one, which recovery cannot distinguish from corruption. Any
// other reported loss is a false positive.
func dropTorn(l *Log, acked model.Offset) error {
	x := l.Loss()
	if x == nil {
		return nil
	}
	if x.Refill > 0 || x.Holes[0].From < acked || x.Holes[len(x.Holes)-1].To >= l.EndOffset() {
		return fmt.Errorf("a power failure counts as the loss %+v; acknowledged %d, end %d", *x, acked, l.EndOffset())
	}
	return truncateAtLoss(l)
}

// lossDropper truncates logs at their loss, in a test that may simulate a power failure meanwhile.
type lossDropper struct {
	dropping atomic.Pointer[Loss] // set during the truncation
}

// dropLoss is dropTorn, but it also resumes an interrupted truncation. That removes the last segments
// first, so it may leave a log that ends with the loss. It may also zero some of the batches that it removes.
func (d *lossDropper) dropLoss(l *Log, acked model.Offset, interrupted *Loss) error {
	loss := l.Loss()
	d.dropping.Store(loss)
	defer d.dropping.Store(nil)
	if loss == nil || interrupted == nil {
		return dropTorn(l, acked)
	}
	forgotten := without(interrupted.Holes, l.EndOffset(), noLimit)
	for _, h := range loss.Holes {
		forgotten = without(forgotten, h.From, h.To)
	}
	firstLost := func(x *Loss) model.Offset { return max(x.Holes[0].From, l.StartOffset()) }
	if loss.Refill > 0 || len(forgotten) > 0 || firstLost(loss) != firstLost(interrupted) {
		return fmt.Errorf("an interrupted truncation turns the loss %+v into %+v", *interrupted, *loss)
	}
	return truncateAtLoss(l)
}

func truncateAtLoss(l *Log) error {
	first := l.Loss().Holes[0].From
	if start := l.StartOffset(); first <= start {
		return l.TruncateAll(start)
	}
	return l.TruncateTo(first)
}
