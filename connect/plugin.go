package connect

import (
	"context"
	"slices"
)

// Plugins are the classes that a worker can run.
type Plugins struct {
	Connectors []Connector
	Converters []Plugin[Converter]
	Transforms []Plugin[Transform]
	Predicates []Plugin[Predicate]
}

// With returns the plugins of p and other together.
func (p Plugins) With(other Plugins) Plugins {
	return Plugins{
		Connectors: slices.Concat(p.Connectors, other.Connectors),
		Converters: slices.Concat(p.Converters, other.Converters),
		Transforms: slices.Concat(p.Transforms, other.Transforms),
		Predicates: slices.Concat(p.Predicates, other.Predicates),
	}
}

// Plugin describes a class of converters, transforms or predicates.
type Plugin[T any] struct {
	// Class is the full name of the class. As in Kafka Connect, a configuration may also use its
	// simple name.
	Class   string
	Aliases []string // other full names, such as former ones
	Doc     string   // in Markdown
	Config  ConfigDef
	// EarlierDefaults keep the connectors that used a transform or their own converter before a default changed as
	// they are. The worker adds the plugin's prefix to each property.
	EarlierDefaults []EarlierDefault
	// New returns an instance. It must not block or contact another system, because validation
	// calls it too. The properties in env.Config have their prefix removed.
	New func(env Env) (T, error)
}

// Role is the part of a record that a converter handles.
type Role int8

// The parts of a record.
const (
	RoleValue Role = iota
	RoleKey
	RoleHeader
)

// Target identifies the data that a converter is called for.
type Target struct {
	Role  Role
	Topic string
	// Headers are the Kafka headers of the record being decoded, which may carry a schema ID.
	// They are nil when encoding.
	Headers []RawHeader
}

// RawHeader is a header as it is stored in Kafka.
type RawHeader struct {
	Name  string
	Value []byte
}

// Converter translates between values and the bytes of a key, value or header. In both
// directions nil stands for null.
//
// An error concerns the one record and is subject to errors.tolerance, unless it is marked with
// [Retriable].
type Converter interface {
	// Encode returns bytes that the converter no longer uses.
	Encode(ctx context.Context, target Target, schema *Schema, value any) ([]byte, error)
	// Decode may return a value that refers to data. For equal schemas it should return the same
	// *Schema.
	Decode(ctx context.Context, target Target, data []byte) (*Schema, any, error)
}

// AppendingConverter is a converter that can write into a buffer of the worker, which saves an
// allocation for each record of a source.
type AppendingConverter interface {
	Converter
	// AppendEncoded appends to dst what Encode would return. The value is not nil.
	AppendEncoded(ctx context.Context, dst []byte, target Target, schema *Schema, value any) ([]byte, error)
}

// Transform changes single records.
type Transform interface {
	// Apply changes the fields of r and reports whether to keep the record. It must replace, not
	// modify, the structs, maps, slices and schemas that r refers to: other records share them.
	// The values in r have the Go types that [Type] lists, and new values must have them too.
	// For a sink, from is the record's position in Kafka; for a source it is nil.
	Apply(r *Record, from *Origin) (keep bool, err error)
}

// Predicate selects the records to which a transform applies.
type Predicate interface {
	Test(r *Record) bool
}

// Retriable marks an error as a failure of another system and not of the record, such as an
// unreachable schema registry. The worker retries or restarts the task. It never skips the
// record or writes it to the dead-letter topic, whatever errors.tolerance is.
type Retriable struct{ Err error }

func (e Retriable) Error() string { return e.Err.Error() }
func (e Retriable) Unwrap() error { return e.Err }
