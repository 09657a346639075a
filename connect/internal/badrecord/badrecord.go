// Package badrecord applies a sink's own error properties, such as behavior.on.error, to a record
// that it cannot write. Those properties decide whether the task fails; errors.tolerance only
// decides whether a skipped record also reaches the dead-letter topic. A Handler is safe for
// concurrent use.
//
// To run the main tests of this package:
//
//	go test ./connect/transform ./connect/httpsink ./connect/opensearch
package badrecord

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"ottla.dev/ottla/connect"
)

// Handler fails a task or skips a record, and counts the skipped ones.
type Handler struct {
	env  connect.Env
	task connect.SinkTask

	mu      sync.Mutex
	skipped int
	last    string
}

// New returns the handler of a task.
func New(env connect.Env, task connect.SinkTask) *Handler { return &Handler{env: env, task: task} }

func tolerant(cfg connect.Config) bool {
	return strings.EqualFold(strings.TrimSpace(cfg.WithPrefix("errors.")["tolerance"]), "all")
}

// HasDeadLetters reports whether the worker writes rejected records to a dead-letter topic.
func HasDeadLetters(cfg connect.Config) bool {
	return tolerant(cfg) && strings.TrimSpace(cfg.WithPrefix("errors.")["deadletterqueue.topic.name"]) != ""
}

// Fail returns the error with which Put must end. It names the record's position.
func (h *Handler) Fail(ctx context.Context, r *connect.SinkRecord, cause error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !tolerant(h.env.Config) {
		if err := h.task.Reject(ctx, r, cause); err != nil {
			return err // the status shows the position in a member of its own
		}
	}
	return fmt.Errorf("record %v: %w", r.Origin, cause)
}

// Skip drops a record, and writes it to the dead-letter topic if there is one.
func (h *Handler) Skip(ctx context.Context, r *connect.SinkRecord, cause error, log bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if HasDeadLetters(h.env.Config) {
		if err := h.task.Reject(ctx, r, cause); err != nil {
			return err
		}
	}
	message := Message(h.task, r, cause)
	if log {
		h.env.Log.Warn("skipping a record", "record", r.Origin.String(), "error", message)
	}
	h.skipped++
	h.last = fmt.Sprintf("%v: %.500s", r.Origin, message)
	return nil
}

// Message returns the error about a record for a log or a status, whose readers may not see the record's values.
func Message(task connect.SinkTask, r *connect.SinkRecord, cause error) string {
	if worker, ok := task.(interface {
		HideValues(*connect.SinkRecord, error) string
	}); ok {
		return worker.HideValues(r, cause)
	}
	return cause.Error()
}

// Progress returns the gauge of skipped records and, if they are stored nowhere, a warning.
func (h *Handler) Progress() connect.Progress {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := connect.Progress{Gauges: map[string]float64{"skipped_records": float64(h.skipped)}}
	if h.skipped > 0 && !HasDeadLetters(h.env.Config) {
		p.Warnings = []string{fmt.Sprintf("%d records were skipped, most recently %s; to keep such records, "+
			"set errors.tolerance=all and errors.deadletterqueue.topic.name", h.skipped, h.last)}
	}
	return p
}
