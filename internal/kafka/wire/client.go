package wire

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/iolock"
)

// ClientConfig configures a Client. The zero value is valid.
type ClientConfig struct {
	ClientID string
	// MaxFrame limits the size of a response payload, in bytes; 0 means 100 MiB.
	MaxFrame int32
	// WriteTimeout limits the time to write one request; 0 means 30 s. Exceeding it breaks the
	// connection.
	WriteTimeout time.Duration
	// Negotiator, if not nil, makes Dial request the peer's API versions, and Do use them.
	Negotiator *Negotiator
}

// ErrBroken is wrapped by the error from Do when the connection has failed. The request may or may
// not have been processed, and the Client can no longer be used.
var ErrBroken = errors.New("wire: connection broken")

// Client is one connection from a broker or controller to another node. Requests from multiple
// goroutines are pipelined, and responses arrive in order. All methods are safe for concurrent use.
//
// A Client never reconnects; the caller decides how to handle a failure.
type Client struct {
	nc  net.Conn
	cfg ClientConfig
	// addr and versions are the peer's, set by Dial if it negotiates.
	addr     string
	versions Versions
	// writeLock is held while a request is queued and written, so that both happen in the same
	// order. It is a channel so that a context can cancel the wait.
	writeLock chan struct{}
	done      chan struct{} // closed when the connection fails or is closed
	out       []byte        // the frame being written; guarded by writeLock

	mu          sync.Mutex
	calls       []*call // calls awaiting a response, in request order
	correlation int32
	err         error // why the connection broke
}

// call is one request that awaits its response.
type call struct {
	key, version int16
	correlation  int32
	sent         time.Time
	// read receives the response body, which is valid only until it returns. It runs on the
	// connection's goroutine with mu held, and is not called if the caller has abandoned the call.
	read func(body []byte) error
	done chan struct{} // closed when err is set

	mu        iolock.Mutex // a follower's read appends to its logs
	abandoned bool
	err       error
}

// A DialError reports that Dial's function has failed, which includes its TLS handshake and login.
type DialError struct {
	Addr string
	Err  error
}

func (e DialError) Error() string { return fmt.Sprintf("wire: dial %s: %v", e.Addr, e.Err) }

func (e DialError) Unwrap() error { return e.Err }

// Dial connects to addr with dial (for example (&net.Dialer{}).DialContext, or
// one that wraps its connection in TLS) and returns a Client.
func Dial(
	ctx context.Context,
	dial func(ctx context.Context, network, addr string) (net.Conn, error),
	addr string,
	cfg ClientConfig,
) (*Client, error) {
	nc, err := dial(ctx, "tcp", addr)
	if err != nil {
		return nil, DialError{addr, err}
	}
	c := NewClient(nc, cfg)
	if cfg.Negotiator == nil {
		return c, nil
	}
	versions, err := cfg.Negotiator.handshake(ctx, c)
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("wire: ApiVersions request to %s: %w", addr, err)
	}
	c.addr = addr
	c.versions = versions
	return c, nil
}

// NewClient returns a Client on a connection, which it owns.
func NewClient(nc net.Conn, cfg ClientConfig) *Client {
	if cfg.MaxFrame <= 0 {
		cfg.MaxFrame = 100 << 20
	}
	if cfg.WriteTimeout <= 0 {
		cfg.WriteTimeout = 30 * time.Second
	}
	c := &Client{nc: nc, cfg: cfg, writeLock: make(chan struct{}, 1), done: make(chan struct{})}
	go c.readLoop()
	if r, ok := nc.(Renewable); ok {
		go c.renew(r)
	}
	return c
}

// Do sends a request and returns its response. The version set on the request is the preferred one,
// and may be lowered for an older peer (see Version). If ctx is done first, the response is
// discarded.
func (c *Client) Do(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	preferred := req.GetVersion()
	version, err := c.Version(req.Key(), preferred)
	if err != nil {
		return nil, err
	}
	if version != preferred {
		req.SetVersion(version)
		defer req.SetVersion(preferred) // a retry may go to another peer
	}
	resp := req.ResponseKind()
	resp.SetVersion(version)
	err = c.Call(ctx, req.Key(), version, req.AppendTo, func(body []byte) error {
		// kmsg aliases its input in decoded byte slices, so decode a copy.
		return resp.ReadFrom(append([]byte(nil), body...))
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// Call sends a request whose body is appended by write, and passes the response body to read. The
// body's memory is reused after read returns, so a follower appends fetched batches to its log
// inside read. Other responses on the connection wait while read runs. If Call returns an error
// that did not come from read, read was not called.
func (c *Client) Call(
	ctx context.Context, key, version int16, write func(dst []byte) []byte, read func(body []byte) error,
) error {
	w := &call{key: key, version: version, read: read, done: make(chan struct{})}
	if err := c.send(ctx, w, write); err != nil {
		return err
	}
	return w.wait(ctx)
}

// Send sends a request in the version that it is set to, and does not wait for the response. The
// connection's goroutine passes the response body to read, as in Call. If the connection breaks first,
// read is not called; see Done.
func (c *Client) Send(ctx context.Context, req kmsg.Request, read func(body []byte)) error {
	w := &call{key: req.Key(), version: req.GetVersion(), done: make(chan struct{})}
	w.read = func(body []byte) error {
		read(body)
		return nil
	}
	return c.send(ctx, w, req.AppendTo)
}

// wait waits for the response. If ctx is done first, the response is discarded when it arrives.
func (w *call) wait(ctx context.Context) error {
	select {
	case <-w.done:
		return w.err
	case <-ctx.Done():
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case <-w.done:
		return w.err
	default:
		w.abandoned = true
		return ctx.Err()
	}
}

// Done is closed when the connection is broken or closed.
func (c *Client) Done() <-chan struct{} { return c.done }

// Close closes the connection and fails all outstanding requests.
func (c *Client) Close() error {
	c.fail(net.ErrClosed)
	return nil
}

// PendingFor returns how long the oldest outstanding request has waited for its response, or 0 if
// there is none. It includes requests whose context is done, so it shows whether the server is
// responsive.
func (c *Client) PendingFor() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.calls) == 0 {
		return 0
	}
	return time.Since(c.calls[0].sent)
}

// send queues a call and writes its request.
func (c *Client) send(ctx context.Context, w *call, write func([]byte) []byte) error {
	if err := c.lockWrite(ctx); err != nil {
		return err
	}
	defer func() { <-c.writeLock }()
	return c.write(w, write)
}

// lockWrite acquires writeLock, unless ctx is done or the connection breaks first.
func (c *Client) lockWrite(ctx context.Context) error {
	select {
	case c.writeLock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-c.done:
		return c.Err()
	}
}

// write queues a call and writes its request. The caller holds writeLock.
func (c *Client) write(w *call, write func([]byte) []byte) error {
	c.mu.Lock()
	if c.err != nil {
		c.mu.Unlock()
		return c.Err()
	}
	c.correlation++
	w.correlation = c.correlation
	w.sent = time.Now()
	c.calls = append(c.calls, w)
	c.mu.Unlock()

	frame := appendRequestHeader(c.out[:0], w.key, w.version, w.correlation, c.cfg.ClientID)
	frame = write(frame)
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-lengthSize))
	c.out = frame
	if cap(frame) > scratchSize {
		c.out = nil
	}
	_ = c.nc.SetWriteDeadline(time.Now().Add(c.cfg.WriteTimeout))
	if _, err := c.nc.Write(frame); err != nil {
		c.fail(err) // fails all outstanding calls, including this one
	}
	return nil
}

// readLoop delivers each response to the oldest outstanding call.
func (c *Client) readLoop() {
	in := NewFrameReader(c.nc, c.cfg.MaxFrame)
	for {
		payload, err := in.Next()
		if err != nil {
			c.fail(err)
			return
		}
		c.mu.Lock()
		if len(c.calls) == 0 {
			c.mu.Unlock()
			c.fail(fmt.Errorf("%w: received a response with no request outstanding", ErrMalformed))
			return
		}
		w := c.calls[0]
		c.calls[0] = nil
		c.calls = c.calls[1:]
		c.mu.Unlock()
		body, err := w.body(payload)
		if err != nil {
			w.finish(fmt.Errorf("%w: %w", ErrBroken, err))
			c.fail(err)
			return
		}
		w.deliver(body)
	}
}

// body validates a response header and returns the bytes after it.
func (w *call) body(payload []byte) ([]byte, error) {
	if len(payload) < 4 {
		return nil, fmt.Errorf("%w: response of %d bytes is too short for a header", ErrMalformed, len(payload))
	}
	if got := int32(binary.BigEndian.Uint32(payload)); got != w.correlation {
		return nil, fmt.Errorf("%w: response has correlation ID %d, expected %d", ErrMalformed, got, w.correlation)
	}
	if responseHead(w.key, w.version) == maxRespHead {
		return skipTags(payload[4:])
	}
	return payload[4:], nil
}

func (w *call) deliver(body []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.abandoned {
		w.err = w.read(body)
	}
	close(w.done)
}

func (w *call) finish(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.err = err
	close(w.done)
}

// fail breaks the connection and fails all calls.
func (c *Client) fail(err error) {
	c.mu.Lock()
	if c.err != nil {
		c.mu.Unlock()
		return
	}
	c.err = err
	calls := c.calls
	c.calls = nil
	c.mu.Unlock()
	close(c.done)
	c.nc.Close()
	for _, w := range calls {
		w.finish(c.Err())
	}
}

// Err returns why the connection is broken. It must be called only after that has happened.
func (c *Client) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return fmt.Errorf("%w: %w", ErrBroken, c.err)
}

// FrameReader reads length-prefixed frames into one buffer that grows and, after
// a large frame, shrinks again.
type FrameReader struct {
	src io.Reader
	max int32
	buf []byte
	r   int // buf[r:w] has been read but not yet returned
	w   int
	// small counts consecutive frames that would fit in a quarter of buf.
	small int
}

const (
	firstFrameBuf = 4 << 10
	smallFrames   = 64 // consecutive small frames before a large buffer is released
)

// NewFrameReader returns a FrameReader for src that accepts payloads of up to max bytes.
func NewFrameReader(src io.Reader, max int32) *FrameReader { return &FrameReader{src: src, max: max} }

// Buffered returns the number of bytes that have been read but not yet returned.
func (f *FrameReader) Buffered() int { return f.w - f.r }

// Next returns the next frame's payload, which is valid until the following call.
func (f *FrameReader) Next() ([]byte, error) {
	if err := f.need(lengthSize); err != nil {
		return nil, err
	}
	n := int32(binary.BigEndian.Uint32(f.buf[f.r:]))
	if n < 0 || n > f.max {
		return nil, fmt.Errorf("%w: response length %d is outside the range 0 to %d", ErrMalformed, n, f.max)
	}
	f.r += lengthSize
	f.small++
	if int(n) > len(f.buf)/4 {
		f.small = 0
	}
	if err := f.need(int(n)); err != nil {
		return nil, err
	}
	p := f.buf[f.r : f.r+int(n) : f.r+int(n)]
	f.r += int(n)
	return p, nil
}

// need makes n bytes available at buf[r:].
func (f *FrameReader) need(n int) error {
	have := f.w - f.r
	if have >= n {
		return nil
	}
	size := len(f.buf)
	switch {
	case size < n:
		size = max(n, firstFrameBuf)
	case size > scratchSize && f.small > smallFrames && n < scratchSize:
		size = scratchSize
	}
	switch {
	case size != len(f.buf) && have <= size:
		grown := make([]byte, size)
		copy(grown, f.buf[f.r:f.w])
		f.buf = grown
		f.r = 0
		f.w = have
	case f.r+n > len(f.buf) || have == 0:
		f.w = copy(f.buf, f.buf[f.r:f.w])
		f.r = 0
	}
	for f.w-f.r < n {
		got, err := f.src.Read(f.buf[f.w:])
		f.w += got
		if err != nil && f.w-f.r < n {
			if f.w > f.r && errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF
			}
			return err
		}
	}
	return nil
}
