package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

// In {"a":2,"a":3}, the first member is shadowed: as jsonb, the value is {"a":3}. Within a query, a jsonb value keeps
// the text that it was read from, and each operation ignores shadowed members. But a client's JSON parser may take the
// first member instead of the last. So this file removes shadowed members where rows leave a query, for a client or for
// a topic. The type json keeps them, as in PostgreSQL.

// jsonbColumns has the indexes of the columns of a result that are jsonb or jsonb[].
type jsonbColumns []int

func jsonbColumnsOf(types []value.Type) (columns jsonbColumns) {
	for i, t := range types {
		if t == value.TypeJSONB() || t.Element() == value.TypeJSONB() {
			columns = append(columns, i)
		}
	}
	return columns
}

// dropShadowed returns rows without shadowed members. It copies what it changes, since operators may keep their rows.
func (columns jsonbColumns) dropShadowed(rows []Change) []Change {
	isCopy := false
	for i, c := range rows {
		for _, column := range columns {
			if !hasShadowed(c.Value[column]) {
				continue
			}
			if !isCopy {
				rows = slices.Clone(rows)
				isCopy = true
			}
			row := slices.Clone(rows[i].Value)
			row[column].S = string(appendUnshadowed(nil, row[column]))
			rows[i].Value = row
		}
	}
	return rows
}

// unshadowedOutput applies dropShadowed to the rows of an Output.
type unshadowedOutput struct {
	Output
	columns jsonbColumns
}

func withoutShadowed(out Output, columns []Column) Output {
	found := jsonbColumnsOf(each(columns, func(c Column) value.Type { return c.Type }))
	if len(found) == 0 {
		return out
	}
	return unshadowedOutput{out, found}
}

func (o unshadowedOutput) Write(rows []Change) error {
	return o.Output.Write(o.columns.dropShadowed(rows))
}

func hasItems(v value.Value) bool { return v.Kind == value.Object || v.Kind == value.Array }

// nestedItem returns the current item if it is an object or an array. It does not decode a string or a number.
func nestedItem(it *value.Items) (item value.Value, isNested bool) {
	// In the internal text of a document, @ starts a value with a type tag, which must be decoded to learn its kind.
	if strings.IndexByte("{[@", it.Raw()[0]) >= 0 {
		item = it.Value()
	}
	return item, hasItems(item)
}

// hasShadowed reports whether an object at any depth has two members with the same name.
func hasShadowed(v value.Value) bool {
	if !hasItems(v) {
		return false
	}
	const usualMembers = 32 // so many names need no allocation
	names := make([]string, 0, usualMembers)
	for it := v.Items(); it.Next(); {
		if item, isNested := nestedItem(&it); isNested && hasShadowed(item) {
			return true
		}
		if v.Kind == value.Object {
			names = append(names, it.Name())
		}
	}
	slices.Sort(names)
	return len(slices.Compact(names)) < len(names)
}

// appendUnshadowed appends an object or an array as typed JSON. The remaining members keep their order.
func appendUnshadowed(dst []byte, v value.Value) []byte {
	remaining := map[string]int{} // how often each name is yet to come
	for it := v.Items(); v.Kind == value.Object && it.Next(); {
		remaining[it.Name()]++
	}

	it := v.Items()
	dst = append(dst, it.Opening())
	start := len(dst)
	for it.Next() {
		name := it.Name()
		remaining[name]--
		// A later member has the same name, and wins. For an array the map starts empty, so no element is skipped.
		if remaining[name] > 0 {
			continue
		}
		if len(dst) > start {
			dst = append(dst, ',')
		}
		if v.Kind == value.Object {
			dst = append(value.AppendQuoted(dst, name), ':')
		}
		if item, isNested := nestedItem(&it); isNested {
			dst = appendUnshadowed(dst, item)
		} else {
			dst = append(dst, it.Raw()...)
		}
	}
	return append(dst, it.Closing())
}
