package destructive

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/iolock"
)

// Events occur on a log's writer and during recovery, where a sync of the history would delay appends and starts.
// Record therefore changes only memory, and sets a timer for a flush, which saves all events so far with one sync.

const (
	// routineDelay is how long a routine event waits for its flush, so that a check of retention causes one.
	routineDelay = 5 * time.Second
	// flushInterval is the least time between two flushes. Any other event is flushed as soon as that allows.
	flushInterval = time.Second
	// retryDelay is the time until a history that could not be saved is saved again.
	retryDelay = time.Minute

	// linesPerFlush is how many events of a kind are logged between two flushes. The flush sums up the others, which
	// are logged at the level DEBUG. Abnormal events have no limit.
	linesPerFlush = 20
)

// A Recorder logs the events of one node, and keeps their History. It is safe for concurrent use. Record does nothing
// on a nil Recorder.
type Recorder struct {
	log *slog.Logger
	now func() time.Time

	// flushing is held across the I/O of a flush, and acquired before mu.
	flushing iolock.Mutex

	mu      sync.Mutex
	history History
	lines   map[Kind]lines // since the last flush
	file    *File          // nil before Open and after Close
	running bool           // see stored.Running
	unsaved bool
	closed  bool
	timer   *time.Timer // of the next flush, or nil
	due     time.Time   // when timer fires
	flushed time.Time
}

// lines counts the events of a kind.
type lines struct {
	logged, omitted int
	omittedBytes    int64
}

// NewRecorder returns a Recorder that has no file yet. now provides the times of the entries.
func NewRecorder(log *slog.Logger, now func() time.Time) *Recorder {
	return &Recorder{log: log, now: now}
}

// Record logs an event and adds it to the history. It does not wait for the disk.
func (r *Recorder) Record(e Event) {
	if r == nil {
		return
	}
	d := e.Kind.Definition()
	level := d.Class.level()
	r.mu.Lock()
	r.history.Add(e, r.now())
	r.unsaved = true
	if d.Class != Abnormal && !r.countLocked(e) {
		level = slog.LevelDebug
	}
	if d.Class == Routine {
		r.flushAfterLocked(routineDelay)
	} else {
		r.flushAfterLocked(flushInterval - time.Since(r.flushed))
	}
	r.mu.Unlock()
	r.log.Log(context.Background(), level, d.What, e.attributes()...)
}

func (c Class) level() slog.Level {
	if c == Routine || c == Expected {
		return slog.LevelInfo
	}
	return slog.LevelWarn
}

func (e Event) attributes() []any {
	attrs := []any{"event", string(e.Kind)}
	switch r := e.Range; {
	case r != nil:
		attrs = append(attrs, "partition", model.TopicPartition{Topic: e.Topic, Partition: r.Partition}.String())
		if r.To > 0 {
			attrs = append(attrs, "first_offset", int64(r.From))
		}
		if r.To > r.From {
			attrs = append(attrs, "last_offset", int64(r.To-1))
		}
	case e.Topic != "":
		attrs = append(attrs, "topic", e.Topic)
	}
	if e.Bytes > 0 {
		attrs = append(attrs, "bytes", e.Bytes)
	}
	if e.Why != "" {
		attrs = append(attrs, "why", e.Why)
	}
	if e.By != "" {
		attrs = append(attrs, "principal", e.By)
	}
	return attrs
}

// countLocked counts an event, and reports whether it gets its own log line.
func (r *Recorder) countLocked(e Event) bool {
	if r.lines == nil {
		r.lines = make(map[Kind]lines)
	}
	n := r.lines[e.Kind]
	logged := n.logged < linesPerFlush
	if logged {
		n.logged++
	} else {
		n.omitted++
		n.omittedBytes += e.Bytes
	}
	r.lines[e.Kind] = n
	return logged
}

// flushAfterLocked makes sure that a flush starts within the delay.
func (r *Recorder) flushAfterLocked(delay time.Duration) {
	due := time.Now().Add(max(delay, 0))
	// A timer that cannot be stopped has fired, and its flush has yet to read the history.
	if r.closed || r.timer != nil && (!due.Before(r.due) || !r.timer.Stop()) {
		return
	}
	r.due = due
	r.timer = time.AfterFunc(delay, r.Flush)
}

// Flush logs the sums of the events that got no line, and saves the history if it has changed.
func (r *Recorder) Flush() {
	r.flushing.Lock()
	defer r.flushing.Unlock()
	r.mu.Lock()
	if r.timer != nil {
		r.timer.Stop()
		r.timer = nil
	}
	r.flushed = time.Now()
	counts := r.lines
	r.lines = nil
	file := r.file
	var content *stored
	if r.unsaved && file != nil {
		r.unsaved = false
		content = &stored{Running: r.running, Entries: r.history.Entries()}
	}
	r.mu.Unlock()

	r.logOmitted(counts)
	if content == nil {
		return
	}
	if err := file.write(*content); err != nil {
		// The node reports a full or failing disk itself.
		r.log.Debug("cannot save the history of destructive events", "file", file.path(), "error", err)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.unsaved = true
		r.flushAfterLocked(retryDelay)
	}
}

func (r *Recorder) logOmitted(counts map[Kind]lines) {
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		if n := counts[kind]; n.omitted > 0 {
			d := kind.Definition()
			r.log.Log(context.Background(), d.Class.level(), d.What,
				"event", string(kind), "further_events", n.omitted, "bytes", n.omittedBytes)
		}
	}
}

// Entries returns a copy of the history, oldest first.
func (r *Recorder) Entries() []Entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.history.Entries()
}
