package mysql

import (
	"errors"
	"fmt"

	"ottla.dev/ottla/connect/internal/cdc"
)

// This file decides what happens to a row that cannot be emitted as it is, such as a row with the date 2023-02-30,
// which MySQL can store but Connect's date type cannot represent. Snapshots and the stream use the same two steps.
// unconvertible first tries to replace the value with null. If the column or the configuration does not allow that,
// reject suspends the table, fails the task, or skips the row with a warning.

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
	// With errInexact, the configuration has already rejected a substitute for the value. errLookup is a failed query
	// for an ENUM or SET label, which may succeed later and must not cost the value.
	if !f.schema.Optional || errors.Is(cause, errInexact) || errors.Is(cause, errLookup) {
		return valueError{f, cause}
	}
	warning := f.warning(fmt.Sprintf("a value became null: %v; correct the row, or exclude the column", cause))
	if err := t.emitter.Warnings.Accept(warning, cause); err != nil {
		return valueError{f, err}
	}
	return nil
}

// reject handles a row that cannot be converted, or that the log does not have in full. where describes the row for
// messages. It returns an error if the task must fail.
func (t *task) reject(id cdc.TableID, where string, cause error) error {
	// If the log has only part of the row, a StaleRows warning starts a repair, which reads the table again. That would
	// not help with an invalid value, so such a row gets a warning about its column instead.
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

	// Unless the user has chosen how errors are handled, suspend the table rather than lose the row. IsStrict is false
	// for a connector whose offset does not say so, such as one that Debezium started, which skips the row with a
	// warning.
	explicit := t.cfg.IsSet(processingProperty) || t.cfg.IsSet("errors.tolerance") || t.FailsAt(warning.Fault)
	losesRow := isValue && !explicit && !errors.Is(cause, errLookup)
	if cdc.IsTableError(cause) || losesRow && t.emitter.Repairs.IsStrict(cdc.ChangedValues) {
		return t.emitter.Repairs.RejectRow(id, fmt.Errorf("cannot convert %s: %w", where, cause))
	}

	// fail is also the property's default, which counts only for a failed lookup. The worker applies errors.tolerance.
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
