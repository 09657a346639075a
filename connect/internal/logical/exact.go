package logical

import (
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/internal/data/change"
)

// exact marks a value that has replaced its stand-in, so that it is not converted again.
type exact struct{ value any }

// exact returns the value for a field that has a stand-in.
func (c *Converter) exact(f exactvalue.Field) (any, error) {
	kind := KindOf(f.Schema)
	isNumber := kind == Decimal || kind == VariableDecimal
	// Equal keys must give one ID, however they were written.
	if f.Equivalent && (f.Path[0] == change.InKey || !isNumber && kind != Span) {
		return f.StandIn, nil
	}
	if millis, isInteger := f.StandIn.(int64); isInteger && f.Schema == nil && c.KeepsMillis {
		if fraction, ok := withFraction(millis, f.Text); ok {
			return exact{fraction}, nil
		}
	}
	if isNumber {
		if number, err := connect.ParseDecimal(f.Text); err == nil {
			return exact{number}, nil
		}
		if c.Special != nil {
			return exact{c.Special(f.Text)}, nil
		}
	}
	if kind == Instant || f.Schema != nil && f.Schema.Name == connect.TimestampName {
		for _, layout := range []string{time.DateTime, time.DateTime + "Z07", time.DateTime + "Z07:00"} {
			if t, err := time.Parse(layout, f.Text); err == nil {
				return exact{t.UTC().Format(time.RFC3339Nano)}, nil
			}
		}
	}
	// Connect's Time is an instant on the first day of 1970, and a target has given the field the type for that.
	if f.Schema != nil && f.Schema.Name == connect.TimeName && !c.ClocksAsText {
		if t, err := time.Parse(time.DateTime, "1970-01-01 "+f.Text); err == nil {
			return exact{t.Format(time.RFC3339Nano)}, nil
		}
	}
	return exact{f.Text}, nil
}

// unwrap removes the marks of exact values, and the schemas of their fields. Only records with such values pay for the
// copies of their schemas.
func unwrap(s *connect.Schema, v any) (*connect.Schema, any) {
	switch v := v.(type) {
	case exact:
		return nil, v.value
	case connect.Map:
		out := slices.Clone(v)
		for i := range out {
			_, out[i].Value = unwrap(nil, out[i].Value)
		}
		if s != nil {
			s = s.Clone()
			s.Value = nil
		}
		return s, out
	case *connect.Struct:
		if v == nil {
			return s, nil
		}
		out := &connect.Struct{Schema: v.Schema.Clone(), Values: make([]any, len(v.Values))}
		for i, f := range v.Schema.Fields {
			out.Schema.Fields[i].Schema, out.Values[i] = unwrap(f.Schema, v.Values[i])
		}
		return out.Schema, out
	}
	return s, v
}
