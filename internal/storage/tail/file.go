// Package tail keeps the newest bytes of a file in memory, and writes them to the file in large pieces.
//
// A write of 16 KB to the page cache costs the kernel several times as much for each byte as a write of 500 KB. A log
// whose small batches are durable in the write-ahead journal therefore collects them in a tail, the unwritten end of
// its active segment. A File hides the tail from its users: reads include the tail, and each method that changes or
// syncs the file writes the tail first. A Budget limits the memory of all tails, and a Timer writes a tail that nothing
// else has written for some seconds.
//
// A tail is lost when the process is killed, so its bytes may count as durable only after Sync, or if they have another
// durable copy.
package tail

import (
	"io"
	"math"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/sys/iolock"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A File is an open file that may have a tail. It is safe for concurrent use, except that only one goroutine at a time
// may call Hold or change the file. Another descriptor of the same file, and the result of OSFile, lack the tail until
// WriteOut has returned.
type File struct {
	vfs.File

	// writing is held while the tail is written, and guards vecs. It is acquired before mu.
	writing iolock.Mutex
	vecs    [][]byte

	// mu guards the following fields. It is never held across I/O, so Hold and ReadAt do not wait for a write.
	mu       sync.Mutex
	from, to int64    // the positions of the tail in the file; equal if there is no tail
	blocks   []*block // the byte at position p is in blocks[p/blockSize-from/blockSize], at p%blockSize
	timer    *Timer   // set by the first Hold
	isListed bool     // the timer is going to visit the file
	isOld    bool     // the timer has visited the file since the tail was last written
}

// Hold appends bufs to the tail instead of writing them. off must be the size of the file, including its tail. If the
// timer's budget has too little memory left, Hold changes nothing and returns false.
func (f *File) Hold(t *Timer, bufs [][]byte, off int64) bool {
	end := off
	for _, b := range bufs {
		end += int64(len(b))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.from == f.to {
		f.from = off
		f.to = off
	}
	if off != f.to {
		panic("BUG: tail: the bytes to hold do not continue the tail")
	}
	var ok bool
	needed := (end+blockSize-1)/blockSize - f.from/blockSize
	if f.blocks, ok = t.Budget.take(f.blocks, needed-int64(len(f.blocks))); !ok {
		return false
	}
	for _, b := range bufs {
		for len(b) > 0 {
			n := copy(f.restOfBlock(f.to), b)
			b = b[n:]
			f.to += int64(n)
		}
	}
	if !f.isListed {
		f.timer = t
		f.isListed = true
		t.add(f)
	}
	return true
}

// restOfBlock returns the memory of the tail from a position to the end of its block. The caller must hold mu.
func (f *File) restOfBlock(pos int64) []byte {
	return f.blocks[pos/blockSize-f.from/blockSize][pos%blockSize:]
}

// IsWritten reports whether all bytes below a position are in the file itself. Once true, that stays true until a
// truncation.
func (f *File) IsWritten(end int64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.from == f.to || end <= f.from
}

// ReadAt reads from the file and its tail.
func (f *File) ReadAt(p []byte, off int64) (int, error) {
	// The tail is copied first. A concurrent WriteOut only adds to the file, so the bytes before the tail stay there.
	f.mu.Lock()
	from := max(f.from, off)
	to := min(f.to, off+int64(len(p)))
	for pos := from; pos < to; {
		pos += int64(copy(p[pos-off:to-off], f.restOfBlock(pos)))
	}
	f.mu.Unlock()
	if from >= to {
		return f.File.ReadAt(p, off)
	}
	if from > off {
		if n, err := f.File.ReadAt(p[:from-off], off); err != nil {
			return n, err
		}
	}
	if n := int(to - off); n < len(p) {
		return n, io.EOF
	}
	return len(p), nil
}

// WriteOut writes the tail to the file with one system call, and frees its memory. It does not sync the file. After an
// error the tail is unchanged, and the file may have a part of it.
func (f *File) WriteOut() error {
	if f.IsWritten(math.MaxInt64) {
		return nil
	}
	f.writing.Lock()
	defer f.writing.Unlock()
	f.mu.Lock()
	from := f.from
	to := f.to
	vecs := f.vecs[:0]
	for pos := from; pos < to; {
		b := f.restOfBlock(pos)
		b = b[:min(int64(len(b)), to-pos)]
		vecs = append(vecs, b)
		pos += int64(len(b))
	}
	f.mu.Unlock()
	if from == to {
		return nil
	}

	// Hold may go on meanwhile, because it changes only the memory after these bytes.
	_, err := f.File.WriteVec(vecs, from)
	clear(vecs)
	f.vecs = vecs
	if err == nil {
		f.release(to)
	}
	return err
}

// release removes the bytes below a position from the tail. The caller must hold writing.
func (f *File) release(end int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.from == f.to { // the file was closed during the write
		return
	}
	n := len(f.blocks)
	if end < f.to {
		n = int(end/blockSize - f.from/blockSize)
	}
	f.timer.Budget.giveBack(f.blocks[:n])
	f.blocks = slices.Delete(f.blocks, 0, n)
	f.from = end
	f.isOld = false
}

// WriteAt writes the tail, and then p.
func (f *File) WriteAt(p []byte, off int64) (int, error) {
	if err := f.WriteOut(); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, off)
}

// WriteVec writes the tail, and then bufs.
func (f *File) WriteVec(bufs [][]byte, off int64) (int64, error) {
	if err := f.WriteOut(); err != nil {
		return 0, err
	}
	return f.File.WriteVec(bufs, off)
}

// Truncate writes the tail, and then sets the size of the file.
func (f *File) Truncate(size int64) error {
	if err := f.WriteOut(); err != nil {
		return err
	}
	return f.File.Truncate(size)
}

// Size writes the tail, and returns the size of the file.
func (f *File) Size() (int64, error) {
	if err := f.WriteOut(); err != nil {
		return 0, err
	}
	return f.File.Size()
}

// Sync writes the tail, and makes the file durable.
func (f *File) Sync() error {
	if err := f.WriteOut(); err != nil {
		return err
	}
	return f.File.Sync()
}

// Close discards the tail, and closes the file. A caller that needs the bytes must call Sync first.
func (f *File) Close() error {
	f.mu.Lock()
	// A write to a hung disk may still be using the blocks, so they are not reused.
	if len(f.blocks) > 0 {
		f.timer.Budget.forget(f.blocks)
	}
	f.blocks = nil
	f.from = f.to
	f.mu.Unlock()
	return f.File.Close()
}
