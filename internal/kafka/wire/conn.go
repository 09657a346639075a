package wire

import (
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// maxParkedBytes limits the size of a connection's unwritten responses. At the limit, the
// connection starts no more requests.
const maxParkedBytes = 1 << 20

// Reasons why wire closes a connection, besides ErrMalformed and I/O errors.
var (
	ErrClosed   = errors.New("wire: closed")
	ErrIdle     = errors.New("wire: connection idle timeout")
	ErrEvicted  = errors.New("wire: idle connection evicted because max.connections was exceeded")
	ErrStalled  = errors.New("wire: timeout: peer stalled in the middle of a frame")
	errDraining = errors.New("wire: server is shutting down")
)

// Conn is one accepted connection. Its reader goroutine owns rd and calls the handler. The
// goroutine that holds the writer role (queue.writing) owns the write side of the socket.
type Conn struct {
	// State is for the handler's use. It is set in Config.Opened or in Serve, and this package
	// never reads it.
	State any
	// Meter, if not nil, counts the connection's traffic. It may be set only in Config.Opened.
	Meter Meter

	// The following fields are immutable.
	srv        *Server
	nc         net.Conn
	sock       syscall.RawConn // raw access to nc's file descriptor, or nil if unavailable
	cork       *cork           // the connection underneath TLS; nil without TLS
	host       string          // the peer's host, used as the key for per-IP limits
	done       chan struct{}   // closed when the connection closes
	readClosed atomic.Bool     // the peer will send no more requests, but may still read responses
	writeRun   func()          // c.write, allocated once so that `go` does not allocate

	maxFrame atomic.Int32
	bare     atomic.Bool
	phase    atomic.Uint32 // the reader's current phase, for the timeout scan
	progress atomic.Uint64 // incremented on each read or write that counts as activity
	detached atomic.Int64  // sum of Request.detached over the requests that are not completed

	rd reader
	// These belong to the writer role; see pace.go.
	cold int           // number of upcoming file sends expected to wait for the disk
	owed time.Duration // the length of the next pause

	mu    sync.Mutex
	wake  sync.Cond // on mu; signaled when the next request may be able to start, or when the connection closes
	queue queue
	seen  watch
	// closed never reverts to false; cause is the reason for closing.
	closed   bool
	cause    error
	draining bool      // start no more requests, and close once none is outstanding
	software [2]string // client software name and version
}

// Meter counts the traffic of one connection. Its methods are called for every request, and must not block.
type Meter interface {
	// Received is called on the reader goroutine before a request is served, with the size of its frame.
	Received(r *Request, bytes int)
	// Sent is called on any goroutine with the number of response bytes that have been written.
	Sent(bytes int)
}

// Values of Conn.phase.
const (
	phaseBusy  = uint32(iota) // not waiting for the peer
	phaseIdle                 // waiting for the start of a frame
	phaseFrame                // waiting for the rest of a TLS handshake or frame prefix
	phaseBody                 // waiting for the rest of a frame whose memory is reserved
)

func newConn(s *Server, nc net.Conn, host string) *Conn {
	c := &Conn{srv: s, nc: nc, host: host, done: make(chan struct{})}
	if tc, ok := nc.(*tls.Conn); ok {
		c.cork, _ = tc.NetConn().(*cork)
	}
	c.wake.L = &c.mu
	c.writeRun = c.write
	c.maxFrame.Store(s.cfg.MaxFrame)
	return c
}

// RemoteAddr returns the peer's address.
func (c *Conn) RemoteAddr() net.Addr { return c.nc.RemoteAddr() }

// Host returns the peer's address without the port.
func (c *Conn) Host() string { return c.host }

// Listener returns the listener's name (Config.Name).
func (c *Conn) Listener() string { return c.srv.cfg.Name }

// Done returns a channel that is closed when the connection closes, so that work for the peer can
// stop early. Outstanding requests must still be completed.
func (c *Conn) Done() <-chan struct{} { return c.done }

// ReadClosed reports whether the peer will send no more requests. It may still read outstanding
// responses until Done is closed.
func (c *Conn) ReadClosed() bool { return c.readClosed.Load() }

// TLS returns the TLS connection state, or nil without TLS.
func (c *Conn) TLS() *tls.ConnectionState {
	tc, ok := c.nc.(*tls.Conn)
	if !ok {
		return nil
	}
	state := tc.ConnectionState()
	return &state
}

// SetMaxFrame sets the payload size limit, in bytes, for subsequent frames. The limit is typically
// small before authentication and larger afterwards.
func (c *Conn) SetMaxFrame(n int32) { c.maxFrame.Store(n) }

// SetBare switches subsequent frames to or from bare mode, which follows SaslHandshake v0. In bare
// mode the whole payload is the Body of a request with Key -1, and the response has only a length
// prefix. It must be called while a Barrier blocks the reader.
func (c *Conn) SetBare(on bool) { c.bare.Store(on) }

// SetSoftware records the client's software name and version (ApiVersions v3+).
func (c *Conn) SetSoftware(name, version string) {
	c.mu.Lock()
	c.software = [2]string{name, version}
	c.mu.Unlock()
}

// Software returns the values recorded by SetSoftware.
func (c *Conn) Software() (name, version string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.software[0], c.software[1]
}

// Close closes the connection immediately and logs err as the cause. Outstanding requests must
// still be completed.
func (c *Conn) Close(err error) { c.close(err) }

func (c *Conn) close(err error) {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return
	}
	c.closed = true
	c.cause = err
	dead := c.queue.detach()
	c.wake.Broadcast()
	c.mu.Unlock()
	close(c.done)
	if _, ok := c.nc.(*tls.Conn); ok {
		go c.nc.Close() // sends close_notify, which can block for five seconds
	} else {
		c.nc.Close()
	}
	freeAll(dead)
}

// queue holds a connection's requests from their start until their responses are written. It is
// guarded by Conn.mu.
type queue struct {
	head, tail *Request // in arrival order; popped when about to be written
	// serving is the request most recently passed to the handler. It is cleared when the reader
	// goroutine next flushes. If the request completes before that, the reader goroutine writes its
	// response.
	serving *Request
	// writing is true while a goroutine holds the writer role. Only that goroutine pops and writes.
	writing     bool
	count       int       // requests started and not yet written
	bytes       int       // size of the completed responses not yet written
	writes      int       // outstanding Produce requests
	afterWrites bool      // the next request is not a Produce and must observe the outstanding ones
	barrier     *Request  // outstanding request that blocks the reader
	muted       time.Time // the reader starts no request before this time
}

func (q *queue) push(r *Request) {
	if q.tail == nil {
		q.head = r
	} else {
		q.tail.next = r
	}
	q.tail = r
	q.count++
}

// pop removes up to limit completed requests from the front and returns them as a list.
func (q *queue) pop(limit int) (first *Request) {
	var last *Request
	for ; limit > 0 && q.head != nil && q.head.done; limit-- {
		last = q.head
		if first == nil {
			first = last
		}
		q.head = last.next
	}
	if last != nil {
		last.next = nil
	}
	if q.head == nil {
		q.tail = nil
	}
	return first
}

// ready reports whether a response can be written and no goroutine holds the writer role.
func (q *queue) ready() bool { return !q.writing && q.head != nil && q.head.done }

// detach empties the queue of a closed connection and returns the completed requests. The others
// are freed individually when they complete.
func (q *queue) detach() (dead *Request) {
	for r := q.head; r != nil; {
		next := r.next
		r.next = nil
		if r.done {
			r.next = dead
			dead = r
		}
		r = next
	}
	q.head = nil
	q.tail = nil
	q.serving = nil
	return dead
}

func freeAll(list *Request) {
	for list != nil {
		next := list.next
		list.free()
		list = next
	}
}

// start queues a request that is about to be passed to the handler. It first waits if the
// connection was muted while the request was being read.
func (c *Conn) start(r *Request) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for !c.closed && !c.queue.muted.IsZero() {
		c.mu.Unlock()
		err := c.gate()
		c.mu.Lock()
		if err != nil {
			return err
		}
	}
	if c.closed {
		return c.cause
	}
	c.queue.push(r)
	c.queue.serving = r
	if r.Key == keyProduce {
		c.queue.writes++
	}
	return nil
}

// complete marks a request as completed. If it is first in the queue and the writer role is free,
// the response is written by the reader after Serve returns, by the calling goroutine (WriteHere),
// or by a new goroutine.
func (c *Conn) complete(r *Request) {
	if c == nil || r.done {
		panic("BUG: wire: request completed twice")
	}
	r.Release()
	if r.detached > 0 {
		c.detached.Add(-r.detached)
	}
	if r.timed != nil {
		r.completed = time.Since(c.srv.stats.began)
	}
	var until time.Time
	if r.mute > 0 {
		until = time.Now().Add(r.mute)
		c.srv.stats.throttle(r)
	}
	c.mu.Lock()
	q := &c.queue
	r.done = true
	q.bytes += r.size()
	if until.After(q.muted) {
		q.muted = until
	}
	if r.Key == keyProduce {
		if q.writes--; q.writes == 0 {
			c.wake.Signal()
		}
	}
	if q.barrier == r && !r.last {
		q.barrier = nil
		c.wake.Signal()
	}
	if c.closed {
		c.mu.Unlock()
		r.free()
		return
	}
	if q.head != r || q.writing || q.serving == r {
		c.mu.Unlock()
		return
	}
	q.writing = true
	here := r.here
	c.mu.Unlock()
	if here {
		c.write()
	} else {
		go c.writeRun()
	}
}

// flush runs the callback of Request.OnPause and writes the completed responses, on the reader
// goroutine. The reader calls it before any operation that may block.
func (c *Conn) flush() {
	if f := c.rd.paused; f != nil {
		c.rd.paused = nil
		f()
	}
	c.mu.Lock()
	c.queue.serving = nil
	if !c.queue.ready() {
		c.mu.Unlock()
		return
	}
	c.queue.writing = true
	c.mu.Unlock()
	c.write()
}

// gate blocks until the next request may start: there is no barrier, the connection is not muted,
// and the outstanding requests are within limits. It returns an error if the connection will start
// no more requests.
func (c *Conn) gate() error {
	c.mu.Lock()
	open, err := c.gateLocked()
	c.mu.Unlock()
	if open {
		return err
	}
	c.flush()
	c.rd.shrink(&c.srv.pool)
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		if open, err := c.gateLocked(); open {
			return err
		}
		c.wake.Wait()
	}
}

// waitBeforeBody blocks, before a frame's memory is reserved, on the conditions that would delay
// its request anyway: a mute that began while the reader was waiting for the frame, and earlier
// Produce requests. The frame thus holds no memory while it waits.
func (c *Conn) waitBeforeBody(key int16) error {
	c.mu.Lock()
	q := &c.queue
	q.afterWrites = key != keyProduce
	open := q.muted.IsZero() && (!q.afterWrites || q.writes == 0)
	c.mu.Unlock()
	if open {
		return nil
	}
	return c.gate()
}

func (c *Conn) gateLocked() (open bool, err error) {
	q := &c.queue
	switch {
	case c.closed:
		return true, c.cause
	case c.draining:
		return q.count == 0, errDraining
	case q.barrier != nil, q.afterWrites && q.writes > 0, q.count >= c.srv.cfg.MaxParked, q.bytes >= maxParkedBytes:
		return false, nil
	case q.muted.IsZero():
		return true, nil
	}
	left := time.Until(q.muted)
	if left <= 0 {
		q.muted = time.Time{}
		return true, nil
	}
	time.AfterFunc(left, func() {
		c.mu.Lock()
		c.wake.Signal()
		c.mu.Unlock()
	})
	return false, nil
}

// drain lets the connection finish its started requests and then close.
func (c *Conn) drain() {
	c.mu.Lock()
	c.draining = true
	c.wake.Broadcast()
	c.mu.Unlock()
	c.nc.SetReadDeadline(time.Unix(1, 0)) // wakes the reader
}
