package opensearch

import (
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/logical"
)

// This file decides which logical types are converted for an index. A field of an index keeps its type, so a field that
// is already mapped for the unconverted form, as by the Java connector, keeps getting that form.

// conversion is what the converters of a topic depend on.
type conversion struct {
	mode         string // of logical.Property
	ignoreSchema bool
	mappings     []object // of the indexes, once they have been read
}

// converter returns the converter for records that are documents, or for envelopes whose rows are.
func (c conversion) converter(envelopes bool) *logical.Converter {
	selects := func(path []string, s *connect.Schema) bool {
		if envelopes {
			if len(path) == 0 || path[0] != "after" {
				return false
			}
			path = path[1:]
		}
		kind := logical.KindOf(s)
		isUnconverted := func(mapping object) bool { return takesUnconverted(fieldAt(mapping, path), kind) }
		return c.wants(kind, envelopes) && !slices.ContainsFunc(c.mappings, isUnconverted)
	}
	return &logical.Converter{Selects: selects, KeepsStandIns: c.mode == logical.Off, KeepsMillis: true}
}

// wants reports whether a kind is converted in a field that has no mapping yet.
func (c conversion) wants(kind logical.Kind, envelopes bool) bool {
	switch {
	case kind == logical.Decimal: // the mapper writes it as a number
		return c.ignoreSchema && c.mode != logical.Off
	case c.mode == logical.Off:
		// A migration can change the unit of a timestamp, but the field should keep its meaning.
		return kind == logical.Instant && envelopes && !c.ignoreSchema
	}
	return kind == logical.VariableDecimal || c.mode == logical.All || !c.ignoreSchema
}

// fieldAt returns the mapping of a field, or nil. The cluster reads a name with dots as a path.
func fieldAt(mapping object, path []string) object {
	for name := range strings.SplitSeq(strings.Join(path, "."), ".") {
		properties, _ := mapping["properties"].(object)
		mapping, _ = properties[name].(object)
	}
	return mapping
}

// takesUnconverted reports whether the mapping of a field is for the values of a kind as they are in a record.
func takesUnconverted(field object, kind logical.Kind) bool {
	name, _ := field["type"].(string)
	format, hasFormat := field["format"].(string)
	switch kind {
	case logical.VariableDecimal:
		return field["properties"] != nil || name == "object"
	case logical.Decimal:
		return name == "text" || name == "keyword" || name == "binary"
	case logical.Bits:
		return name == "binary"
	case logical.Instant:
		if name == "date" || name == "date_nanos" {
			return hasFormat && !strings.Contains(format, "date_optional_time")
		}
	default:
	}
	return name != "" && name != "text" && name != "keyword"
}

// withNumerics returns an envelope without a schema whose row has decimals in place of Debezium's objects of a scale and
// base64. A field that is mapped for such an object would reject NaN. It returns nil if the row has none.
func (c conversion) withNumerics(envelope any) connect.Map {
	members, _ := envelope.(connect.Map)
	at := slices.IndexFunc(members, func(e connect.Entry) bool { return e.Key == any("after") })
	if at < 0 || c.mode == logical.Off {
		return nil
	}
	row, _ := members[at].Value.(connect.Map)
	var converted connect.Map
	for i, column := range row {
		number, isNumeric := logical.BareNumeric(column.Value)
		name, _ := column.Key.(string)
		if !isNumeric || slices.ContainsFunc(c.mappings, func(mapping object) bool {
			return takesUnconverted(fieldAt(mapping, []string{name}), logical.VariableDecimal)
		}) {
			continue
		}
		if converted == nil {
			converted = slices.Clone(row)
		}
		converted[i].Value = withFraction(number)
	}
	if converted == nil {
		return nil
	}
	members = slices.Clone(members)
	members[at].Value = converted
	return members
}

// withExactDecimals returns the document of an upsert. The cluster merges that as a tree of doubles, so a decimal that
// a double would round becomes a string, which a numeric field accepts too.
func withExactDecimals(value any, hasSchema bool) any {
	switch v := value.(type) {
	case connect.Decimal:
		if _, isDouble := logical.AsDouble(v); isDouble && !hasSchema {
			break
		}
		text := v.String()
		if strings.Contains(text, ".") {
			text = strings.TrimSuffix(strings.TrimRight(text, "0"), ".")
		}
		if f, _ := strconv.ParseFloat(text, 64); strconv.FormatFloat(f, 'f', -1, 64) != text {
			return v.String()
		}
	case []any:
		elements := make([]any, len(v))
		for i, element := range v {
			elements[i] = withExactDecimals(element, hasSchema)
		}
		return elements
	case connect.Map:
		members := slices.Clone(v)
		for i := range members {
			members[i].Value = withExactDecimals(members[i].Value, hasSchema)
		}
		return members
	case *connect.Struct: // with schema.ignore, where only the fields without a schema are written as numbers
		if v == nil || len(v.Values) != len(v.Schema.Fields) {
			break
		}
		row := &connect.Struct{Schema: v.Schema, Values: slices.Clone(v.Values)}
		for i, f := range v.Schema.Fields {
			if f.Schema == nil || f.Schema.Type == connect.TypeStruct {
				row.Values[i] = withExactDecimals(row.Values[i], hasSchema)
			}
		}
		return row
	}
	return value
}
