package sql

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
)

// In PostgreSQL, a value of the type json keeps its exact text, which this package calls its spelling: '{"a":
// 1.0}'::json keeps its spaces and its zero. This file preserves that when a view or an INSERT writes such a column,
// and another query reads it.
//
// The text is embedded in the record's JSON as it is. That loses two things: the spaces around the value, and whether
// null is JSON's null or SQL's NULL. Where they matter, KindsHeader has an outline of the value: its text with a star
// in place of the JSON, or nothing for NULL. So ' 1 ' is written as 1, with the entry "json: * ". A json[] has an
// outline for each element.
//
// KindsHeader is the record header that maps a field's name to its kind: the run-time type that the
// JSON alone would not show, such as date.

const (
	outlinePrefix    = "json:"
	outlineSeparator = ","
	outlineStar      = "*"
	jsonSpaces       = " \t\r\n"
)

func isSpelled(t value.Type) bool { return t == value.TypeJSON() || t.Element() == value.TypeJSON() }

// spelledType returns the type of a name if that is json or json[], and otherwise the unknown type.
func spelledType(name string) value.Type {
	if t, _ := value.ParseType(name); isSpelled(t) {
		return t
	}
	return value.Type{}
}

// canBeSpelled reports whether a column keeps its spelling. It must be json or json[], and not in the primary key,
// because equal keys must be identical.
func canBeSpelled(c TableColumn, primaryKey []string) bool {
	return spelledType(c.Type).Known() && !slices.Contains(primaryKey, c.Name)
}

// hasSpelledColumns reports whether the query writes or reads a column of json.
func (q *Query) hasSpelledColumns() bool {
	writes := func(c Column) bool { return spelledType(c.Type.String()).Known() }
	return slices.ContainsFunc(q.Columns, writes) || slices.ContainsFunc(q.scans, (*scan).readsSpelling)
}

func (s *scan) readsSpelling() bool {
	return slices.ContainsFunc(s.layout, func(c *column) bool { return c.spelled.Known() })
}

// addSpelled adds a column of the type json or json[] to a record.
func (e *Encoder) addSpelled(r *Encoded, column int, v value.Value) {
	r.Value = append(nextMember(r.Value), e.names[column]...)
	var outlines []string
	needsOutlines := false
	add := func(document value.Value) {
		text := asString(value.AppendJSONText(nil, document))
		trimmed := strings.Trim(text, jsonSpaces)
		r.Value = append(r.Value, trimmed...)
		outline := strings.Replace(text, trimmed, outlineStar, 1)
		if document.IsNull() {
			outline = ""
		}
		outlines = append(outlines, outline)
		needsOutlines = needsOutlines || trimmed != text || document.IsJSONNull()
	}
	if e.columns[column].Type.Kind == value.Array && v.Kind == value.Array {
		r.Value = append(r.Value, '[')
		for it := v.Items(); it.Next(); {
			if len(outlines) > 0 {
				r.Value = append(r.Value, ',')
			}
			// Without an outline, outlined just returns the element with its exact text.
			add(outlined(it, ""))
		}
		r.Value = append(r.Value, ']')
	} else {
		add(v)
	}

	switch {
	// JSON's null without spaces has an ordinary kind. It is preferred to an outline, because releases that know no
	// outlines can read it.
	case v == value.JSONNull():
		r.Kinds = appendKind(r.Kinds, e.names[column], v)
	case needsOutlines:
		r.Kinds = append(nextMember(r.Kinds), e.names[column]...)
		r.Kinds = value.AppendQuoted(r.Kinds, outlinePrefix+strings.Join(outlines, outlineSeparator))
	}
}

// restoreSpelling gives the json columns of a row the exact text that they have in a plain JSON record.
func (d *decoder) restoreSpelling(r *kgo.Record, row value.Row) {
	for it := value.Fields(asString(r.Value), false); it.Next(); {
		name := it.Name()
		for _, f := range d.spelled {
			isNamed := name == f.name || !f.exact && strings.EqualFold(name, f.name)
			// If the row's value differs from the record's, the table's decoder has converted it, or has replaced it
			// because the record is broken. The record's text must not undo that.
			if !isNamed || row[f.index] != it.Value() {
				continue
			}
			outlines := outlinesOf(r, name)
			if d.layout[f.index].spelled.Kind != value.Array {
				row[f.index] = outlined(it, outlines)
			} else if row[f.index].Kind == value.Array {
				row[f.index] = outlinedElements(row[f.index], outlines)
			}
		}
	}
}

// outlinesOf returns the outlines that KindsHeader has for a field, or "".
func outlinesOf(r *kgo.Record, field string) string {
	for _, h := range r.Headers {
		if h.Key != KindsHeader {
			continue
		}
		kinds, _ := value.ParseJSON(asString(h.Value))
		kind, _ := kinds.Member(field, true)
		if outlines, found := strings.CutPrefix(kind.S, outlinePrefix); found {
			return outlines
		}
	}
	return ""
}

// outlined returns the current item as a value of json. Without a valid outline, null is NULL.
func outlined(it value.Items, outline string) value.Value {
	if strings.Trim(outline, jsonSpaces) == outlineStar {
		v, _ := value.ParseDocument(strings.Replace(outline, outlineStar, it.Raw(), 1), value.TypeJSON())
		return v
	}
	if it.Raw() == "null" {
		return value.Value{}
	}
	return it.Spelled()
}

func outlinedElements(array value.Value, outlines string) value.Value {
	var elements []value.Value
	for it := array.Items(); it.Next(); {
		var outline string
		outline, outlines, _ = strings.Cut(outlines, outlineSeparator)
		elements = append(elements, outlined(it, outline).AsElement())
	}
	return value.ArrayFrom(elements)
}
