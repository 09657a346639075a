package exactvalue

import (
	"reflect"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/change"
)

// After ReplaceField has renamed rate to price, the header must name price. After MaskField has masked rate, the header
// must not have its value any more. No transform has to know that. Follow applies the transform a second time, to a
// probe: a copy of the record with Values in place of the stand-ins. A transform that only moves a field moves its
// Value along. A transform that drops, masks or converts the field loses the Value, or rejects its Go type.

// Follow applies a transform to a record that has the header, and updates the header. The result is otherwise that of
// the transform alone. If the transform removes the header, the record keeps only its stand-ins.
func Follow(t connect.Transform, r *connect.Record, from *connect.Origin) (keep bool, err error) {
	all, err := parseHeader(r)
	if err != nil {
		return false, err
	}
	before := *r
	if keep, err = t.Apply(r, from); !keep || err != nil || !Has(r) {
		return keep, err
	}
	var fields []Field
	var kept change.Exacts
	for _, e := range all {
		if f, found := fieldOf(&before, e); found {
			fields = append(fields, f)
		} else if isUnparsedAndUnchanged(&before, r, e.Path) {
			kept = append(kept, e)
		}
	}
	moved, accepted := probe(t, before, from, fields, r)
	// The transform has rejected at least one of the Values, so it gets them one at a time.
	for i := 0; !accepted && len(fields) > 1 && i < len(fields); i++ {
		one, _ := probe(t, before, from, fields[i:i+1], r)
		moved = append(moved, one...)
	}
	setHeader(r, append(kept, moved...))
	return true, nil
}

// isUnparsedAndUnchanged reports whether the key or the value has passed a transform as bytes or text, as in a mirror.
func isUnparsedAndUnchanged(before, after *connect.Record, path []string) bool {
	_, was := side(before, path)
	_, is := side(after, path)
	switch (*was).(type) {
	case []byte, string:
		return reflect.DeepEqual(*was, *is)
	}
	return false
}

// probe returns the places to which a transform moves some fields of r. result is the transformed record.
func probe(
	t connect.Transform, r connect.Record, from *connect.Origin, fields []Field, result *connect.Record,
) (moved change.Exacts, accepted bool) {
	if len(fields) == 0 {
		return nil, true
	}
	for _, f := range fields {
		put(&r, f.Path, f.Value)
	}
	if !accepts(t, &r, from) {
		return nil, false
	}
	note := func(path []string, v Value) {
		e := change.Exact{Path: slices.Clone(path), Text: v.Text, Equivalent: v.Equivalent}
		// A transform may pass a Go type that it does not know, although it has changed the stand-in.
		if f, found := fieldOf(result, e); found && f.hasStandIn(v.StandIn) {
			moved = append(moved, e)
		}
	}
	detach(r.Key, []string{change.InKey}, note)
	detach(r.Value, []string{change.InValue}, note)
	return moved, true
}

func accepts(t connect.Transform, r *connect.Record, from *connect.Origin) (accepted bool) {
	defer func() { _ = recover() }() // a failed type assertion is a rejection too
	// A filter on the field may drop the probe, although it has kept the record. The probe's fields are then in place.
	_, err := t.Apply(r, from)
	return err == nil
}

// hasStandIn allows for transforms that replace null with the field's default.
func (f Field) hasStandIn(standIn any) bool {
	return reflect.DeepEqual(f.StandIn, standIn) ||
		standIn == nil && f.Schema != nil && reflect.DeepEqual(f.StandIn, f.Schema.Default)
}
