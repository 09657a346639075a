package wire

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"ottla.dev/ottla/internal/text/java"
)

const (
	// scratchSize is the size of a normal read, which can return many small requests.
	scratchSize = 32 << 10
	// guessMax limits the guess that the next frame has the same size as the previous one. Up to
	// this size, a buffer for a whole frame is acquired before the read, so that the frame need not
	// be copied.
	guessMax = 128 << 10
	// peekSize is the number of bytes read beyond the expected end of a frame, to find the next
	// frame's prefix. After a frame larger than guessMax, only peekSize bytes are read at first,
	// and the rest of the next frame goes directly into its own buffer.
	peekSize = 64
	// waitSize is the size of the idle read on connections that cannot wait for readability without
	// a buffer.
	waitSize = peekSize
	// heavyRequest is the size from which a request may keep Serve busy long enough that earlier
	// responses are flushed first.
	heavyRequest = 8 << 10
	// maxUnflushed limits how many pipelined requests the reader starts before it flushes their
	// responses.
	maxUnflushed = 32
	// DecodeFactor is an upper bound on the ratio of a request's size after decoding by kmsg to its
	// encoded size. The worst case is an array of empty elements with one unknown tagged field
	// each, which kmsg stores in a map: 92 times. A test in api/codec searches for worse cases.
	DecodeFactor = 96
	// fetchFactor is an upper bound on the ratio of a Fetch request's decoded size to its encoded
	// size: a partition takes at least 16 bytes in a frame and fewer than 200 when decoded.
	fetchFactor = 12
)

// reader is the state of a connection's reader goroutine.
type reader struct {
	// in is the scratch buffer; in.b[r:w] is read and not yet parsed. An idle
	// connection has none.
	in   *buf
	r, w int

	dst     []byte // destination of a raw read; nil means the scratch buffer
	n       int    // result of the last raw read
	err     error
	readFn  func(fd uintptr) bool // c.readSocket, allocated once
	wait    []byte                // waitSize bytes; used only without raw socket access
	last    int                   // payload size of the previous frame, in bytes
	pending int                   // requests served since the last flush
	paused  func()                // set by Request.OnPause; nil if there is none
	client  *string               // the latest client ID, shared by the requests that repeat it
}

// buffered returns the number of bytes read but not yet parsed.
func (rd *reader) buffered() int { return rd.w - rd.r }

// shrink releases the scratch buffer before a wait. Any buffered bytes move to a smaller buffer.
func (rd *reader) shrink(p *pool) {
	if rd.in == nil {
		return
	}
	n := rd.buffered()
	if n == 0 {
		p.put(rd.in)
		rd.in = nil
		rd.r = 0
		rd.w = 0
		return
	}
	if n <= len(rd.in.b)/2 && len(rd.in.b) > minBuf {
		rd.move(p, n)
	}
}

// readBuffer returns the non-empty slice for the next read. If tight is true, the next frame may
// have to wait for memory, so the slice is only large enough for its prefix.
func (rd *reader) readBuffer(p *pool, tight bool) []byte {
	size := scratchSize
	limit := scratchSize
	switch {
	case tight || rd.last > guessMax:
		limit = rd.buffered() + peekSize
	case rd.last > scratchSize/2:
		limit = lengthSize + rd.last + peekSize
		size = max(size, limit)
	}
	switch {
	case rd.in == nil:
		rd.in = p.get(size)
		rd.r = 0
		rd.w = 0
	case len(rd.in.b) < size:
		rd.move(p, size)
	case rd.r > 0:
		rd.w = copy(rd.in.b, rd.in.b[rd.r:rd.w])
		rd.r = 0
	}
	return rd.in.b[rd.w:max(limit, rd.w+peekSize)]
}

// move moves the buffered bytes to a buffer of at least n bytes.
func (rd *reader) move(p *pool, n int) {
	b := p.get(n)
	rd.w = copy(b.b, rd.in.b[rd.r:rd.w])
	rd.r = 0
	p.put(rd.in)
	rd.in = b
}

// take consumes a frame whose length field is buffered. It returns the frame's buffer, the n-byte
// payload within it, and how many of those bytes have arrived. A frame that fills at least half of
// the scratch buffer takes that buffer. Smaller frames are copied, which is cheaper than sharing
// the buffer until all of them have completed.
func (rd *reader) take(p *pool, n int) (frame *buf, payload []byte, have int) {
	start := rd.r + lengthSize
	end := start + n
	rd.last = n
	if frame = rd.in; n < len(frame.b)/2 || end > len(frame.b) {
		frame = p.get(n)
		have = copy(frame.b[:n], rd.in.b[start:rd.w])
		rd.r = start + have
		return frame, frame.b[:n:n], have
	}
	have = min(rd.w, end) - start
	payload = frame.b[start:end:end]
	over := rd.in.b[start+have : rd.w]
	rd.in = nil
	rd.r = 0
	rd.w = 0
	if len(over) > 0 {
		rd.in = p.get(len(over))
		rd.w = copy(rd.in.b, over)
	}
	return frame, payload, have
}

// run is the connection's reader goroutine.
func (c *Conn) run() {
	err := c.open()
	if err == nil {
		err = c.readLoop()
		c.readClosed.Store(true)
		c.rd.shrink(&c.srv.pool)
		c.finish(err)
	}
	c.close(err)
	c.srv.forget(c)
}

// halfCloseWait is how long a half-closed peer may wait for its remaining responses. A peer that
// has disconnected looks the same, and its requests could take days.
const halfCloseWait = 2 * time.Second

// finish writes the completed responses. If the peer may still be reading, because it half-closed
// the connection or sent a malformed frame, finish also waits for the outstanding ones. This
// matches Kafka, which notices either condition only after responding to the earlier requests.
func (c *Conn) finish(err error) {
	c.flush()
	reads := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, ErrMalformed)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || c.queue.count == 0 {
		return
	}
	if reads {
		t := time.AfterFunc(halfCloseWait, func() { // a write in progress at that time may still finish
			c.mu.Lock()
			reads = false
			c.wake.Signal()
			c.mu.Unlock()
		})
		defer t.Stop()
	}
	for !c.closed && (c.queue.writing || reads && c.queue.count > 0) {
		c.wake.Wait()
	}
}

// open prepares the connection: it performs the TLS handshake or obtains raw socket access, then
// calls Config.Opened.
func (c *Conn) open() error {
	if tc, ok := c.nc.(*tls.Conn); ok {
		c.phase.Store(phaseFrame)
		ctx, cancel := context.WithTimeout(context.Background(), c.srv.cfg.StallTimeout)
		err := tc.HandshakeContext(ctx)
		cancel()
		c.phase.Store(phaseBusy)
		if err != nil {
			return handshakeError(err)
		}
	} else {
		c.sock = rawSocket(c.nc)
	}
	if c.sock != nil {
		c.rd.readFn = c.readSocket
	}
	if f := c.srv.cfg.Opened; f != nil {
		return f(c)
	}
	return nil
}

// readLoop reads and starts requests until the connection fails, closes or drains.
func (c *Conn) readLoop() error {
	for {
		if err := c.gate(); err != nil {
			return err
		}
		r, err := c.next()
		if err != nil {
			return err
		}
		if c.rd.pending++; c.rd.pending > maxUnflushed || len(r.Body) >= heavyRequest {
			c.rd.pending = 0
			c.flush()
		}
		if err := c.start(r); err != nil {
			r.Release()
			r.free()
			return err
		}
		c.srv.stats.request(r)
		if c.Meter != nil {
			c.Meter.Received(r, lengthSize+c.rd.last)
		}
		c.srv.cfg.Handler.Serve(r)
	}
}

// next reads one frame and returns it as a request.
func (c *Conn) next() (*Request, error) {
	f, err := c.begin()
	if err != nil {
		return nil, err
	}
	frame, payload, err := c.receive(&f)
	r, _ := c.srv.requests.Get().(*Request)
	if r == nil {
		r = new(Request)
	}
	r.conn = c
	r.frame = frame
	r.grant = f.grant
	if err == nil {
		err = r.parse(payload)
	}
	if err != nil {
		r.Release()
		r.free()
		return nil, err
	}
	return r, nil
}

// parse fills in the request from its frame.
func (r *Request) parse(payload []byte) error {
	c := r.conn
	if c.bare.Load() {
		r.Key = rawFrameKey
		r.Version = -1
		r.Body = payload
		return nil
	}
	h, body, err := parseHeader(payload)
	if err != nil {
		return err
	}
	r.Key = h.key
	r.Version = h.version
	r.CorrelationID = h.correlation
	r.Body = body
	if h.clientID == nil {
		return nil
	}
	if c.rd.client == nil || *c.rd.client != string(h.clientID) {
		id := java.String(h.clientID)
		c.rd.client = &id
	}
	r.ClientID = c.rd.client
	return nil
}

// begin waits for a frame's prefix, validates its size and reserves memory for it. On return, the
// buffered bytes start with the frame's length field.
func (c *Conn) begin() (f pendingFrame, err error) {
	rd := &c.rd
	for rd.buffered() < lengthSize {
		if err := c.fill(); err != nil {
			return f, err
		}
	}
	size := int32(binary.BigEndian.Uint32(rd.in.b[rd.r:]))
	if size < 0 || size > c.maxFrame.Load() {
		return f, otherProtocol(rd.in.b[rd.r:],
			fmt.Errorf("%w: length %d is outside the range 0 to %d (socket.request.max.bytes, "+
				"or sasl.server.max.receive.size before authentication)", ErrMalformed, size, c.maxFrame.Load()))
	}
	f.n = int(size)
	f.factor = 1
	key := rawFrameKey
	if !c.bare.Load() {
		if size < minPayload {
			return f, fmt.Errorf("%w: length %d is below the minimum request size %d", ErrMalformed, size, minPayload)
		}
		for rd.buffered() < prefixSize {
			if err := c.fill(); err != nil {
				return f, err
			}
		}
		key = int16(binary.BigEndian.Uint16(rd.in.b[rd.r+lengthSize:]))
		version := int16(binary.BigEndian.Uint16(rd.in.b[rd.r+lengthSize+2:]))
		if bound := c.srv.cfg.MaxRequest; bound != nil {
			if maxN := bound(c, key, version); int64(size) > maxN {
				if maxN == 0 {
					return f, otherProtocol(rd.in.b[rd.r:], ErrUnauthenticated)
				}
				return f, otherProtocol(rd.in.b[rd.r:],
					fmt.Errorf("%w: request with API key %d version %d is too large: %d bytes, the limit is %d",
						ErrMalformed, key, version, size, maxN))
			}
		}
		switch key {
		case keyProduce:
		case keyFetch:
			f.factor = fetchFactor
		case keyAuthenticate:
			f.factor = 2 // the body is a single byte array, which is copied once
		default:
			f.factor = DecodeFactor
		}
	}
	if err := c.waitBeforeBody(key); err != nil {
		return f, err
	}
	return f, c.admit(&f, rd.buffered()-lengthSize)
}

// fill flushes the completed responses, then reads at least one more byte into the scratch buffer.
func (c *Conn) fill() error {
	c.rd.pending = 0
	c.flush()
	phase := phaseFrame
	if c.rd.buffered() == 0 {
		phase = phaseIdle
	}
	c.phase.Store(phase)
	n, err := c.readScratch()
	c.phase.Store(phaseBusy)
	c.progress.Add(1)
	c.rd.w += n
	if n > 0 {
		return nil
	}
	return c.readError(err)
}

// readBuffer returns the slice for the next read into the scratch buffer. While frames are waiting
// for the budget, it keeps read-ahead small.
func (c *Conn) readBuffer() []byte {
	return c.rd.readBuffer(&c.srv.pool, c.srv.cfg.Budget.Waiting() > 0)
}

// readScratch reads into the scratch buffer, after the buffered bytes.
func (c *Conn) readScratch() (int, error) {
	rd := &c.rd
	if c.sock != nil {
		rd.dst = nil
		if err := c.sock.Read(rd.readFn); err != nil {
			return 0, err
		}
		return rd.n, rd.err
	}
	if rd.buffered() > 0 {
		return c.nc.Read(c.readBuffer())
	}
	rd.shrink(&c.srv.pool)
	if rd.wait == nil {
		rd.wait = make([]byte, waitSize)
	}
	n, err := c.nc.Read(rd.wait)
	if n > 0 {
		copy(c.readBuffer(), rd.wait[:n])
	}
	return n, err
}

// readBody fills p with the rest of a frame, or of its reserved part. Because the memory is already
// reserved, the peer must send a substantial part of p, not just one byte, within each stall
// timeout. That timeout is shorter while other frames wait for memory.
func (c *Conn) readBody(p []byte) error {
	rd := &c.rd
	rd.pending = 0
	c.flush()
	if rd.buffered() == 0 {
		rd.shrink(&c.srv.pool)
	}
	c.progress.Add(1) // time spent waiting for memory does not count against the peer
	c.phase.Store(phaseBody)
	defer c.phase.Store(phaseBusy)
	step := max(len(p)/32, 4<<10)
	for got := 0; len(p) > 0; {
		var n int
		var err error
		if c.sock != nil {
			rd.dst = p
			if err = c.sock.Read(rd.readFn); err == nil {
				n = rd.n
				err = rd.err
			}
			rd.dst = nil
		} else {
			n, err = c.nc.Read(p)
		}
		if n <= 0 {
			if err == nil || errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF
			}
			return c.readError(err)
		}
		p = p[n:]
		if got += n; got >= step || len(p) == 0 {
			got = 0
			c.progress.Add(1)
		}
	}
	return nil
}

// readError returns the error to report for a read that returned no data.
func (c *Conn) readError(err error) error {
	if err == nil {
		err = io.EOF
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	// Shutdown interrupted the read. The reader exits once all responses are written.
	c.rd.shrink(&c.srv.pool)
	return c.gate()
}
