// Package logwriter keeps a log destination that blocks from blocking the goroutines that log.
//
// A node's standard error is often a file on the disk that also holds its data, or a pipe whose
// reader writes to that disk. If the disk hangs, the node must hand over its partitions, and the
// goroutines that do so log.
package logwriter

import (
	"fmt"
	"io"
	"sync"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// writeTimeout is how long Write waits for the destination. A healthy one takes microseconds, so
	// lines are written before their callers continue, and a crash loses none.
	writeTimeout = 200 * time.Millisecond
	// flushTimeout is how long Flush waits.
	flushTimeout = 2 * time.Second
	// maxBacklog is the number of bytes that may wait for the destination.
	maxBacklog = 4 << 20
)

// Writer writes log lines in order. It has a goroutine only while a line is being written.
type Writer struct {
	to io.Writer

	mu      sync.Mutex
	backlog []byte
	dropped int           // lines that did not fit behind backlog
	drained chan struct{} // closed when all lines are written; nil if none is waiting
}

// New returns a Writer for a destination.
func New(to io.Writer) *Writer { return &Writer{to: to} }

// Write writes one line. It does not wait if the destination is still busy with earlier lines, and
// it drops the line if too many are waiting. It never fails: there is nowhere to log the error.
func (w *Writer) Write(line []byte) (int, error) {
	if drained, started := w.add(line); started {
		retry.SleepUnless(drained, writeTimeout)
	}
	return len(line), nil
}

// Flush waits a limited time for the remaining lines to be written.
func (w *Writer) Flush() {
	w.mu.Lock()
	drained := w.drained
	w.mu.Unlock()
	if drained != nil {
		retry.SleepUnless(drained, flushTimeout)
	}
}

// add appends a line to the backlog, and starts the goroutine that writes it unless that is running.
func (w *Writer) add(line []byte) (drained <-chan struct{}, started bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	full := len(w.backlog) > 0 && len(w.backlog)+len(line) > maxBacklog
	if full || w.dropped > 0 { // a shorter line must not overtake the notice of the gap
		w.dropped++
	} else {
		w.backlog = append(w.backlog, line...)
	}
	if w.drained != nil {
		return nil, false
	}
	w.drained = make(chan struct{})
	go w.drain()
	return w.drained, true
}

func (w *Writer) drain() {
	for text := w.take(); len(text) > 0; text = w.take() {
		_, _ = w.to.Write(text) // see Write
	}
}

// take returns the text to write next. If there is none, it marks the writer as idle.
func (w *Writer) take() []byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	text := w.backlog
	if w.dropped > 0 {
		text = fmt.Appendf(text, "time=%s level=WARN msg=\"log output was blocked; lines were dropped\" lines=%d\n",
			time.Now().Format(time.RFC3339), w.dropped)
	}
	w.backlog = nil
	w.dropped = 0
	if len(text) == 0 {
		close(w.drained)
		w.drained = nil
	}
	return text
}
