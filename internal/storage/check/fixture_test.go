package check

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/vfs"
)

const testRoot = "/data"

var testPart = model.TopicPartition{Topic: "orders", Partition: 3}

// openLogDir opens the test's log directory.
func openLogDir(t testing.TB, fsys vfs.FS) *storage.LogDir {
	t.Helper()
	f, err := storage.OpenLogDir(storage.LogDirConfig{
		FS:        fsys,
		Path:      testRoot,
		ClusterID: "test",
		NodeID:    1,
		NewID:     func() model.UUID { return model.UUID{0: 1} },
	})
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// sampleLogDir creates a cleanly closed log directory with one log that has several segments,
// transactions, leader epochs and producers.
func sampleLogDir(t testing.TB) *vfs.Mem {
	t.Helper()
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l, err := f.Open(testPart, model.UUID{1: 7, 15: 9}, storage.LogOptions{
		Config: storage.LogConfig{SegmentBytes: 700, IndexInterval: 100, DeleteDelayMs: -1},
	})
	if err != nil {
		t.Fatal(err)
	}
	seq := int32(0)
	for epoch := range model.Epoch(3) {
		if err := l.SetLeaderEpoch(epoch); err != nil {
			t.Fatal(err)
		}
		for i := range int64(6) {
			for _, b := range []batch.Batch{
				produced(1, 0, seq, 1, 100*int64(epoch)+i), transacted(2, 0, seq, 1, 100*int64(epoch)+i),
				batch.EndTxnMarker(model.Producer{ID: 2}, i%2 == 0, 1, 100*int64(epoch)+i),
			} {
				if a := put(l, &storage.Append{Batch: b, Epoch: epoch}); a.Err != nil {
					t.Fatal(a.Err)
				}
			}
			seq++
		}
	}
	if err := f.CheckpointHighWatermarks(
		maps.All(map[model.TopicPartition]model.Offset{testPart: l.EndOffset()}),
	); err != nil {
		t.Fatal(err)
	}
	closeLogDir(t, f)
	return mem
}

// alter modifies a file to simulate disk corruption.
func alter(t *testing.T, mem *vfs.Mem, name string, change func([]byte) []byte) {
	t.Helper()
	writeFile(t, mem, name, change(slices.Clone(readFile(t, mem, name))))
}

// damageAt returns the path of the log file to corrupt.
func damageAt(t *testing.T, mem *vfs.Mem, file string) string {
	t.Helper()
	list, err := mem.ReadDir(partDir())
	if err != nil {
		t.Fatal(err)
	}
	var bases []string
	for _, e := range list {
		if base, ok := strings.CutSuffix(e.Name(), ".log"); ok {
			bases = append(bases, base)
		}
	}
	switch {
	case strings.HasPrefix(file, "../"):
		return filepath.Join(testRoot, file[3:])
	case strings.HasPrefix(file, "."):
		return filepath.Join(partDir(), bases[1]+file)
	case strings.HasPrefix(file, "last"):
		return filepath.Join(partDir(), bases[len(bases)-1]+strings.TrimPrefix(file, "last"))
	}
	return filepath.Join(partDir(), file)
}

// checked runs a Checker on a directory that is not in use.
func checked(fsys vfs.FS, path string, cfg storage.LogConfig) (*LogDir, error) {
	k, err := New(Options{FS: fsys, Path: path, Config: func(model.TopicPartition) storage.LogConfig { return cfg }})
	if err != nil {
		return nil, err
	}
	r, err := k.Run(context.Background())
	return r, errors.Join(err, k.Close())
}

// formatResult formats the result of a check as text, with one line per item.
func formatResult(r *LogDir) string {
	var b strings.Builder
	finding := func(f Finding) {
		fmt.Fprintf(&b, "%v %s: %s\n", f.Severity, strings.TrimPrefix(f.File, r.Path+"/"), f.CorruptionError.Error())
	}
	for _, f := range r.Findings {
		finding(f)
	}
	for _, c := range r.Logs {
		for _, f := range c.Findings {
			finding(f)
		}
		for _, x := range c.Changes {
			fmt.Fprintf(&b, "start %v %s: %s\n", x.Severity, strings.TrimPrefix(x.File, r.Path+"/"), x.What)
		}
		if c.Fails != nil {
			fmt.Fprintf(&b, "fails %v\n", c.Fails)
		}
	}
	return b.String()
}

// filesIn returns the contents of a directory's files by name.
func filesIn(fsys vfs.FS, dir string) (map[string]string, error) {
	list, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	all := make(map[string]string)
	for _, e := range list {
		if e.IsDir() {
			continue
		}
		text, rerr := vfs.ReadFile(fsys, filepath.Join(dir, e.Name()), 1<<30)
		if errors.Is(rerr, fs.ErrNotExist) { // a .deleted file was unlinked after the listing
			continue
		}
		err = errors.Join(err, rerr)
		all[e.Name()] = string(text)
	}
	return all, err
}

// writeFile writes data to a file.
func writeFile(t testing.TB, fsys vfs.FS, name string, data []byte) {
	t.Helper()
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt(data, 0); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}

// concatBatches concatenates batches and assigns them consecutive offsets from base.
func concatBatches(base model.Offset, epoch model.Epoch, bs ...batch.Batch) []byte {
	var out []byte
	for _, b := range bs {
		b = slices.Clone(b)
		b.SetBaseOffset(base)
		b.SetLeaderEpoch(epoch)
		base = b.NextOffset()
		out = append(out, b...)
	}
	return out
}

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

// put appends one batch and waits until it is written.
func put(l *storage.Log, a *storage.Append) *storage.Append {
	done := make(chan struct{})
	a.Done = func(*storage.Append) { close(done) }
	l.Append(a)
	<-done
	return a
}

func closeLogDir(t testing.TB, f *storage.LogDir) {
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
