package audit

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/metadata/image"
)

func newWriter(log slog.Handler) *Writer {
	return New(Config{Topic: "audit", Node: 1, Image: image.Empty, Log: slog.New(log)})
}

// Write never blocks on the topic, and the queue is bounded.
func TestWriteNeverBlocks(t *testing.T) {
	w := newWriter(slog.DiscardHandler)
	text := strings.Repeat("x", 10_000)
	for range 2 * maxQueued / len(text) { // nothing drains the queue
		fmt.Fprintln(w, text)
	}
	if w.queued > maxQueued || w.queued < maxQueued-len(text) {
		t.Errorf("%d bytes wait, want nearly %d", w.queued, maxQueued)
	}
	had := w.waiting()
	lines := w.next()
	if len(lines) != maxBatch/len(text) {
		t.Errorf("%d lines are written at a time", len(lines))
	}
	w.drop(lines)
	if w.waiting() != had-len(lines) {
		t.Errorf("%d lines of %d are left after %d were written", w.waiting(), had, len(lines))
	}
	fmt.Fprintln(w, "new")
	if last := w.queue[len(w.queue)-1].text; string(last) != "new" {
		t.Errorf("there is room again, but the last line is %.100q", last)
	}
}

// logBuffer collects log output and is safe for concurrent use.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (s *logBuffer) Write(line []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(line)
}

func (s *logBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

// A missing topic is logged once and does not block shutdown.
func TestMissingTopicIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(logBuffer)
		w := newWriter(slog.NewTextHandler(log, nil))
		fmt.Fprintln(w, "line")
		go w.Run(t.Context())
		warnings := func() int {
			synctest.Wait()
			return strings.Count(log.String(), "topic audit does not exist")
		}
		time.Sleep(flushInterval * (warnAfter - 1))
		if warnings() != 0 {
			t.Errorf("it complains while the node starts: %s", log)
		}
		time.Sleep(time.Hour)
		if warnings() != 1 {
			t.Errorf("after an hour it has said:\n%s", log)
		}
		began := time.Now()
		w.Close(context.Background())
		if time.Since(began) != 0 || warnings() != 2 {
			t.Errorf("it ends after %v and has said:\n%s", time.Since(began), log)
		}
	})
}
