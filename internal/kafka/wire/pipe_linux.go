package wire

import (
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// Large file ranges are spliced to the socket through a pipe, which references pages of the page
// cache without copying them:
//
//	file ──splice──▶ pipe ──splice──▶ socket
//	  may block on disk       never blocks; nearly all of the work
//
// sendfile does the same in one call but uses 10% more CPU. It alternates between file and socket
// every 64 KiB, and because it may block, it must go through Go's scheduler, which wakes other
// threads.

// longFile is the size, in bytes, from which splicing is worth its extra system call.
const longFile = 128 << 10

// pipe is a kernel pipe, owned by one writer between get and put.
type pipe struct {
	r, w int // file descriptors of the read and write ends
	has  int // bytes spliced from the file and not yet sent
}

// newPipe returns nil if the system is out of file descriptors or does not allow a pipe of
// sendChunk bytes.
func newPipe() *pipe {
	var ends [2]int
	if unix.Pipe2(ends[:], unix.O_CLOEXEC) != nil {
		return nil
	}
	p := &pipe{r: ends[0], w: ends[1]}
	if _, err := unix.FcntlInt(uintptr(p.w), unix.F_SETPIPE_SZ, sendChunk); err != nil {
		p.close()
		return nil
	}
	return p
}

func (p *pipe) close() {
	_ = unix.Close(p.r)
	_ = unix.Close(p.w)
}

// fill splices up to n bytes of a file into the empty pipe and advances off. If it gets nothing,
// the caller falls back to sendfile, which either succeeds or reports the error.
func (p *pipe) fill(file int, off *int64, n int) {
	if got, err := unix.Splice(file, off, p.w, nil, n, 0); err == nil {
		p.has = int(got)
	}
}

// drain splices as much as a non-blocking socket accepts; more indicates that further bytes follow.
// It uses a raw system call that bypasses the scheduler, because the pages are in memory and the
// call takes a fraction of a millisecond.
func (p *pipe) drain(socket uintptr, more bool) (int, error) {
	flags := uintptr(unix.SPLICE_F_NONBLOCK)
	if more {
		flags |= unix.SPLICE_F_MORE
	}
	n, _, errno := syscall.RawSyscall6(unix.SYS_SPLICE, uintptr(p.r), 0, socket, 0, uintptr(p.has), flags)
	if errno != 0 {
		return 0, errno
	}
	p.has -= int(n)
	return int(n), nil
}

// pipes is a Server's pool of pipes. The zero value is an empty pool.
type pipes struct {
	mu        sync.Mutex
	free      []*pipe // idle pipes, all of which are empty
	inUse     int
	exhausted bool // creating a pipe failed; do not retry before the next sweep
	closed    bool
}

// get returns an empty pipe, or nil if limit pipes are in use or none can be created.
func (ps *pipes) get(maxN int) (p *pipe) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if last := len(ps.free) - 1; last >= 0 {
		p = ps.free[last]
		ps.free = ps.free[:last]
	} else if ps.inUse < maxN && !ps.exhausted {
		p = newPipe()
		ps.exhausted = p == nil
	}
	if p != nil {
		ps.inUse++
	}
	return p
}

// put returns a pipe to the pool. A pipe that is not empty is closed, so that one peer's data never
// reaches another.
func (ps *pipes) put(p *pipe) {
	if p == nil {
		return
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.inUse--
	if p.has > 0 || ps.closed {
		p.close()
		return
	}
	ps.free = append(ps.free, p)
}

// sweep closes the idle pipes. If last is true, pipes that are returned later are closed too.
func (ps *pipes) sweep(last bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, p := range ps.free {
		p.close()
	}
	ps.free = nil
	ps.exhausted = false
	ps.closed = last
}
