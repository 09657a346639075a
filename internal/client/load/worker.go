package load

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// job builds a worker's requests and parses their responses. next and handleResponse are called
// from different goroutines, but never concurrently for the same request.
type job interface {
	// next appends the start of the next request, including its length prefix, to head. It also
	// returns the rest of the request, which is shared and must not be modified.
	next(head []byte, due time.Duration) (frame, body []byte)
	// handleResponse parses the response to the oldest in-flight request.
	handleResponse(payload []byte) (counts, error)
	// end receives the scheduled times of the requests that got no response.
	end(inFlight []time.Duration)
}

// counts is the amount of data that one request transferred.
type counts struct {
	records int64
	bytes   int64 // record batch bytes on the wire
}

// worker runs a job on one connection.
type worker struct {
	t     *recorder
	conn  net.Conn
	job   job
	pacer *pacer
	depth int
	// noAck is the data counted for each request with acks=0, which gets no response. It is nil for
	// other requests.
	noAck *counts

	mu       sync.Mutex
	inFlight []time.Duration // scheduled times of the in-flight requests, oldest first
	sent     bool            // the writer has sent its last request

	slotFree wakeup.Signal // signalled when fewer than depth requests may be in flight
	work     wakeup.Signal // signalled when a response may be pending
}

func newWorker(t *recorder, conn net.Conn, j job, c *pacer, depth int) *worker {
	return &worker{
		t:        t,
		conn:     conn,
		job:      j,
		pacer:    c,
		depth:    depth,
		slotFree: wakeup.New(),
		work:     wakeup.New(),
	}
}

// run sends requests until the run ends, and waits for all responses. The first error stops both
// the reader and the writer.
func (l *worker) run(ctx context.Context) error {
	both, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	defer context.AfterFunc(both, func() { _ = l.conn.SetDeadline(time.Unix(1, 0)) })()
	var reader sync.WaitGroup
	reader.Go(func() {
		if err := l.read(both); err != nil {
			fail(err)
		}
	})
	if err := l.write(both); err != nil {
		fail(err)
	}
	l.mu.Lock()
	l.sent = true
	l.mu.Unlock()
	l.work.Raise()
	reader.Wait()
	l.job.end(l.inFlight)
	l.pacer.missed()
	if ctx.Err() != nil {
		return nil // any error was caused by the cancellation
	}
	return context.Cause(both)
}

// untimed is a placeholder for the scheduled send time of data whose latency is not recorded.
const untimed = -1

// maxPerWrite is the maximum number of requests in one socket write.
const maxPerWrite = 64

// write sends each request once it is due and an in-flight slot is free. Requests that are ready
// together share one socket write.
func (l *worker) write(ctx context.Context) error {
	var heads []byte
	frames := make(net.Buffers, 0, 2*maxPerWrite)
	for {
		due, ok := l.pacer.next(ctx)
		if !ok {
			return nil
		}
		slots := l.await(ctx)
		if slots == 0 {
			l.t.recordUnanswered(due)
			return nil
		}
		if l.pacer.every == 0 {
			due = l.t.now() // without a fixed rate, waiting for a slot does not count as latency
		}
		heads = heads[:0]
		frames = frames[:0]
		n := 0
		for {
			at := len(heads)
			var body []byte
			l.start(due)
			heads, body = l.job.next(heads, due)
			frames = append(frames, heads[at:len(heads):len(heads)])
			if len(body) > 0 {
				frames = append(frames, body)
			}
			if n++; n == min(slots, maxPerWrite) || !l.pacer.ready() {
				break
			}
			if due, ok = l.pacer.next(ctx); !ok {
				break
			}
		}
		l.work.Raise()
		all := frames // a copy, because WriteTo modifies the slice
		if _, err := all.WriteTo(l.conn); err != nil {
			return fmt.Errorf("writing to %s: %w", l.conn.RemoteAddr(), err)
		}
		if l.noAck != nil {
			for range n {
				l.t.add(untimed, l.t.now(), *l.noAck)
			}
		}
	}
}

// start records a request as in flight before it is sent.
func (l *worker) start(due time.Duration) {
	if l.noAck != nil {
		return
	}
	l.mu.Lock()
	l.inFlight = append(l.inFlight, due)
	l.mu.Unlock()
}

// await waits for a free in-flight slot and returns the number of free slots, or 0 if ctx is
// cancelled.
func (l *worker) await(ctx context.Context) int {
	for {
		l.mu.Lock()
		slots := l.depth - len(l.inFlight)
		l.mu.Unlock()
		if slots > 0 {
			return slots
		}
		select {
		case <-l.slotFree:
		case <-ctx.Done():
			return 0
		}
	}
}

// read processes responses until every request has one.
func (l *worker) read(ctx context.Context) error {
	const largest = 1 << 30
	in := wire.NewFrameReader(l.conn, largest)
	for l.expects(ctx) {
		payload, err := in.Next()
		if err != nil {
			return fmt.Errorf("reading from %s: %w", l.conn.RemoteAddr(), err)
		}
		at := l.t.now()
		transferred, err := l.job.handleResponse(payload)
		if err != nil {
			return err
		}
		l.mu.Lock()
		due := l.inFlight[0]
		l.inFlight = l.inFlight[:copy(l.inFlight, l.inFlight[1:])]
		l.mu.Unlock()
		l.t.add(due, at, transferred)
		if in.Buffered() == 0 { // process all buffered responses first, so that the writer can batch more requests
			l.slotFree.Raise()
		}
	}
	return nil
}

// expects waits until a request is in flight. It returns false if no more responses will arrive.
func (l *worker) expects(ctx context.Context) bool {
	for {
		l.mu.Lock()
		some := len(l.inFlight) > 0
		end := l.sent
		l.mu.Unlock()
		if some || end {
			return some
		}
		select {
		case <-l.work:
		case <-ctx.Done():
			return false
		}
	}
}
