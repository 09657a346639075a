package mysql

import (
	"errors"
	"fmt"

	"ottla.dev/ottla/connect/internal/cdc"
)

const processingProperty = "event.processing.failure.handling.mode"

// valueError is the error of a row that has a value that cannot be converted.
type valueError struct {
	field *field
	cause error
}

func (e valueError) Error() string { return fmt.Sprintf("column %s: %v", e.field.column.Name, e.cause) }

func (e valueError) Unwrap() error { return e.cause }

// unconvertible handles a value that cannot be converted. It returns nil if the value becomes null.
func (t *task) unconvertible(f *field, cause error) error {
	// A value that failed because it is inexact has had the policy's decision, and a lookup is tried again.
	if !f.schema.Optional || errors.Is(cause, errInexact) || errors.Is(cause, errLookup) {
		return valueError{f, cause}
	}
	warning := f.warning(fmt.Sprintf("a value became null: %v; correct the row, or exclude the column", cause))
	if err := t.emitter.Warnings.Accept(warning, cause); err != nil {
		return valueError{f, err}
	}
	return nil
}

// reject handles a row that cannot be converted, or that the log does not have in full.
func (t *task) reject(id cdc.TableID, where string, cause error) error {
	// A repair can read what the log lacks, but would find the same value again.
	warning := cdc.Warning{
		Fault:   cdc.StaleRows,
		Table:   id,
		Message: fmt.Sprintf("changes to %s were skipped: %v", id, cause),
	}
	invalid, isValue := errors.AsType[valueError](cause)
	if isValue {
		warning = invalid.field.warning(fmt.Sprintf("a row was skipped: %v; correct it, or exclude the column",
			invalid.cause))
	}
	explicit := t.cfg.IsSet(processingProperty) || t.cfg.IsSet("errors.tolerance") || t.FailsAt(warning.Fault)
	losesRow := isValue && !explicit && !errors.Is(cause, errLookup)
	if cdc.IsTableError(cause) || losesRow && t.emitter.Repairs.IsStrict(cdc.ChangedValues) {
		return t.emitter.Repairs.RejectRow(id, fmt.Errorf("cannot convert %s: %w", where, cause))
	}
	if t.cfg.String(processingProperty) == "fail" && (explicit || errors.Is(cause, errLookup)) {
		if err := t.worker.Reject(where, cause); err != nil {
			return err
		}
	} else {
		t.env.Log.Warn("skipped a row that cannot be converted", "row", where, "error", cause)
	}
	t.emitter.Warnings.Add(warning)
	return nil
}
