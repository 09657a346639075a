package opensearch

import (
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
)

// dateFields is the part of a mapping that leads to fields which read a number as milliseconds since 1970. Such a field
// is empty but not nil.
type dateFields map[string]dateFields

// of returns the part for a member of an object. The cluster reads a name with dots as a path.
func (d dateFields) of(name string) dateFields {
	if d == nil {
		return nil
	}
	for part := range strings.SplitSeq(name, ".") {
		d = d[part]
	}
	return d
}

// with adds the date fields of a mapping.
func (d dateFields) with(mapping object) dateFields {
	if readsMillis(mapping) {
		return dateFields{}
	}
	properties, _ := mapping["properties"].(object)
	for name, property := range properties {
		field, _ := property.(object)
		first, rest, isPath := strings.Cut(name, ".")
		if isPath {
			field = object{"properties": object{rest: field}}
		}
		below := d[first].with(field)
		if below == nil {
			continue
		}
		if d == nil {
			d = dateFields{}
		}
		d[first] = below
	}
	return d
}

func readsMillis(field object) bool {
	format, hasFormat := field["format"].(string)
	isDate := field["type"] == "date" || field["type"] == "date_nanos"
	return isDate && (!hasFormat || strings.Contains(format, "epoch_millis"))
}

// timeNumber returns the number for a Date, a Time or a Timestamp in a field. A Date keeps its days in any field but a
// date, because the documents before it have days there.
func timeNumber(s *connect.Schema, t time.Time, field dateFields) (int64, error) {
	number, err := convert.TimeNumber(s, t)
	if isDateField := field != nil && len(field) == 0; isDateField {
		return t.UnixMilli(), err
	}
	return number, err
}
