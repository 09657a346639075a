package s3

import (
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/reshape"
)

// maxHistory is how many schemas a Kafka partition remembers.
const maxHistory = 16

// A projection converts a value to another schema.
type projection func(any) any

func unchanged(v any) any { return v }

// history applies schema.compatibility to the values of one Kafka partition.
type history struct {
	known []*evolved // in the order of their first records
}

type evolved struct {
	schema  *connect.Schema
	target  *connect.Schema // nil until it is needed
	project projection
}

// resolve returns the schema with which to write a value of schema s, and the conversion to it.
func (h *history) resolve(s *connect.Schema, compatibility string) (*connect.Schema, projection) {
	if s == nil || compatibility == "NONE" {
		return s, unchanged
	}
	i := slices.IndexFunc(h.known, func(e *evolved) bool { return e.schema.Equal(s) })
	if i < 0 {
		if len(h.known) == maxHistory {
			h.known = slices.Delete(h.known, 1, 2) // FORWARD needs the first
		}
		for _, e := range h.known {
			e.target = nil
		}
		i = len(h.known)
		h.known = append(h.known, &evolved{schema: s})
	}
	e := h.known[i]
	if e.target != nil {
		return e.target, e.project
	}
	e.target = e.schema
	e.project = unchanged
	best := i
	for j, other := range h.known {
		if j == best || !preferred(other.schema, h.known[best].schema, j > best, compatibility == "FORWARD") {
			continue
		}
		if project := newProjection(s, other.schema); project != nil {
			best = j
			e.target = other.schema
			e.project = project
		}
	}
	return e.target, e.project
}

// preferred reports whether records of schema b should be written with schema a. Without versions,
// the order of arrival is weak evidence: a task may start between the records of an old and a new
// producer. BACKWARD then never prefers a schema that lacks a field.
func preferred(a, b *connect.Schema, arrivedLater, forward bool) bool {
	switch {
	case a.Version != 0 && b.Version != 0 && a.Version != b.Version:
		return a.Version > b.Version != forward
	case forward:
		return !arrivedLater
	}
	return hasFieldsOf(a, b) && (arrivedLater || !hasFieldsOf(b, a))
}

func hasFieldsOf(a, b *connect.Schema) bool {
	if a == nil || b == nil {
		return a == b
	}
	for _, f := range b.Fields {
		if i := a.Index(f.Name); i < 0 || !hasFieldsOf(a.Fields[i].Schema, f.Schema) {
			return false
		}
	}
	return hasFieldsOf(a.Key, b.Key) && hasFieldsOf(a.Value, b.Value)
}

// newProjection returns nil if some value of from has no equivalent in to.
func newProjection(from, to *connect.Schema) projection {
	if from.Name != to.Name || !slices.Equal(from.Parameters, to.Parameters) ||
		from.Optional && !to.Optional && to.Default == nil {
		return nil
	}
	project := requiredProjection(from, to)
	if project == nil {
		return nil
	}
	return func(v any) any {
		if v == nil && !from.Optional {
			v = from.Default
		}
		if v == nil {
			return nil // if to is required, the format applies its default
		}
		return project(v)
	}
}

func requiredProjection(from, to *connect.Schema) projection {
	switch {
	case from.Type < to.Type && to.Type <= connect.TypeFloat64:
		return func(v any) any { return widen(v, to.Type) }
	case from.Type != to.Type:
		return nil
	case from.Type == connect.TypeStruct:
		return structProjection(from, to)
	case from.Type == connect.TypeArray:
		element := newProjection(from.Value, to.Value)
		if element == nil {
			return nil
		}
		return eachOf[[]any](element)
	case from.Type == connect.TypeMap:
		key := newProjection(from.Key, to.Key)
		value := newProjection(from.Value, to.Value)
		if key == nil || value == nil {
			return nil
		}
		return eachOf[connect.Map](func(e connect.Entry) connect.Entry {
			return connect.Entry{Key: key(e.Key), Value: value(e.Value)}
		})
	}
	return unchanged
}

// eachOf projects the elements of a list. Like the other projections, it passes on a value of the
// wrong type, which the format then rejects.
func eachOf[L ~[]E, E any](project func(E) E) projection {
	return func(v any) any {
		list, ok := v.(L)
		if !ok {
			return v
		}
		out := make(L, len(list))
		for i, e := range list {
			out[i] = project(e)
		}
		return out
	}
}

func structProjection(from, to *connect.Schema) projection {
	sources := make([]int, len(to.Fields))
	fields := make([]projection, len(to.Fields))
	for i, f := range to.Fields {
		if sources[i] = from.Index(f.Name); sources[i] >= 0 {
			if fields[i] = newProjection(from.Fields[sources[i]].Schema, f.Schema); fields[i] == nil {
				return nil
			}
		} else if !f.Schema.Optional && f.Schema.Default == nil {
			return nil
		}
	}
	return func(v any) any {
		st, ok := v.(*connect.Struct)
		if !ok || st == nil || len(st.Values) != len(from.Fields) {
			return v
		}
		out := connect.NewStruct(to)
		for i, source := range sources {
			if source >= 0 {
				out.Values[i] = fields[i](st.Values[source])
			} else {
				out.Values[i] = to.Fields[i].Schema.Default
			}
		}
		return out
	}
}

func widen(v any, to connect.Type) any {
	if f, ok := v.(float32); ok {
		return float64(f)
	}
	n, ok := reshape.Int64(v)
	if !ok {
		return v
	}
	return [...]any{int16(n), int32(n), n, float32(n), float64(n)}[to-connect.TypeInt16]
}
