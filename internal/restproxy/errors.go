package restproxy

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/sys/intake"
)

// Confluent's error codes. The first three digits are the HTTP status.
const (
	codeRejected         = 40002
	codeUnauthenticated  = 40101
	codeDenied           = 40301
	codeUnknownTopic     = 40401
	codeUnknownPartition = 40402
	codeNoKeySchema      = 42201
	codeNoValueSchema    = 42202
	codeInvalidSchema    = 42205
	codeNoBody           = 42206
	codeRegistry         = 42207
	codeKafka            = 50002
	codeUnavailable      = 50302
)

// An Error is the body of a response to a request that has failed.
type Error struct {
	Code    int    `json:"error_code"` // an HTTP status, which may be followed by two more digits
	Message string `json:"message"`
}

func (e *Error) Error() string { return e.Message }

func (e *Error) status() int {
	if e.Code >= 1000 {
		return e.Code / 100
	}
	return e.Code
}

// in returns the error with the code of a dialect.
func (e *Error) in(d Dialect) *Error {
	if d == Strimzi {
		return &Error{Code: e.status(), Message: e.Message}
	}
	return e
}

func errorf(code int, format string, args ...any) error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// errorOf returns the response for any error. Only a failure that can pass by itself gets a 5xx status.
func errorOf(err error) *Error { return &Error{Code: codeOf(err), Message: err.Error()} }

func codeOf(err error) int {
	var own *Error
	switch {
	case errors.As(err, &own):
		return own.Code
	case errors.As(err, new(*intake.Rejection)):
		return intake.StatusOf(err)
	case errors.Is(err, kerr.SaslAuthenticationFailed), isTokenEnding(err):
		return codeUnauthenticated
	case errclass.Denied(err):
		return codeDenied
	case errclass.Is(err, kerr.UnknownTopicOrPartition, kerr.UnknownTopicID):
		return codeUnknownTopic
	case errclass.Is(err, kerr.MessageTooLarge, kerr.RecordListTooLarge):
		return http.StatusRequestEntityTooLarge
	case errclass.Is(err, kerr.PolicyViolation, kerr.InvalidRecord, kerr.InvalidTimestamp, kerr.InvalidTopicException,
		kerr.InvalidRequest, kerr.InvalidConfig, kerr.InvalidGroupID):
		return codeRejected
	case errclass.Retriable(err), errclass.Disconnected(err), decode.IsTemporary(err),
		errclass.Is(err, context.DeadlineExceeded, context.Canceled, kgo.ErrClientClosed):
		return codeUnavailable
	case errclass.HasCode(err):
		return codeKafka
	}
	return http.StatusInternalServerError
}

// isTokenEnding reports whether a request was not sent because the caller's token is in its last second. franz-go then
// authenticates again before every request, which a broker allows only once a second on each connection.
func isTokenEnding(err error) bool { return errors.Is(err, kerr.IllegalSaslState) }
