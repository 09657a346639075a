package sql

import (
	"context"
	"errors"
	"net"
	"syscall"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/panics"
)

// This file maps errors to SQLSTATE, the five-character codes on which PostgreSQL's clients act. The planner's own
// errors carry a code. Errors from Kafka, the network or the disk do not, so StateOf chooses the closest: a denied ACL
// becomes insufficient_privilege, and an unknown topic undefined_table.

// StateOf returns the SQLSTATE of any error of a statement.
func StateOf(err error) sqlstate.Code {
	if code := sqlstate.Of(err); code != "" {
		return code
	}
	var kafkaErr *kerr.Error
	var networkErr *net.OpError
	switch {
	// Cancellation comes first, because the error of a canceled request may also be a network error.
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return sqlstate.QueryCanceled
	case errors.As(err, new(*panics.Error)):
		return sqlstate.InternalError
	case errors.Is(err, syscall.ENOSPC):
		return sqlstate.DiskFull
	case errors.As(err, new(*BatchTooLargeError)):
		return sqlstate.ProgramLimitExceeded
	case errors.As(err, &kafkaErr):
		return kafkaState(kafkaErr)
	case errors.As(err, &networkErr):
		return sqlstate.ConnectionFailure
	}
	return sqlstate.SystemError
}

func kafkaState(err *kerr.Error) sqlstate.Code {
	if errclass.Denied(err) {
		return sqlstate.InsufficientPrivilege
	}
	switch err {
	case kerr.SaslAuthenticationFailed:
		return sqlstate.InvalidAuthorization
	case kerr.UnknownTopicOrPartition, kerr.UnknownTopicID:
		return sqlstate.UndefinedTable
	case kerr.TopicAlreadyExists:
		return sqlstate.DuplicateTable
	case kerr.InvalidTopicException:
		return sqlstate.InvalidName
	case kerr.InvalidPartitions, kerr.InvalidReplicationFactor, kerr.InvalidConfig:
		return sqlstate.InvalidParameterValue
	case kerr.MessageTooLarge, kerr.RecordListTooLarge:
		return sqlstate.ProgramLimitExceeded
	}
	return sqlstate.SystemError
}

// failAs is fail with a SQLSTATE.
func (b *binder) failAs(code sqlstate.Code, at syntax.Span, format string, a ...any) *expr {
	if b.err == nil && !b.ignores(code) {
		b.err = syntax.CodedErrorf(code, b.source, at, format, a...)
	}
	return constant(value.Value{}, at)
}
