// Package errcode names the failures on which Ottla's own code decides, so that no decision depends on a message.
//
// Say `ottla connect capture` keeps waiting while a task has not responded, but gives up at any other conflict. The
// worker marks that error with [TaskTimeout], its response carries the code beside the message, and the command tests
// errors.Is(err, errcode.TaskTimeout). Wherever JSON has a message for another process, its code is in a member next
// to it. An error that stays in its process needs no code, because errors.Is and errors.As find its value or type.
package errcode

import (
	"errors"
	"fmt"
)

// A Code is the kind of a failure, and a target of errors.Is. Nodes of different releases exchange codes, so a value
// never changes.
type Code string

func (c Code) Error() string { return string(c) }

// Other is the code of every failure that has none of its own. Only another program sends no code, so a receiver
// interprets no other messages than that program's.
const Other Code = "other"

// Unrecorded is the code of a failure that was stored without a code. Its message may quote the values of a row.
const Unrecorded Code = "unrecorded"

// The failures of a request to a service.
const (
	UnknownRoute  Code = "unknown_route"  // the server has no such path, whichever connector it names
	ServicePaused Code = "service_paused" // another cluster runs the service
	Rebalancing   Code = "rebalancing"    // the conflict passes by itself; only Kafka Connect has it
	UnknownClass  Code = "unknown_class"  // connector.class is unknown or ambiguous
	NotStopped    Code = "not_stopped"    // the offsets of a connector change only while it is stopped
	TaskTimeout   Code = "task_timeout"   // the task has not responded to the request yet
	NotCaptured   Code = "not_captured"   // the connector does not capture the table
	IsMariaDB     Code = "is_mariadb"     // the config of a MySQL connector names a server of MariaDB
)

// CoordinatorMoved ends a backup whose broker has lost the role of the coordinator.
const CoordinatorMoved Code = "coordinator_moved"

// The failures of a persistent query whose messages quote the values of a row.
const (
	FailingRow   Code = "failing_row"
	DuplicateKey Code = "duplicate_key"
	UnknownValue Code = "unknown_value"
)

// With returns an error that has a code, wraps err and has its message. It returns nil if err is nil.
func With(code Code, err error) error {
	if err == nil {
		return nil
	}
	return coded{err, code}
}

// Errorf is fmt.Errorf for an error with a code.
func Errorf(code Code, format string, a ...any) error { return With(code, fmt.Errorf(format, a...)) }

// Of returns the outermost code of an error, or else Other. It returns "" for nil.
func Of(err error) Code {
	if c, ok := errors.AsType[coded](err); ok {
		return c.code
	}
	if err != nil {
		return Other
	}
	return ""
}

type coded struct {
	error
	code Code
}

func (c coded) Unwrap() error { return c.error }

func (c coded) Is(target error) bool { return target == c.code }
