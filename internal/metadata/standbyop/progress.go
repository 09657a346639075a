package standbyop

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/metadata/operation"
)

// Creating or promoting thousands of partitions can take longer than one request may. A plain timeout would not show
// whether the cluster is busy or stuck. So a broker that is still advancing returns a progress error, and the command
// prints it and repeats the request.

// Progressf returns the error of an operation that has run out of time while its work advanced.
func Progressf(format string, args ...any) error {
	// No quota is involved. Standby operations have no other use for this code, and it is retriable.
	return operation.Errorf(kerr.ThrottlingQuotaExceeded, format, args...)
}

// IsProgress reports whether an error is from Progressf.
func IsProgress(err error) bool {
	e, isOperation := errors.AsType[*operation.Error](err)
	return isOperation && e.Code == kerr.ThrottlingQuotaExceeded.Code
}
