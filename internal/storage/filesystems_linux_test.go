package storage

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// The other tests of power failures use a model of a file system (vfs.Mem). These tests check that the real ext4 and
// XFS keep what the model promises.

// volume is a file system in an image file.
type volume struct {
	t          *testing.T
	image, dir string
}

func eachFileSystem(t *testing.T, test func(*testing.T, volume)) {
	suite.Slow(t)
	for kind, debian := range map[string]string{"ext4": "e2fsprogs", "xfs": "xfsprogs"} {
		t.Run(kind, func(t *testing.T) {
			if _, err := exec.LookPath("mkfs." + kind); err != nil {
				suite.Missing(t, "mkfs."+kind, "sudo apt-get install "+debian)
			}
			v := volume{t: t, image: filepath.Join(t.TempDir(), "image"), dir: t.TempDir()}
			v.run("truncate", "--size", "4G", v.image)
			v.run("mkfs."+kind, "-q", v.image)
			if exec.Command("mount", "-o", "loop", v.image, v.dir).Run() != nil {
				suite.Missing(t, "the right to mount "+kind, suite.AsRoot)
			}
			t.Cleanup(func() { v.run("umount", "--lazy", v.dir) })
			test(t, v)
		})
	}
}

func (v volume) run(program string, args ...string) {
	v.t.Helper()
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		v.t.Fatalf("%s: %v\n%s", program, err, out)
	}
}

// remount also empties the file system's page cache.
func (v volume) remount() {
	v.run("umount", v.dir)
	v.run("mount", "-o", "loop", v.image, v.dir)
}

// cutPower stops all I/O of the file system at once. Neither its dirty pages nor its own journal are written.
func (v volume) cutPower() {
	const (
		shutdown   = 0x8004587d // EXT4_IOC_SHUTDOWN and XFS_IOC_GOINGDOWN
		noLogFlush = 2
	)
	dir, err := os.Open(v.dir)
	if err == nil {
		err = errors.Join(unix.IoctlSetPointerInt(int(dir.Fd()), shutdown, noLogFlush), dir.Close())
	}
	if err != nil {
		v.t.Fatal(err)
	}
}

// boot opens the volume's log directory and its logs, as after a new start of the machine.
func (v volume) boot(partitions int, flushMessages int64) (*LogDir, []*Log) {
	c := testLogDirConfig(vfs.OS())
	c.Path = filepath.Join(v.dir, "data")
	c.Journal = JournalConfig{Bytes: 8 << 20, MinPartitions: 4}
	f, err := OpenLogDir(c)
	if err == nil {
		err = f.Start(7)
	}
	logs := make([]*Log, partitions)
	for i := 0; err == nil && i < partitions; i++ {
		config := LogConfig{SegmentBytes: 300 << 10, FlushMessages: flushMessages}
		logs[i], err = f.Open(journalPartition(i), testTopic, LogOptions{Config: config})
	}
	if err != nil {
		v.t.Fatal(err)
	}
	return f, logs
}

// writeUntilPowerFails appends small and large batches from four goroutines. When the first log has flushed more than
// after new records, it cuts the power and remounts the volume. It returns each log's flushed batches.
func (v volume) writeUntilPowerFails(f *LogDir, logs []*Log, epoch model.Epoch, after model.Offset) [][]batch.Batch {
	const writers = 4
	flushed := make([][]batch.Batch, len(logs))
	for i, l := range logs {
		flushed[i] = contents(v.t, l, 0, 1<<20)
		if err := l.SetLeaderEpoch(epoch); err != nil {
			v.t.Fatal(err)
		}
	}
	start := logs[0].EndOffset()
	var running sync.WaitGroup
	for w := range writers {
		running.Go(func() {
			for i := w; ; i = (i + writers) % len(logs) {
				size := 1 + rand.IntN(2000)
				if rand.IntN(20) == 0 {
					size += usualLimit
				}
				b := plain(1, 1000, strings.Repeat("x", size))
				if put(logs[i], &Append{Batch: b, Epoch: epoch}).Err != nil {
					return
				}
				flushed[i] = append(flushed[i], b)
				time.Sleep(100 * time.Microsecond)
			}
		})
	}
	wait.Until(v.t, "new records are flushed", func() bool { return logs[0].FlushedOffset() > start+after })
	v.cutPower()
	running.Wait()
	for i, l := range logs {
		flushed[i] = flushed[i][:l.FlushedOffset()] // each batch has one record
	}
	_ = f.Close(7) // reports the failed disk
	v.remount()
	return flushed
}

// lost returns the number of logs that lack a flushed batch, or that report a loss.
func (v volume) lost(logs []*Log, flushed [][]batch.Batch) (n int) {
	for i, l := range logs {
		got := contents(v.t, l, 0, 1<<20)
		if err := equalBatches(got[:min(len(got), len(flushed[i]))], flushed[i]); err != nil || l.Loss() != nil {
			n++
		}
	}
	return n
}

func TestPowerFailuresOfRealFileSystems(t *testing.T) {
	eachFileSystem(t, func(t *testing.T, v volume) {
		// Each round adds enough partitions that they are presynced while their first records arrive.
		const rounds = 8
		var flushed [][]batch.Batch
		for round := range rounds + 1 {
			f, logs := v.boot(presyncFrom*min(round+1, 3), 1)
			if n := v.lost(logs[:len(flushed)], flushed); n > 0 {
				t.Errorf("after power failure %d, %d logs have lost flushed records", round, n)
			}
			if round == rounds || t.Failed() {
				if err := f.Close(7); err != nil {
					t.Error(err)
				}
				return
			}
			flushed = v.writeUntilPowerFails(f, logs, model.Epoch(round/3), rand.N[model.Offset](30))
		}
	})
}

// Without this control, the test above would also pass if cutPower kept the unsynced data.
func TestAPowerFailureOfARealFileSystemLosesUnsyncedRecords(t *testing.T) {
	eachFileSystem(t, func(t *testing.T, v volume) {
		f, logs := v.boot(4, Never)
		flushed := v.writeUntilPowerFails(f, logs, 0, 0)
		f, logs = v.boot(4, Never)
		defer f.Close(7)
		if v.lost(logs, flushed) == 0 {
			t.Error("no log has lost a record")
		}
	})
}

func TestReadsOfUncachedBytes(t *testing.T) {
	eachFileSystem(t, func(t *testing.T, v volume) {
		want := make([]byte, 3<<20+123)
		_, _ = rand.NewChaCha8([32]byte{}).Read(want)
		name := filepath.Join(v.dir, "file")
		if err := vfs.WriteFileSync(vfs.OS(), name, want, 0o644); err != nil {
			t.Fatal(err)
		}
		v.remount()
		f, err := vfs.OS().Open(name)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		// The reads are uncached, partly cached, across the end of the file, and beyond it.
		for _, read := range []struct{ off, n int }{{4000, 200}, {100, 2 << 20}, {3 << 20, 9000}, {4 << 20, 10}} {
			got := make([]byte, read.n)
			n, err := f.ReadAt(got, int64(read.off))
			expected := want[min(read.off, len(want)):min(read.off+read.n, len(want))]
			if !bytes.Equal(got[:n], expected) || (err == io.EOF) != (n < read.n) || err != nil && err != io.EOF {
				t.Errorf("%+v: read %d bytes, %v; want the file's %d", read, n, err, len(expected))
			}
		}
	})
}
