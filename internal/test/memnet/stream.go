package memnet

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// maxBuffer is the number of bytes that a stream buffers before its writer blocks.
const maxBuffer = 64 << 10

// stream is one direction of a connection.
//
//	writer ─▶ [ arrived | in flight ] ─▶ reader      at most maxBuffer
//
// If the link is not cut and has no delay, bytes arrive as soon as they are written.
type stream struct {
	delay func() time.Duration // returns the latency of data sent now; nil means no delay

	mu   sync.Mutex
	wake *sync.Cond // uses mu; every state change wakes the reader and the writers

	ring    []byte // ring buffer; grows on demand up to maxBuffer
	head    int    // index of the first byte in ring
	size    int    // number of bytes in ring
	arrived int    // number of those bytes that the reader may read; ≤ size
	writing bool   // a Write is in progress; other writes must not interleave with it

	cut     bool    // the link is cut towards the reader
	cutBack bool    // the link is cut towards the writer
	sent    signals // FIN and RST events that either end has sent
	landed  signals // sent events whose network delay has elapsed
	seen    signals // events whose delay has elapsed and that no network partition blocks

	taken  int64    // total bytes consumed by the reader
	due    int64    // total bytes whose delay has elapsed; used only if delay is set
	flight []packet // packets that are still delayed, in order
	timer  *time.Timer

	readerClosed  bool // the reader has closed its end, whether or not the writer has seen it
	writerClosed  bool // the writer has closed its end, whether or not the reader has seen it
	readDeadline  deadline
	writeDeadline deadline
}

// signals are a stream's control events, like TCP's FIN and RST flags.
type signals struct {
	fin          bool // writer → reader: end of stream
	reset        bool // writer → reader: end of stream with an error
	readerClosed bool // reader → writer: the reader has closed
}

// packet is the data and signals sent at one instant over a delayed link.
type packet struct {
	at      time.Time // arrival time
	bytes   int64     // stream position after its last byte
	signals signals
}

// deadline is the time from which reads, or writes, fail.
type deadline struct {
	at    time.Time // zero means no deadline
	timer *time.Timer
}

func (d *deadline) passed() bool { return !d.at.IsZero() && time.Until(d.at) <= 0 }

func newStream() *stream {
	s := &stream{}
	s.wake = sync.NewCond(&s.mu)
	return s
}

// sendLocked transmits the new bytes in ring and the new signals in sent, and wakes blocked
// callers.
func (s *stream) sendLocked() {
	if s.delay == nil {
		s.landed = s.sent
	} else {
		at := time.Now().Add(max(0, s.delay()))
		if n := len(s.flight); n > 0 && s.flight[n-1].at.After(at) {
			at = s.flight[n-1].at // never overtake an earlier packet
		}
		s.flight = append(s.flight, packet{at, s.taken + int64(s.size), s.sent})
		s.landLocked()
	}
	s.deliverLocked()
}

// landLocked removes the packets whose delay has elapsed from flight, and sets the timer for the
// next one.
func (s *stream) landLocked() {
	k := 0
	for k < len(s.flight) && time.Until(s.flight[k].at) <= 0 {
		s.due = s.flight[k].bytes
		s.landed = s.flight[k].signals
		k++
	}
	s.flight = s.flight[:copy(s.flight, s.flight[k:])]
	if len(s.flight) == 0 {
		return
	}
	left := time.Until(s.flight[0].at)
	if s.timer == nil {
		s.timer = time.AfterFunc(left, s.land)
		return
	}
	s.timer.Reset(left)
}

func (s *stream) land() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.landLocked()
	s.deliverLocked()
}

// deliverLocked delivers the bytes and close events that are neither delayed nor blocked by a
// network partition, and wakes blocked callers.
func (s *stream) deliverLocked() {
	if !s.cut {
		s.arrived = s.size
		if s.delay != nil {
			s.arrived = min(s.size, int(s.due-s.taken))
		}
		s.seen.fin = s.landed.fin
		s.seen.reset = s.landed.reset
	}
	if !s.cutBack {
		s.seen.readerClosed = s.landed.readerClosed
	}
	s.wake.Broadcast()
}

func (s *stream) setCut(cut, back bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cut == cut && s.cutBack == back {
		return
	}
	s.cut = cut
	s.cutBack = back
	s.deliverLocked()
}

func (s *stream) read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		switch {
		case s.readerClosed:
			return 0, net.ErrClosed
		case s.readDeadline.passed():
			return 0, os.ErrDeadlineExceeded
		case len(p) == 0:
			return 0, nil
		case s.arrived > 0:
			return s.takeLocked(p), nil
		case s.seen.reset:
			return 0, os.NewSyscallError("read", syscall.ECONNRESET)
		case s.seen.fin:
			return 0, io.EOF
		}
		s.wake.Wait()
	}
}

// takeLocked moves arrived bytes to p.
func (s *stream) takeLocked(p []byte) int {
	p = p[:min(len(p), s.arrived)]
	n := copy(p, s.ring[s.head:])
	copy(p[n:], s.ring)
	if s.head += len(p); s.head >= len(s.ring) {
		s.head -= len(s.ring)
	}
	s.size -= len(p)
	s.arrived -= len(p)
	s.taken += int64(len(p))
	if s.size == 0 {
		s.head = 0
	}
	s.wake.Broadcast()
	return len(p)
}

func (s *stream) write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.waitLocked(func() bool { return !s.writing }); err != nil {
		return 0, err
	}
	s.writing = true
	defer func() {
		s.writing = false
		s.wake.Broadcast()
	}()
	n := 0
	for n < len(p) {
		if err := s.waitLocked(func() bool { return s.size < maxBuffer }); err != nil {
			return n, err
		}
		n += s.putLocked(p[n:])
		s.sendLocked()
	}
	return n, nil
}

// waitLocked blocks until ready returns true. It returns an error if writing can no longer succeed.
func (s *stream) waitLocked(ready func() bool) error {
	for {
		switch {
		case s.writerClosed:
			return net.ErrClosed
		case s.writeDeadline.passed():
			return os.ErrDeadlineExceeded
		case s.sent.fin:
			return os.NewSyscallError("write", syscall.EPIPE)
		case s.seen.readerClosed:
			return os.NewSyscallError("write", syscall.ECONNRESET)
		case ready():
			return nil
		}
		s.wake.Wait()
	}
}

// putLocked copies as much of p into the ring as fits, and returns the number of bytes copied.
func (s *stream) putLocked(p []byte) int {
	p = p[:min(len(p), maxBuffer-s.size)]
	if need := s.size + len(p); need > len(s.ring) {
		ring := make([]byte, min(maxBuffer, max(512, 2*len(s.ring), need)))
		n := copy(ring[:s.size], s.ring[s.head:])
		copy(ring[n:s.size], s.ring)
		s.ring = ring
		s.head = 0
	}
	tail := s.head + s.size
	if tail >= len(s.ring) {
		tail -= len(s.ring)
	}
	n := copy(s.ring[tail:], p)
	copy(s.ring, p[n:])
	s.size += len(p)
	return len(p)
}

// finish sends the end of the stream. It returns false if the writer has already closed.
func (s *stream) finish() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.writerClosed {
		return false
	}
	s.sent.fin = true
	s.sendLocked()
	return true
}

// closeWriter closes the writing end. If reset is true, the bytes in flight are discarded and the
// reader gets an error instead of io.EOF.
func (s *stream) closeWriter(reset bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writerClosed = true
	s.sent.fin = true
	if reset {
		s.sent.reset = true
		s.size = s.arrived
	}
	s.writeDeadline.stop()
	s.sendLocked()
}

// closeReader closes the reading end and reports whether delivered bytes were left unread.
func (s *stream) closeReader() (unread bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	unread = s.arrived > 0
	s.readerClosed = true
	s.sent.readerClosed = true
	s.readDeadline.stop()
	s.sendLocked()
	return unread
}

// finished reports whether both ends have closed.
func (s *stream) finished() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.readerClosed && s.writerClosed
}

// setDeadline sets the stream's read or write deadline and wakes blocked callers, which check it
// again.
func (s *stream) setDeadline(d *deadline, t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if d == &s.readDeadline && s.readerClosed || d == &s.writeDeadline && s.writerClosed {
		return net.ErrClosed
	}
	d.at = t
	left := time.Until(t)
	switch {
	case t.IsZero() || left <= 0:
		d.stop()
	case d.timer == nil:
		d.timer = time.AfterFunc(left, func() { s.expire(d) })
	default:
		d.timer.Reset(left)
	}
	s.wake.Broadcast()
	return nil
}

// expire runs when a deadline's timer fires. It wakes blocked callers, or resets the timer if the
// deadline has been extended.
func (s *stream) expire(d *deadline) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if left := time.Until(d.at); !d.at.IsZero() && left > 0 {
		d.timer.Reset(left)
		return
	}
	s.wake.Broadcast()
}

func (d *deadline) stop() {
	if d.timer != nil {
		d.timer.Stop()
	}
}
