//go:build !linux

package wire

import (
	"errors"
	"net"
	"syscall"
)

// rawSocket returns nil: on systems other than Linux, all I/O goes through net.Conn.
func rawSocket(net.Conn) syscall.RawConn { return nil }

func (c *Conn) readSocket(uintptr) bool {
	panic("BUG: wire: raw socket I/O is only supported on Linux")
}

func (w *writer) writeSocket(uintptr) bool {
	panic("BUG: wire: raw socket I/O is only supported on Linux")
}
func (w *writer) sendFile(*FilePart) error { return errors.ErrUnsupported }
func (w *writer) controlFile(uintptr)      {}
func (w *writer) sendSocket(uintptr) bool  { return true }

type (
	pipe  struct{}
	pipes struct{}
)

func (*pipes) sweep(bool) {}
