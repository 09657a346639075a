// Package format parses the schemas that a schema registry stores (Avro, Protobuf and JSON Schema),
// prints them in canonical form, and decides whether one schema can read data written with another.
//
// A schema is parsed from its text and the texts of its dependencies alone: nothing in a schema
// causes a file or network access. Parsed schemas are immutable.
//
// To run the main tests of this package:
//
//	go test ./internal/data/schema/format ./internal/registry ./connect/schemaconvert
package format

import (
	"fmt"
	"slices"
)

// The schema types, as the registry's REST interface names them.
const (
	TypeAvro     = "AVRO"
	TypeProtobuf = "PROTOBUF"
	TypeJSON     = "JSON"
)

// Limits on a schema.
const (
	MaxDepth        = 200      // levels of nesting in its text
	MaxDependencies = 1000     // direct and indirect references
	MaxTotalBytes   = 16 << 20 // of its text and those of its dependencies

	maxSteps    = 1_000_000 // of one comparison
	maxMessages = 50        // of one comparison
)

// Dependency is a schema that another one refers to by Name.
type Dependency struct{ Name, Text string }

// Schema is an *Avro, a *Protobuf or a *JSON.
type Schema interface {
	// Text returns the form in which the schema is stored.
	Text(normalize bool) string
	// Identity is equal for two schemas that differ only in spelling. Normalization also removes
	// differences of order that have no meaning.
	Identity(normalize bool) string
	// CanRead returns the reasons why this schema cannot read data written with writer.
	CanRead(writer Schema) []Incompatibility
}

// Incompatibility is a reason why a reader's schema cannot read a writer's data.
type Incompatibility struct{ Type, Path, Description string }

func (i Incompatibility) String() string {
	return fmt.Sprintf("{errorType:'%s', description:'%s (at %s)'}", i.Type, i.Description, i.Path)
}

// Parse parses a schema. deps holds its direct and indirect dependencies, each after its own.
func Parse(schemaType, text string, deps []Dependency) (Schema, error) {
	size := len(text)
	for _, d := range deps {
		size += len(d.Text)
	}
	if size > MaxTotalBytes {
		return nil, fmt.Errorf("schema too large: %d bytes with its references, the limit is %d", size, MaxTotalBytes)
	}
	switch schemaType {
	case TypeAvro:
		return ParseAvro(text, deps)
	case TypeProtobuf:
		return ParseProtobuf(text, deps)
	case TypeJSON:
		return ParseJSON(text, deps)
	}
	return nil, fmt.Errorf("unknown schema type %q; use AVRO, PROTOBUF or JSON", schemaType)
}

func otherType() []Incompatibility {
	return []Incompatibility{{"SCHEMA_TYPE_CHANGED", "/", "the schemas are of different schema types"}}
}

// findings collects the result of a comparison and bounds its work.
type findings struct {
	list         []Incompatibility
	steps, depth int
	exhausted    bool
}

func (f *findings) add(kind, path, format string, args ...any) {
	if len(f.list) < maxMessages {
		f.list = append(f.list, Incompatibility{kind, path, fmt.Sprintf(format, args...)})
	}
}

// spend accounts for n steps and reports whether the comparison may continue.
func (f *findings) spend(n int) bool {
	f.steps += n
	f.exhausted = f.exhausted || f.steps > maxSteps || f.depth > 5*MaxDepth
	return !f.exhausted
}

// passes reports whether try finds nothing, and discards what it finds.
func (f *findings) passes(try func()) bool {
	saved := f.list
	f.list = nil
	try()
	ok := len(f.list) == 0
	f.list = saved
	return ok
}

// assumptions holds the pairs of schemas that are compatible or still being compared, which ends
// the comparison of recursive schemas.
type assumptions[K comparable] struct {
	held  map[K]bool
	order []K
}

// once runs a comparison unless its pair is held. If it fails, the pair is withdrawn, and with it
// the results that may rest on it.
func (a *assumptions[K]) once(f *findings, pair K, run func()) {
	if !f.spend(1) || a.held[pair] {
		return
	}
	if a.held == nil {
		a.held = map[K]bool{}
	}
	found := len(f.list)
	mark := len(a.order)
	a.held[pair] = true
	a.order = append(a.order, pair)
	f.depth++
	run()
	f.depth--
	if len(f.list) > found {
		for _, p := range a.order[mark:] {
			delete(a.held, p)
		}
		a.order = a.order[:mark]
	}
}

func (f *findings) result() []Incompatibility {
	if f.exhausted {
		return []Incompatibility{
			{"TOO_COMPLEX", "/", "the schemas are too complex to compare; use the compatibility level NONE"},
		}
	}
	return slices.Clip(f.list)
}
