package tail

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/seed"
)

// newTimer returns a Timer that visits no file.
func newTimer(limit int64) *Timer {
	timer := &Timer{Budget: new(Budget), After: func(time.Duration, func()) {}}
	timer.Budget.SetLimit(limit)
	return timer
}

func create(t *testing.T, fsys vfs.FS, name string) *File {
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	return &File{File: f}
}

func randomBytes(rng *rand.Rand, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return b
}

func TestAFileWithATailReadsLikeAPlainFile(t *testing.T) {
	for _, s := range seed.Each(20) {
		rng := rand.New(rand.NewPCG(s, 0))
		limit := int64(rng.IntN(12)) * blockSize
		timer := newTimer(limit)
		disk := vfs.Inject(vfs.NewMem())
		f := create(t, disk, "/f")
		var want []byte
		for range 200 {
			var err error
			switch r := rng.IntN(20); {
			case r < 15:
				// Some sizes end exactly at the end of a block.
				sizes := []int{rng.IntN(100), rng.IntN(3 * blockSize), blockSize - len(want)%blockSize}
				b := randomBytes(rng, sizes[r%3])
				bufs := [][]byte{b[:len(b)/2], b[len(b)/2:]}
				if !f.Hold(timer, bufs, int64(len(want))) {
					_, err = f.WriteVec(bufs, int64(len(want)))
				}
				want = append(want, b...)
			case r < 17:
				err = f.Sync()
			case r < 18:
				want = want[:rng.IntN(len(want)+1)]
				err = f.Truncate(int64(len(want)))
			case !f.IsWritten(int64(len(want))):
				disk.Add(vfs.Rule{Kind: vfs.OpWrite, Times: 1, Short: true, Err: syscall.ENOSPC})
				if err := f.WriteOut(); !errors.Is(err, syscall.ENOSPC) {
					t.Fatalf("seed %d: a write to a full disk returns %v", s, err)
				}
			}
			if used := timer.Budget.Used(); err != nil || used > limit {
				t.Fatalf("seed %d: error %v, and %d of %d bytes are used", s, err, used, limit)
			}
			off := rng.IntN(len(want) + 1)
			got := make([]byte, 1+rng.IntN(len(want)-off+10))
			n, err := f.ReadAt(got, int64(off))
			end := min(off+len(got), len(want))
			if !bytes.Equal(got[:n], want[off:end]) || (err == io.EOF) != (n < len(got)) {
				t.Fatalf("seed %d: a read of %d bytes at %d of %d returns %d, %v", s, len(got), off, len(want), n, err)
			}
		}
		if err := f.Close(); err != nil || timer.Budget.Used() != 0 {
			t.Fatalf("seed %d: Close returns %v, and leaves %d bytes used", s, err, timer.Budget.Used())
		}
	}
}

func TestAppendsAndReadsGoOnDuringAWrite(t *testing.T) {
	timer := newTimer(1 << 20)
	f := create(t, vfs.NewMem(), "/f")
	want := randomBytes(rand.New(rand.NewPCG(1, 0)), 1<<19)
	var size atomic.Int64
	var others sync.WaitGroup
	others.Go(func() {
		for size.Load() < int64(len(want)) {
			if err := f.WriteOut(); err != nil {
				t.Error(err)
			}
		}
	})
	others.Go(func() {
		for end := int64(0); end < int64(len(want)); end = size.Load() {
			got := make([]byte, min(end, 3*blockSize))
			off := end - int64(len(got))
			if n, _ := f.ReadAt(got, off); !bytes.Equal(got[:n], want[off:end]) {
				t.Errorf("wrong bytes from %d to %d", off, end)
			}
		}
	})
	for rest := want; len(rest) > 0; {
		n := min(len(rest), 300)
		if !f.Hold(timer, [][]byte{rest[:n]}, size.Load()) {
			t.Error("the budget is exhausted")
		}
		size.Add(int64(n))
		rest = rest[n:]
	}
	others.Wait()
}

func TestAHungWriteBlocksNeitherAppendsNorClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		timer := newTimer(1 << 20)
		disk := vfs.Inject(vfs.NewMem())
		f := create(t, disk, "/f")
		f.Hold(timer, [][]byte{[]byte("a")}, 0)
		hang := disk.Add(vfs.Rule{Kind: vfs.OpWrite, Hang: true})
		go func() { _ = f.WriteOut() }()
		synctest.Wait()
		got := make([]byte, 2)
		f.Hold(timer, [][]byte{[]byte("b")}, 1)
		if _, err := f.ReadAt(got, 0); errors.Join(err, f.Close()) != nil || string(got) != "ab" {
			t.Errorf("read %q, %v", got, err)
		}
		hang.Remove()
		synctest.Wait()
		if used := timer.Budget.Used(); used != 0 {
			t.Errorf("%d bytes are used", used)
		}
	})
}

func TestTheTimerSpreadsItsWritesAndThenStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files = 200
		var scheduled atomic.Int32
		timer := newTimer(files * blockSize)
		timer.After = func(delay time.Duration, do func()) {
			scheduled.Add(1)
			time.AfterFunc(max(delay, time.Nanosecond), do)
		}
		disk := vfs.NewMem()
		for i := range files {
			create(t, disk, fmt.Sprint("/", i)).Hold(timer, [][]byte{[]byte("x")}, 0)
		}
		for range 3 * steps {
			before := timer.Budget.Used()
			time.Sleep(Round / steps)
			synctest.Wait()
			if written := (before - timer.Budget.Used()) / blockSize; written > files/steps {
				t.Fatalf("%d tails were written in one step", written)
			}
		}
		before := scheduled.Load()
		time.Sleep(time.Minute)
		if used := timer.Budget.Used(); used != 0 || scheduled.Load() != before {
			t.Errorf("%d bytes are used, and the idle timer has run %d times", used, scheduled.Load()-before)
		}
	})
}
