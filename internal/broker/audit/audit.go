// Package audit writes the authorizer's log lines, such as a denied read, to a topic (ottla.audit.topic), so that one
// consumer can follow the decisions of all nodes. The lines always go to the node's regular log as well.
//
// Auditing never blocks a request. Each line is copied into a bounded queue, or dropped and counted
// if the queue is full. Once per second, one goroutine produces the queued lines to one partition,
// as a client of its leader, and retries until they are accepted. A node's lines therefore stay in
// order, but may be duplicated after a failure.
//
// Producing to and consuming from the topic are authorized like any other request, which generates
// more audit lines. This cannot become a feedback loop: all lines of one second are written
// together and wake a consumer only once.
//
// Package node connects the authorizer's logger to a Writer.
package audit

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/metric"
)

const (
	maxQueued = 4 << 20  // limit on queued lines, in bytes; further lines are dropped
	maxBatch  = 64 << 10 // limit on the lines in one batch, in bytes; a longer line is sent alone

	flushInterval = time.Second // interval between writes
	warnAfter     = 10          // consecutive failures before a warning; writes fail at first while the cluster starts
)

// Config holds the settings and dependencies of a Writer.
type Config struct {
	Topic    string
	Node     model.NodeID // this node's ID, which selects the partition
	Listener string       // the inter-broker listener, which Dial connects to
	Dial     func(ctx context.Context, network, addr string) (net.Conn, error)
	Image    func() *image.Image
	Metrics  *metric.Registry
	Log      *slog.Logger // for the Writer's own messages
}

// Writer sends a node's audit lines to the audit topic. Write and Close may be called concurrently
// with Run.
type Writer struct {
	cfg           Config
	conns         *wire.Conns
	written, lost prometheus.Counter

	closing chan struct{} // closed by Close
	done    chan struct{} // closed when Run ends

	mu     sync.Mutex
	queue  []line
	queued int // bytes in queue
}

type line struct {
	at   time.Time
	text []byte
}

// New returns a Writer. Lines are queued until Run is called.
func New(cfg Config) *Writer {
	lines := cfg.Metrics.Counter("ottla_audit_lines_total",
		"Number of audit lines written to ottla.audit.topic, or lost because the queue was full or the topic rejected them.",
		"result")
	return &Writer{
		cfg:     cfg,
		conns:   wire.NewConns(cfg.Dial, wire.ClientConfig{ClientID: "audit", Negotiator: wire.NewNegotiator(cfg.Log)}),
		written: lines.WithLabelValues("written"),
		lost:    lines.WithLabelValues("lost"),
		closing: make(chan struct{}),
		done:    make(chan struct{}),
	}
}

// Write queues one line. It never blocks and never fails.
func (t *Writer) Write(text []byte) (int, error) {
	// The logger may reuse its buffer after Write returns, so the line is copied.
	l := line{time.Now(), bytes.Clone(bytes.TrimSuffix(text, []byte("\n")))}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.queued+len(l.text) > maxQueued {
		t.lost.Inc()
		return len(text), nil
	}
	t.queue = append(t.queue, l)
	t.queued += len(l.text)
	return len(text), nil
}

// Run writes queued lines until Close is called or ctx is done.
func (t *Writer) Run(ctx context.Context) error {
	defer close(t.done)
	defer t.conns.Close()
	tick := time.NewTicker(flushInterval)
	defer tick.Stop()
	for failures, last := 0, false; !last; {
		select {
		case <-tick.C:
		case <-t.closing:
			last = true
		case <-ctx.Done():
			return nil
		}
		err := t.flush(ctx)
		if err == nil {
			failures = 0
			continue
		}
		// Warn once for each outage, and when the node stops with lines still queued.
		if failures++; failures == warnAfter || last {
			t.cfg.Log.Warn("cannot write to the audit topic; the audit lines are still in the node's log",
				"topic", t.cfg.Topic, "error", err)
		}
	}
	return nil
}

// flush writes the lines that are queued now. Lines that arrive in the meantime may wait for the
// next flush.
func (t *Writer) flush(ctx context.Context) error {
	for left := t.waiting(); left > 0; {
		lines := t.next()
		switch err := t.send(ctx, lines); {
		case err == nil:
			t.written.Add(float64(len(lines)))
		case isFinal(err):
			// Give up on this batch, which would otherwise block all later lines.
			t.cfg.Log.Error("audit topic rejected a batch; the audit lines are still in the node's log",
				"topic", t.cfg.Topic, "lines", len(lines), "error", err)
			t.lost.Add(float64(len(lines)))
		default:
			return err // the lines stay queued for the next flush
		}
		t.drop(lines)
		left -= len(lines)
	}
	return nil
}

func (t *Writer) waiting() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.queue)
}

// next returns the lines of the next batch. They stay in the queue until drop is called.
func (t *Writer) next() []line {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := 0
	size := 0
	for ; n < len(t.queue) && (n == 0 || size+len(t.queue[n].text) <= maxBatch); n++ {
		size += len(t.queue[n].text)
	}
	return t.queue[:n]
}

// drop removes the lines returned by next from the queue.
func (t *Writer) drop(lines []line) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range lines {
		t.queued -= len(l.text)
	}
	clear(lines) // the queue's backing array would otherwise keep them alive
	t.queue = t.queue[len(lines):]
}

// Close waits for a final attempt to write the queued lines, or until ctx is done. Later lines
// appear only in the node's log. It must be called only once.
func (t *Writer) Close(ctx context.Context) {
	close(t.closing)
	select {
	case <-t.done:
	case <-ctx.Done():
	}
}
