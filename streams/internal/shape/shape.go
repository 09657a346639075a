// Package shape describes what a step of package streams writes to a store or a repartition topic, and decides whether
// the step of a later deployment can continue with that data.
//
// A description has the kind of the step, the encodings of its serdes, and the structure of its Go types. It has no
// names of Go types or packages, so both can be renamed. A serde of the user has an unknown encoding, which matches
// only that of another such serde: the package cannot see through a wrapper, and does not call a serde with made-up
// values, which might register a schema or panic. The format is in docs/formats/streams.md.
package shape

import (
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
)

// An Encoding is the format of a serde's bytes.
type Encoding byte

// The encodings. Their numbers are stored.
const (
	Unknown Encoding = iota
	Raw
	Int16
	Int32
	Int64
	Float64
	JSON
)

func (e Encoding) String() string {
	return nameAt(
		[]string{"a custom serde", "String or Bytes", "a 16-bit integer", "Int32", "Int64", "Float64", "JSON"},
		byte(e),
	)
}

// A Format is a serde with its Go type. The zero value stands for the values of timers, which have none.
type Format struct {
	Encoding Encoding
	Type     reflect.Type
}

// Origins is a set of the ways in which the keys of a step's records come about.
type Origins byte

// The origins. Their numbers are stored.
const (
	// FromTopic means that the keys are unchanged since they were read from a user topic.
	FromTopic Origins = 1 << iota
	// Selected means that a step such as SelectKey has replaced the keys.
	Selected
	// Mapped means that a step such as Map has returned the keys, which it may have left as they were.
	Mapped
)

// Contents is what a store or a repartition topic holds.
type Contents struct {
	// Kind is the step, as an element of kinds.
	Kind       string
	Key, Value Format
	// Origins is empty if the origin of the keys does not matter.
	Origins Origins
}

// kinds returns the kinds of steps. Their positions are stored, so a new kind goes at the end.
func kinds() []string {
	return []string{
		"another step", "Count", "Reduce", "Aggregate", "windowed Count", "windowed Reduce", "windowed Aggregate",
		"Count of a table", "Reduce of a table", "Aggregate of a table", "Table", "VersionedTable", "Suppress",
		"Join", "LeftJoin", "OuterJoin", "JoinForeignKey", "LeftJoinForeignKey", "NewStore", "NewTimers",
		"Repartition", "GroupTableBy", "Subscribe", "Respond", "CurrentRows",
	}
}

// nameAt returns the name for a stored number, which a later release may have written.
func nameAt(names []string, i byte) string {
	if int(i) >= len(names) {
		return "unknown"
	}
	return names[i]
}

// A description is the stored form of Contents.
type description struct {
	kind       byte
	origins    Origins
	key, value Encoding
	keySum     uint32
	class      class // of the values
	fields     []field
}

const (
	version    = 1
	headerSize = 10
	fieldSize  = 4
)

func (c Contents) describe() description {
	d := description{
		kind:    byte(max(slices.Index(kinds(), c.Kind), 0)),
		origins: c.Origins,
		key:     c.Key.Encoding,
		value:   c.Value.Encoding,
		keySum:  checksum(c.Key.Type),
	}
	if c.Value.Type != nil {
		d.class, d.fields = structureOf(c.Value.Type)
	}
	return d
}

// Describe returns the description to store, and a brief form without the fields of the values.
func (c Contents) Describe() (full, brief []byte) {
	d := c.describe()
	full = []byte{version, d.kind, byte(d.origins), byte(d.key), byte(d.value), byte(d.class)}
	full = binary.BigEndian.AppendUint32(full, d.keySum)
	for _, f := range d.fields {
		full = binary.BigEndian.AppendUint32(full, f.id<<8|uint32(f.class))
	}
	return full, full[:headerSize]
}

func decode(data []byte) (d description, ok bool) {
	if len(data) < headerSize || data[0] != version {
		return d, false
	}
	d = description{
		kind:    data[1],
		origins: Origins(data[2]),
		key:     Encoding(data[3]),
		value:   Encoding(data[4]),
		class:   class(data[5]),
		keySum:  binary.BigEndian.Uint32(data[6:]),
	}
	for data = data[headerSize:]; len(data) >= fieldSize; data = data[fieldSize:] {
		n := binary.BigEndian.Uint32(data)
		d.fields = append(d.fields, field{id: n >> 8, class: class(n)})
	}
	return d, true
}

// Compare returns how a stored description differs from c. A description of an unknown version counts as compatible,
// so that an instance of this release can still replace one of a later release.
func (c Contents) Compare(stored []byte) topology.Change {
	old, ok := decode(stored)
	if !ok {
		return topology.Change{}
	}
	now := c.describe()
	if old.kind != now.kind {
		return changed("it was written by %s, and now belongs to %s", nameAt(kinds(), old.kind), c.Kind)
	}

	// Keys are compared as bytes, so even a new field in a JSON key would hide all old entries.
	switch {
	case old.key != now.key:
		return changed("its keys were encoded with %v, and now with %v", old.key, now.key)
	case old.keySum != now.keySum && !samePlain(old.key, now.key):
		return changed("its keys had another structure than %v", c.Key.Type)
	case old.value != now.value:
		return changed("its values were encoded with %v, and now with %v", old.value, now.value)
	}
	if what := compareValues(old, now); what != "" {
		return changed("%s (the type is now %v)", what, c.Value.Type)
	}
	if change := compareOrigins(old.origins, now.origins); change.What != "" {
		return change
	}
	return findNewField(old, now)
}

// findNewField notices a field that the stored values lack. It reads as Go's zero value, which suits a new optional
// field, but not a factor whose default in the schema is 1. A brief description has no fields to compare.
func findNewField(old, now description) topology.Change {
	i := slices.IndexFunc(now.fields, func(f field) bool { return !slices.ContainsFunc(old.fields, f.samePath) })
	if i < 0 || len(old.fields) == 0 {
		return topology.Change{}
	}
	return changed("its values have the new field %s, which is zero in all stored entries", now.fields[i].path)
}

func changed(format string, args ...any) topology.Change {
	return topology.Change{What: fmt.Sprintf(format, args...)}
}

// samePlain reports whether two encodings are equal, and determine the bytes whatever the Go type is.
func samePlain(a, b Encoding) bool { return a == b && a != Unknown && a != JSON }

// compareValues returns why values of the old structure would be misread, or "".
func compareValues(old, now description) string {
	if samePlain(old.value, now.value) {
		return ""
	}
	isJSON := old.value == JSON && now.value == JSON
	if !now.class.reads(old.class, isJSON) {
		return fmt.Sprintf("its values were %v, and are now %v", old.class, now.class)
	}
	added := ""
	for _, f := range now.fields {
		known := slices.IndexFunc(old.fields, f.samePath)
		// Two paths can have the same ID, so any entry of the same class counts.
		fits := func(o field) bool { return f.samePath(o) && f.class.reads(o.class, isJSON) }
		if known >= 0 && !slices.ContainsFunc(old.fields, fits) {
			return fmt.Sprintf("the field %s of its values was %v, and is now %v",
				f.path, old.fields[known].class, f.class)
		}
		if known < 0 && added == "" {
			added = f.path
		}
	}
	// JSON finds fields by name, so a renamed field would silently start again from zero. A field that is only added or
	// only removed loses nothing that the program still uses. Other encodings may not store names at all.
	removed := slices.ContainsFunc(old.fields, func(o field) bool {
		return !slices.ContainsFunc(now.fields, o.samePath)
	})
	if added != "" && removed && isJSON {
		return fmt.Sprintf("its values have lost a field and gained the field %s, so a field may have been renamed",
			added)
	}
	return ""
}

// compareOrigins notices a step that computes keys, and has been added or removed before the state. A Merge with a new
// stream adds an origin, and leaves the old keys valid.
func compareOrigins(old, now Origins) topology.Change {
	if old == 0 || now == 0 || old&now != 0 {
		return topology.Change{}
	}
	what := "a step that computes keys has been added or replaced before it, and its entries have the old keys"
	if now == FromTopic {
		what = "a step that computed its keys has been removed, and its entries have the old keys"
	}
	return topology.Change{What: what}
}
