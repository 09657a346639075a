// Package sqlstate has PostgreSQL's five-character error codes, and attaches them to errors without
// changing their messages. Clients decide by the code, which is stable, and show the message, which is
// not. The names are the condition names in the appendix of PostgreSQL's manual. The package is pure.
package sqlstate

import (
	"errors"
	"fmt"
)

// Code is a SQLSTATE.
type Code string

// The codes that Ottla uses, in their order.
const (
	SuccessfulCompletion         Code = "00000"
	Warning                      Code = "01000"
	ConnectionFailure            Code = "08006"
	ProtocolViolation            Code = "08P01"
	FeatureNotSupported          Code = "0A000"
	CardinalityViolation         Code = "21000"
	DataException                Code = "22000"
	StringDataRightTruncation    Code = "22001"
	NumericValueOutOfRange       Code = "22003"
	InvalidDatetimeFormat        Code = "22007"
	DatetimeFieldOverflow        Code = "22008"
	DivisionByZero               Code = "22012"
	InvalidArgumentForLogarithm  Code = "2201E"
	InvalidArgumentForPower      Code = "2201F"
	CharacterNotInRepertoire     Code = "22021"
	InvalidParameterValue        Code = "22023"
	InvalidTextRepresentation    Code = "22P02"
	InvalidBinaryRepresentation  Code = "22P03"
	ActiveTransaction            Code = "25001"
	ReadOnlyTransaction          Code = "25006"
	NoActiveTransaction          Code = "25P01"
	InFailedTransaction          Code = "25P02"
	IdleInTransactionTimeout     Code = "25P03"
	SerializationFailure         Code = "40001"
	InvalidStatementName         Code = "26000"
	InvalidAuthorization         Code = "28000"
	InvalidPassword              Code = "28P01"
	DependentObjectsStillExist   Code = "2BP01"
	InvalidCursorName            Code = "34000"
	InvalidSavepoint             Code = "3B001"
	InvalidCatalogName           Code = "3D000"
	InsufficientPrivilege        Code = "42501"
	SyntaxError                  Code = "42601"
	InvalidName                  Code = "42602"
	DuplicateColumn              Code = "42701"
	AmbiguousColumn              Code = "42702"
	UndefinedColumn              Code = "42703"
	UndefinedObject              Code = "42704"
	DuplicateAlias               Code = "42712"
	GroupingError                Code = "42803"
	DatatypeMismatch             Code = "42804"
	WrongObjectType              Code = "42809"
	CannotCoerce                 Code = "42846"
	UndefinedFunction            Code = "42883"
	UndefinedTable               Code = "42P01"
	DuplicateCursor              Code = "42P03"
	DuplicatePreparedStatement   Code = "42P05"
	DuplicateTable               Code = "42P07"
	AmbiguousAlias               Code = "42P09"
	InvalidColumnReference       Code = "42P10"
	InvalidTableDefinition       Code = "42P16"
	WindowingError               Code = "42P20"
	DiskFull                     Code = "53100"
	OutOfMemory                  Code = "53200"
	TooManyConnections           Code = "53300"
	ProgramLimitExceeded         Code = "54000"
	StatementTooComplex          Code = "54001"
	TooManyColumns               Code = "54011"
	ObjectNotInPrerequisiteState Code = "55000"
	CannotChangeParameter        Code = "55P02"
	QueryCanceled                Code = "57014"
	AdminShutdown                Code = "57P01"
	SystemError                  Code = "58000"
	InternalError                Code = "XX000"
	DataCorrupted                Code = "XX001"
)

// coded is an error with a code.
type coded struct {
	error
	code Code
}

func (e *coded) Unwrap() error { return e.error }

func (e *coded) SQLState() string { return string(e.code) }

// With returns err with a code, which hides any that it had. It returns nil for nil.
func With(code Code, err error) error {
	if err == nil {
		return nil
	}
	return &coded{err, code}
}

// Errorf is fmt.Errorf with a code.
func Errorf(code Code, format string, a ...any) error { return With(code, fmt.Errorf(format, a...)) }

// Of returns the code of the first error in the chain of err that has a method SQLState, or "".
func Of(err error) Code {
	var found interface{ SQLState() string }
	if errors.As(err, &found) {
		return Code(found.SQLState())
	}
	return ""
}
