package wire

import (
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// Long pieces of files go to their socket through a pipe, which holds references to pages of the
// page cache and copies nothing:
//
//	file ──splice──▶ pipe ──splice──▶ socket
//	  may wait for a disk     never waits, and is nearly all of the work
//
// sendfile does the same in one call and takes a tenth more CPU: it goes back and forth for each
// 64 KiB, and as it may wait, Go's scheduler must be told of it, and wakes other threads meanwhile.

// longFile is from how many bytes on the second system call pays.
const longFile = 128 << 10

// pipe belongs to one writer between get and put.
type pipe struct {
	r, w int // descriptors
	has  int // bytes that were taken from a file and are not sent yet
}

// newPipe is nil where the system has no descriptors left or allows no pipe of that size.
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

func (p *pipe) close() { _, _ = unix.Close(p.r), unix.Close(p.w) }

// fill takes up to n bytes of a file into the empty pipe and moves off behind them. Where it gets
// none, sendfile does the work or tells why.
func (p *pipe) fill(file int, off *int64, n int) {
	if got, err := unix.Splice(file, off, p.w, nil, n, 0); err == nil {
		p.has = int(got)
	}
}

// drain sends what a non-blocking socket has room for; more says that other bytes follow. The
// scheduler is not told: it is a fraction of a millisecond of work on pages that are in memory.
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

// pipes are those of a Server. The zero value has none yet.
type pipes struct {
	mu      sync.Mutex
	free    []*pipe // all empty
	lent    int
	refused bool // the system gave none, and is not asked again before the next sweep
	closed  bool
}

// get gives an empty pipe; nil if most are lent, or the system has none.
func (ps *pipes) get(most int) (p *pipe) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if last := len(ps.free) - 1; last >= 0 {
		p, ps.free = ps.free[last], ps.free[:last]
	} else if ps.lent < most && !ps.refused {
		p = newPipe()
		ps.refused = p == nil
	}
	if p != nil {
		ps.lent++
	}
	return p
}

// put takes back what get gave. What one peer left in a pipe must never reach another.
func (ps *pipes) put(p *pipe) {
	if p == nil {
		return
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.lent--
	if p.has > 0 || ps.closed {
		p.close()
		return
	}
	ps.free = append(ps.free, p)
}

// sweep closes the pipes that nobody has now; the last sweep also those that come back later.
func (ps *pipes) sweep(last bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, p := range ps.free {
		p.close()
	}
	ps.free, ps.refused, ps.closed = nil, false, last
}
