package command

import (
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
)

// usageError marks an invalid command line, which exits with code 2.
type usageError struct{ error }

// exitError is an error with a specific exit code, which the command's help documents.
type exitError struct {
	code int
	error
}

// ExitCode returns the exit code of a command that has failed with err.
func ExitCode(err error) int {
	if errors.As(err, new(usageError)) || errors.As(err, new(admin.ArgumentError)) ||
		errors.As(err, new(*output.UnknownFieldError)) {
		return 2
	}
	if own := (exitError{}); errors.As(err, &own) {
		return own.code
	}
	return 1
}

// UsageErrorf returns an error that exits with code 2.
func UsageErrorf(format string, a ...any) error { return usageError{fmt.Errorf(format, a...)} }

// UsageError marks err as the result of an invalid command line, which exits with code 2.
func UsageError(err error) error { return usageError{err} }

// ExitError returns err with an exit code, which the command's help must document.
func ExitError(code int, err error) error { return exitError{code, err} }
