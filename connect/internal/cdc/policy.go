package cdc

import (
	"errors"
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/repair"
)

// Sometimes a source cannot keep a topic equal to its table: a decimal key holds NaN, or a delete arrives without
// its key. Such a difference is called a fault. Failing the task would stop all other tables, and continuing silently
// would hide wrong data.
//
// This file makes the choice for all sources. The user can configure a failure, a warning or silence. Without such a
// setting the task warns, except that a strict connector (see IsStrict) suspends the table if reading it again could
// not correct the fault.

// The properties that decide what a source does if a topic would differ from its table.
const (
	convertingProperty = "event.converting.failure.handling.mode"
	exactProperty      = "ottla.exact.values"
	// DivergenceProperty applies to every Fault but ChangedValues.
	DivergenceProperty = repair.DivergenceProperty
)

// Fault is a way in which a topic differs from its table. The values are stored in offsets.
type Fault string

// The faults differ in how they are repaired.
const (
	// ChangedValues means that records have null or an approximation in place of a column's value.
	// Reading the table again repairs that, unless the value is still there.
	ChangedValues Fault = "values"
	// MissingRows means that the topic lacks rows. Reading the table again repairs that.
	MissingRows Fault = "missing"
	// OutdatedRows means that values have changed without events, and keys have not. Reading the table again
	// repairs that.
	OutdatedRows Fault = "outdated"
	// StaleRows means that the topic has records that no later record replaces. A repair's deletes or a truncate event
	// remove them.
	StaleRows Fault = "stale"
)

// reaction is what a source does about a Fault.
type reaction int

const (
	reactWarn reaction = iota
	reactFail
	reactIgnore
)

// reactionTo returns the configured reaction to a fault. The default is a warning, because one task captures many
// tables.
func reactionTo(f Fault, cfg connect.Config) reaction {
	property, silent := f.property()
	switch cfg.String(property) {
	case "fail", "adaptive": // with adaptive, the MySQL source corrects what it can, and fails at the rest
		return reactFail
	case silent:
		return reactIgnore
	}
	return reactWarn
}

// property returns the property that applies to a fault, and its value for going on without a warning.
func (f Fault) property() (name, silent string) {
	if f == ChangedValues {
		return convertingProperty, "skip"
	}
	return DivergenceProperty, "ignore"
}

// FailsAt reports whether the configuration asks the task to fail at a fault.
func (s *Settings) FailsAt(f Fault) bool { return reactionTo(f, s.cfg) == reactFail }

// Stop returns the error with which a task fails at a fault. Its text names the setting that lets the task continue.
func (f Fault) Stop(cause error) error { return stopError{f.withRemedy(cause)} }

func (f Fault) withRemedy(cause error) error {
	property, _ := f.property()
	return fmt.Errorf("%w; to continue with a warning, set %s=warn", cause, property)
}

type stopError struct{ error }

func (e stopError) Unwrap() error { return e.error }

// IsStop reports whether an error comes from Stop, which means that the user has configured the failure.
func IsStop(err error) bool { return errors.As(err, new(stopError)) }

// TableError is an error that concerns one table, and that another attempt would not cure. It suspends that table.
type TableError struct{ Err error }

func (e TableError) Error() string { return e.Err.Error() }

func (e TableError) Unwrap() error { return e.Err }

// IsTableError reports whether an error wraps a TableError.
func IsTableError(err error) bool { return errors.As(err, new(TableError)) }

// IsStrict reports whether a fault that no repair would cure suspends its table. That is the default for new
// connectors. A connector whose offset lacks repairState.Strict, such as one that Debezium started, continues with a
// warning, and an explicitly configured mode always takes precedence.
func (r *Repairs) IsStrict(f Fault) bool {
	property, _ := f.property()
	return r.state.Strict && !r.emitter.settings.cfg.IsSet(property)
}

// stopsTableAt is IsStrict with an exception for changed values. Debezium approximates an interval of one month and
// writes NaN as null, so a configuration that was written for Debezium must continue at such values.
func (r *Repairs) stopsTableAt(f Fault) bool {
	cfg := r.emitter.settings.cfg
	switch {
	case f != ChangedValues, cfg.IsSet(convertingProperty):
		return r.IsStrict(f)
	case cfg.String(exactProperty) != "":
		return cfg.Bool(exactProperty)
	}
	return r.IsStrict(f) && !r.state.Converts
}

// isFromCaptureCommand recognizes the configs that `ottla connect capture` wrote before it set exactProperty. They
// must keep their values exact also if their offsets are reset, or if they are applied from a file.
func isFromCaptureCommand(cfg connect.Config) bool {
	original := cfg.Original()
	return original["snapshot.mode"] == "when_needed" && original["producer.override.compression.type"] == "zstd" &&
		original["topic.creation.default.retention.bytes"] == "-1" && original["decimal.handling.mode"] == "precise"
}

// Accept applies the policy to a fault that no repair would cure, before its record is written. It adds the warning and
// returns nil if the source may go on. Otherwise it returns the cause, as an error from Stop or as a TableError.
func (w *Warnings) Accept(warning Warning, cause error) error {
	switch {
	case w.isHarmlessForOutbox(warning):
	case reactionTo(warning.Fault, w.cfg) == reactFail:
		return warning.Fault.Stop(cause)
	case w.repairs.stopsTableAt(warning.Fault):
		return TableError{Err: warning.Fault.withRemedy(cause)}
	default:
		warning.Incurable = warning.Fault != ChangedValues // ChangedValues is incurable without this flag
		w.Add(warning)
	}
	return nil
}

// Diverge is Accept for a fault in the rows or keys of a topic. It suspends the table if it may not go on, and returns
// an error if the task must fail.
func (e *Emitter) Diverge(warning Warning) error {
	err := e.Warnings.Accept(warning, errors.New(warning.Message))
	if IsTableError(err) {
		return e.Repairs.stopTable(warning.Table, err)
	}
	return err
}

// RejectRow suspends the table of a row with a value that the records cannot hold. If the row was read only for a
// verification, the table continues, and the verification learns that a row was skipped.
func (r *Repairs) RejectRow(id TableID, cause error) error {
	r.SkipRow()
	if r.chunk.row.Visited {
		return nil
	}
	return r.stopTable(id, cause)
}

// stopTable is Suspend, unless there is no stream that could resume the table.
func (r *Repairs) stopTable(id TableID, cause error) error {
	if !r.emitter.settings.streams() {
		return cause
	}
	return r.Suspend(id, cause)
}

func policyProperties() connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name:    convertingProperty,
			Default: "warn",
			Values:  []string{"fail", "warn", "skip"},
			Doc: "Whether a value that its type in the records cannot hold is an error of its row (`fail`), gets a " +
				"stand-in and a header with the exact value (`warn`), or only a stand-in (`skip`). `warn` warns if " +
				"there can be no such header, and a start with `skip` dismisses those warnings. If this is not set, " +
				"`warn` applies, together with `ottla.exact.values`.",
			UnsetDiffers: true,
		},
		{
			Name:   exactProperty,
			Values: []string{"true", "false"},
			Doc: "Whether a value that can have no such header suspends its table instead, unless `" +
				convertingProperty + "` is set. " +
				"`ottla connect capture` sets it. A connector that has started with that behavior keeps it by default.",
		},
		{
			Name:    DivergenceProperty,
			Default: "warn",
			Values:  []string{"warn", "fail", "ignore"},
			Doc: "Whether the task continues with a warning, fails, or continues silently if it cannot keep the rows and " +
				"keys of a topic right. A start with `ignore` dismisses earlier warnings about that. " +
				"If this is not set, the task warns, but a new connector suspends a table that no repair would correct.",
			UnsetDiffers: true,
		},
	}
}
