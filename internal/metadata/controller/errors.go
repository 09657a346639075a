package controller

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file has the error type that the request handlers share, and two parsers for config values. Kafka reports errors
// for each topic or partition inside an otherwise successful response, so the handlers' helpers return an *apiError,
// whose code and text go into that response.

// apiError is the error for one item of a request: a Kafka error code and a human-readable message.
type apiError struct {
	code int16
	text string
}

// Error returns the message.
func (r *apiError) Error() string { return r.text }

// Unwrap returns the kerr error for the code.
func (r *apiError) Unwrap() error { return kerr.ErrorForCode(r.code) }

// reject returns an apiError with the code of e and a formatted message.
func reject(e *kerr.Error, format string, args ...any) *apiError {
	return &apiError{e.Code, fmt.Sprintf(format, args...)}
}

// IsTrue parses a boolean config value as validation does, ignoring case and surrounding
// whitespace.
func IsTrue(s string) bool { return strings.EqualFold(strings.TrimSpace(s), "true") }

func parseInt(s string) (int64, bool) {
	n, err := strconv.ParseInt(s, 10, 64)
	return n, err == nil
}

// listed formats broker IDs for error messages.
func listed(list []model.NodeID) string {
	return "[" + strings.Trim(strings.ReplaceAll(fmt.Sprint(list), " ", ", "), "[]") + "]"
}
