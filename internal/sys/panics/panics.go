// Package panics turns a panic into an error of the work that it interrupts, so that the process goes on. A query
// or a stream application may run inside a broker.
package panics

import (
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
)

// Error is a recovered panic.
type Error struct {
	Cause any
	Place string // the file and line that panicked
}

func (e *Error) Error() string {
	return fmt.Sprintf("internal error at %s: %v; this is a bug in Ottla, please report it", e.Place, e.Cause)
}

// Recover stores a panic in err, as an *Error. It must be deferred directly.
func Recover(err *error) {
	if cause := recover(); cause != nil {
		*err = errorOf(cause)
	}
}

// Call returns the error of f, or its panic.
func Call(f func() error) (err error) {
	defer Recover(&err)
	return f()
}

// errorOf must be called by the deferred function that has recovered the cause.
func errorOf(cause any) *Error {
	if passedOn, ok := cause.(*Error); ok {
		return passedOn
	}
	const ownFrames = 3 // runtime.Callers, this function and its caller
	var callers [16]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(ownFrames, callers[:])])
	frame, more := frames.Next()
	for more && strings.HasPrefix(frame.Function, "runtime.") {
		frame, more = frames.Next()
	}
	return &Error{Cause: cause, Place: fmt.Sprintf("%s:%d", filepath.Base(frame.File), frame.Line)}
}

// Group is a sync.WaitGroup that passes a panic of its goroutines on to the one that waits for them.
type Group struct {
	running sync.WaitGroup
	first   atomic.Pointer[Error]
}

// Go calls f in a new goroutine.
func (g *Group) Go(f func()) {
	g.running.Go(func() {
		defer func() {
			if cause := recover(); cause != nil {
				g.first.CompareAndSwap(nil, errorOf(cause))
			}
		}()
		f()
	})
}

// Wait waits for the goroutines, and then panics with an *Error if one of them has panicked.
func (g *Group) Wait() {
	g.running.Wait()
	if first := g.first.Load(); first != nil {
		panic(first)
	}
}
