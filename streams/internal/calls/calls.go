// Package calls runs the function of a streams.Call step on other goroutines: several calls at once, the calls for one
// key in turn, and each until it succeeds. It knows nothing of stores or transactions. Package graph keeps the
// unfinished records in a store, and emits the results.
//
// To run the main tests of this package:
//
//	go test ./streams -run Call
package calls

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sys/retry"
)

// Settings are streams.CallOptions with their defaults.
type Settings struct {
	Concurrency, Attempts        int
	Timeout, Backoff, MaxBackoff time.Duration
}

// A Func makes one attempt for a record.
type Func func(context.Context, *topology.Record) (any, error)

type permanent struct{ error }

func (p permanent) Unwrap() error { return p.error }

// Permanent marks an error that is not retried.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanent{err}
}

// A Panic is the failure of a Func that has panicked.
type Panic struct{ error }

// A Call is the work for one record.
type Call struct {
	Record topology.Record
	// Label names the record in messages.
	Label fmt.Stringer
	// Result and Err may be read once Done returns true.
	Result any
	Err    error

	done atomic.Bool
	next *Call // the next call with the same key; guarded by Runner.mu
}

// Done reports whether the call has its result or its final error.
func (c *Call) Done() bool { return c.done.Load() }

// Config describes a Runner.
type Config struct {
	Settings
	Func Func
	// Slots has the capacity Concurrency. All runners of one step in an instance share it.
	Slots chan struct{}
	// Running counts the goroutines.
	Running *sync.WaitGroup
	// Wake is called when a call is done, and Report with each error that is retried.
	Wake   func()
	Report func(error)
}

// A Runner runs the calls of one task. One goroutine at a time calls its methods.
type Runner struct {
	cfg    Config
	ctx    context.Context
	cancel context.CancelFunc

	mu   sync.Mutex
	last map[string]*Call // for each key with unfinished calls, the latest call
}

// NewRunner returns a Runner, which the caller must close.
func NewRunner(cfg Config) *Runner {
	r := &Runner{cfg: cfg, last: map[string]*Call{}}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// Close ends the contexts of the calls. It does not wait for them, because a function may ignore its context.
func (r *Runner) Close() { r.cancel() }

// Start runs a call as soon as the earlier calls with its key have finished. A null key waits for nothing.
func (r *Runner) Start(c *Call) {
	if c.Record.Key != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		previous := r.last[string(c.Record.Key)]
		r.last[string(c.Record.Key)] = c
		if previous != nil {
			previous.next = c
			return
		}
	}
	r.cfg.Running.Go(func() { r.runFrom(c) })
}

// Skip lets the calls after a failed call go on. They wait until the error policy has decided, because a policy that
// stops the application must not let a later record of the key take effect first.
func (r *Runner) Skip(failed *Call) {
	if next := r.successor(failed); next != nil {
		r.cfg.Running.Go(func() { r.runFrom(next) })
	}
}

// successor returns the call that follows a finished call for its key, or nil.
func (r *Runner) successor(c *Call) *Call {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.next == nil && c.Record.Key != nil {
		delete(r.last, string(c.Record.Key))
	}
	return c.next
}

// runFrom runs a call and its successors.
func (r *Runner) runFrom(c *Call) {
	for c != nil {
		result, err := r.attempts(c)
		if r.ctx.Err() != nil {
			return
		}
		c.Result = result
		c.Err = err
		c.done.Store(true)
		r.cfg.Wake()
		if err != nil {
			return
		}
		c = r.successor(c)
	}
}

func (r *Runner) attempts(c *Call) (any, error) {
	for attempt := range retry.Doubling(r.cfg.Backoff, r.cfg.MaxBackoff).Times(r.cfg.Attempts).Loop(r.ctx) {
		result, err := r.attempt(c)
		switch {
		case err == nil || r.ctx.Err() != nil || errors.As(err, new(permanent)) || errors.As(err, new(Panic)):
			return result, err
		case attempt.IsLast():
			return nil, fmt.Errorf("attempt %d of %[1]d: %w", attempt.Number, err)
		}
		r.cfg.Report(fmt.Errorf("%v: attempt %d: %w", c.Label, attempt.Number, err))
	}
	return nil, r.ctx.Err()
}

// attempt holds a slot only while the function runs, so that keys which keep failing do not starve other keys.
func (r *Runner) attempt(c *Call) (_ any, err error) {
	select {
	case r.cfg.Slots <- struct{}{}:
		defer func() { <-r.cfg.Slots }()
	case <-r.ctx.Done():
	}
	if err := r.ctx.Err(); err != nil {
		return nil, err
	}
	defer func() {
		if cause := recover(); cause != nil {
			err = Panic{fmt.Errorf("panic: %v\n\n%s", cause, debug.Stack())}
		}
	}()
	ctx, cancel := context.WithTimeout(r.ctx, r.cfg.Timeout)
	defer cancel()
	return r.cfg.Func(ctx, &c.Record)
}
