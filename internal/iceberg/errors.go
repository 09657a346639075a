package iceberg

import (
	"errors"
	"fmt"
)

// The classes of error that callers act on. Test for them with errors.Is.
var (
	// ErrConflict means that the table has changed since it was loaded, and that the commit changed nothing.
	ErrConflict = errors.New("commit conflict")
	// ErrCommitUnknown means that a commit may have taken effect, or may still do so. Its files must be kept.
	ErrCommitUnknown = errors.New("the outcome of the commit is unknown")
	// ErrInvalid means that a request or a file violates the table format, or uses an unsupported part of it.
	ErrInvalid = errors.New("invalid request")
	// ErrUnavailable means that a request changed nothing, and may succeed later.
	ErrUnavailable = errors.New("the catalog is unavailable")

	ErrNoSuchTable     = errors.New("table does not exist")
	ErrNoSuchNamespace = errors.New("namespace does not exist")
	ErrAlreadyExists   = errors.New("already exists")
)

// An invalidError is an ErrInvalid that does not repeat the class in its message.
type invalidError struct{ error }

func (invalidError) Is(target error) bool { return target == ErrInvalid }

func invalid(format string, args ...any) error {
	return invalidError{fmt.Errorf(format, args...)}
}

// A conflictError is an ErrConflict whose message starts as that of Iceberg's own catalogs.
type conflictError struct{ error }

func (conflictError) Is(target error) bool { return target == ErrConflict }

func conflict(format string, args ...any) error {
	return conflictError{fmt.Errorf(format, args...)}
}
