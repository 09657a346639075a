package wire

import (
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// rawSocket is the way to nc's descriptor if nc is a TCP or Unix socket.
func rawSocket(nc net.Conn) syscall.RawConn {
	switch nc.(type) {
	case *net.TCPConn, *net.UnixConn:
		if rc, err := nc.(syscall.Conn).SyscallConn(); err == nil {
			return rc
		}
	}
	return nil
}

// readSocket is one try to read, called by RawConn.Read with the descriptor:
// false means that the socket has nothing, and the goroutine sleeps until it
// has. The scratch buffer is taken only for the try, which is why a sleeping
// connection has none.
func (c *Conn) readSocket(fd uintptr) bool {
	rd := &c.rd
	p := rd.dst
	if p == nil {
		p = c.room()
	}
	for {
		rd.n, rd.err = syscall.Read(int(fd), p)
		if rd.err != syscall.EINTR {
			break
		}
	}
	if rd.err == syscall.EAGAIN {
		if rd.dst == nil {
			rd.shrink(&c.srv.pool)
		}
		return false
	}
	if rd.err != nil {
		rd.n, rd.err = 0, os.NewSyscallError("read", rd.err)
	} else if rd.n == 0 {
		rd.err = io.EOF
	}
	return true
}

// writeSocket writes what is gathered, called by RawConn.Write with the
// descriptor: false means that the socket is full.
func (w *writer) writeSocket(fd uintptr) bool {
	for w.count > 0 {
		var n int
		var err error
		switch {
		case w.more && w.count == 1:
			n, err = unix.SendmsgN(int(fd), w.iov[0], nil, nil, unix.MSG_MORE|unix.MSG_NOSIGNAL)
		case w.count == 1:
			n, err = syscall.Write(int(fd), w.iov[0])
		default:
			n, err = unix.Writev(int(fd), w.iov[:w.count])
		}
		switch {
		case err == syscall.EINTR:
			continue
		case err == syscall.EAGAIN:
			return false
		case err != nil:
			w.err = os.NewSyscallError("write", err)
			return true
		}
		w.wrote(n)
	}
	return true
}

// slowSend is from when on a system call is taken to have waited for a disk, as one of the next
// coldSends to the same reader will. The thread that took the request is the one that watched all
// sockets, and Go sets no other to that while it is in a system call, for up to 10 ms. To yield
// first wakes one; to do it always would cost hot fetches a twentieth.
const (
	slowSend  = 300 * time.Microsecond
	coldSends = 8
)

// tookSince notes that a read of a file has ended.
func (c *Conn) tookSince(began time.Time) {
	if time.Since(began) > slowSend {
		c.cold = coldSends
	}
}

// sendFile sends a range of a file past the process: RawConn.Control holds the
// file's descriptor open, and RawConn.Write within it waits for the socket. An
// explicit offset leaves the file's position alone, which others share.
func (w *writer) sendFile(p *FilePart) error {
	file, err := p.File.SyscallConn()
	if err != nil {
		return err
	}
	if w.c.cold > 0 {
		w.c.cold--
		runtime.Gosched()
	}
	w.off, w.left, w.pipe, w.err = p.Off, p.N, nil, nil
	if p.N >= longFile {
		w.pipe = w.c.srv.pipes.get(w.c.srv.cfg.Pipes)
		defer w.c.srv.pipes.put(w.pipe)
	}
	if err := file.Control(w.controlFn); err != nil {
		return err
	}
	return w.err
}

// controlFile is called with the file's descriptor.
func (w *writer) controlFile(fd uintptr) {
	w.file = int(fd)
	if err := w.c.sock.Write(w.sendFn); err != nil && w.err == nil {
		w.err = err
	}
}

// sendSocket is called with the socket's descriptor.
func (w *writer) sendSocket(fd uintptr) bool {
	for w.left > 0 {
		n, err := w.sendSome(fd)
		switch {
		case err == syscall.EINTR:
			continue
		case err == syscall.EAGAIN:
			return false
		case err != nil:
			w.err = fmt.Errorf("wire: sending a file: %w", err)
			return true
		case n == 0:
			w.err = fmt.Errorf("wire: file ends %d bytes before what the answer promised: %w", w.left, io.ErrUnexpectedEOF)
			return true
		}
		w.left -= int64(n)
		w.sent(n)
	}
	return true
}

// sendSome sends the next bytes of the file, none if it has ended.
func (w *writer) sendSome(socket uintptr) (int, error) {
	p, began, most := w.pipe, time.Now(), int(min(w.left, sendChunk))
	if p != nil && p.has == 0 {
		p.fill(w.file, &w.off, most)
		w.c.tookSince(began)
	}
	if p != nil && p.has > 0 {
		return p.drain(socket, w.left > int64(p.has))
	}
	defer w.c.tookSince(began)
	return unix.Sendfile(int(socket), w.file, &w.off, most)
}
