package standbyop

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/metadata/operation"
)

// Progressf returns the error of an operation that has run out of time while its work advanced. The caller repeats the
// request for as long as it gets those. The code is retriable, for earlier releases, and has no other use here.
func Progressf(format string, args ...any) error {
	return operation.Errorf(kerr.ThrottlingQuotaExceeded, format, args...)
}

// IsProgress reports whether an error is from Progressf.
func IsProgress(err error) bool {
	e, isOperation := errors.AsType[*operation.Error](err)
	return isOperation && e.Code == kerr.ThrottlingQuotaExceeded.Code
}
