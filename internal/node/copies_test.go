package node_test

import (
	"io/fs"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/vfs"
)

// copies wraps the operating system's network and file system to detect when a node copies record
// data.
type copies struct {
	vfs.FS

	mu       sync.Mutex
	received [][]byte // buffers that connections were read into; retained so that their memory is not reused

	plain atomic.Bool // return connections unwrapped, which sendfile requires

	written, copied atomic.Int64 // bytes written to logs; those of them not written from a receive buffer
	read            atomic.Int64 // bytes read from logs into the process
}

func (c *copies) Listen(addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	return copiesListener{l, c}, err
}

func (c *copies) Bind(addr string) (net.Listener, func() error, error) {
	l, err := c.Listen(addr)
	return l, func() error { return nil }, err
}

type copiesListener struct {
	net.Listener
	c *copies
}

func (l copiesListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil || l.c.plain.Load() {
		return conn, err
	}
	return copiesConn{conn.(*net.TCPConn), l.c}, nil
}

type copiesConn struct {
	*net.TCPConn
	c *copies
}

func (c copiesConn) Read(p []byte) (int, error) {
	n, err := c.TCPConn.Read(p)
	c.c.mu.Lock()
	c.c.received = append(c.c.received, p[:n])
	c.c.mu.Unlock()
	return n, err
}

func (c *copies) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := c.FS.OpenFile(name, flag, perm)
	if err != nil || !strings.HasSuffix(name, ".log") {
		return f, err
	}
	return copiesFile{f, c}, nil
}

type copiesFile struct {
	vfs.File
	c *copies
}

func (f copiesFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	f.c.read.Add(int64(n))
	return n, err
}

func (f copiesFile) WriteVec(bufs [][]byte, off int64) (int64, error) {
	for _, b := range bufs {
		f.c.written.Add(int64(len(b)))
		f.c.copied.Add(int64(len(b)) - f.c.overlap(b))
	}
	return f.File.WriteVec(bufs, off)
}

// overlap returns how many bytes of b lie in a receive buffer.
func (c *copies) overlap(b []byte) (n int64) {
	span := func(b []byte) (from, to uintptr) {
		from = uintptr(unsafe.Pointer(unsafe.SliceData(b)))
		return from, from + uintptr(len(b))
	}
	from, to := span(b)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.received {
		if a, z := span(r); a < to && from < z {
			n += int64(min(z, to) - max(a, from))
		}
	}
	return min(n, int64(len(b)))
}

// Produced records go from the receive buffer straight to the file, and fetched records go from the
// file to the socket without entering the process. An additional copy fails this test.
func TestHotPathCopiesNothing(t *testing.T) {
	c := &copies{FS: vfs.OS()}
	n := openOnDisk(t, node.Config{FS: c, Network: c}, nil)
	dial := func() client {
		conn, err := net.Dial("tcp", n.Addr("PLAINTEXT"))
		if err != nil {
			t.Fatal(err)
		}
		return client{t, wire.NewClient(conn, wire.ClientConfig{})}
	}
	cl := dial()
	defer cl.c.Close()
	cl.create("t", 1)
	cl.awaitOpen("t", 1)
	const size = 900_000
	records := build(plain(), strings.Repeat("x", size))
	c.written.Store(0)
	c.copied.Store(0)
	if p := cl.produce("t", -1, records); p.ErrorCode != 0 {
		t.Fatalf("error %d", p.ErrorCode)
	}
	if written, copied := c.written.Load(), c.copied.Load(); written < size || copied > size/100 {
		t.Errorf("%d of %d bytes were copied between the socket and the file", copied, written)
	}
	c.plain.Store(true)
	cl = dial()
	defer cl.c.Close()
	c.read.Store(0)
	p := one(do[*kmsg.FetchResponse](cl, fetchRequest("t", [16]byte{}, 0), 12))
	if read := c.read.Load(); len(p.RecordBatches) < size || read > size/10 {
		t.Errorf("of %d bytes that were fetched %d were read into the process", len(p.RecordBatches), read)
	}
}
