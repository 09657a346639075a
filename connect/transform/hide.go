package transform

import (
	"fmt"
	"reflect"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	rowchange "ottla.dev/ottla/internal/data/change"
)

// MaskField and the exclude list of ReplaceField keep values out of a topic or a target. Kafka's transforms look only
// at the top level, and ignore a name that they do not find there. So customer.ssn, a column of a change event, and a
// misspelt name all hide nothing, and the value is exported without an error.
//
// A hider handles the names that are not at the top level. It hides the field at the name's path, in both rows of a
// change event. Tables and documents differ in their fields, so a name without a field is no error by itself. It is an
// error if the record has another field that the name probably means.

const searchProperty = "ottla.search.fields"

func searchFieldsProperty() connect.Property {
	return connect.Property{
		Name:    searchProperty,
		Type:    connect.PropertyBoolean,
		Default: "true",
		Doc: "Whether a name to hide can also be a path such as `customer.ssn`, or a column of a change event. A name " +
			"that finds no field, but resembles one, then rejects the record. With `false`, only the top level counts, " +
			"and `MaskField` does not check the key.",
	}
}

// withEarlierSearch keeps the records and schemas of the connectors that already have these transforms.
func withEarlierSearch(classes []plugin) []plugin {
	for i := range classes {
		classes[i].EarlierDefaults = []connect.EarlierDefault{{
			Version:  1,
			Property: searchProperty,
			Value:    "false",
			Risk:     "the transform hides no nested or misspelt field",
		}}
	}
	return classes
}

type hider struct {
	names      []hiddenName
	editor     pathEditor
	lookalikes lookalikes
}

type hiddenName struct {
	name    string
	inEvent []string // the paths in a change event
	found   bool     // some record has had the field, so the name is not misspelt
}

// newHider returns a hider that replaces the values of fields with the results of mask, or removes the fields if mask
// is nil.
func newHider(cfg connect.Config, names []string, mask func(any) (any, error)) *hider {
	h := &hider{editor: pathEditor{mask: mask}, lookalikes: lookalikes{listed: names, inLongerNames: mask != nil}}
	if !cfg.Bool(searchProperty) {
		return h
	}
	for _, name := range names {
		// A value that is hidden in the new row would appear as the old value of the next update.
		column := strings.TrimPrefix(name, "after.")
		paths := []string{"before." + column, "after." + column}
		if column == name {
			paths = append(paths, name)
		}
		h.names = append(h.names, hiddenName{name: name, inEvent: paths})
	}
	return h
}

// hideNested hides the listed fields that are below the top level of d.
func (h *hider) hideNested(d datum) (datum, error) {
	for i := range h.names {
		n := &h.names[i]
		if hasField(d.value, n.name) {
			n.found = true
			continue
		}
		fields := rowchange.Scan(cdc.Values{}, cdc.Values{}.Items(d.value))
		paths := []string{n.name}
		if fields.MayBeEnvelope() {
			paths = n.inEvent
		}
		for _, path := range paths {
			value, found, err := h.editor.edit(d.value, path)
			if err != nil {
				return d, inField(n.name, err)
			}
			d.value = value
			n.found = n.found || found
		}
		if v, isStruct := d.value.(*connect.Struct); isStruct && v != nil && h.editor.mask == nil {
			d.schema = v.Schema
		}
		if n.found || d.schema != nil && rowchange.IsNoticeSchema(d.schema.Name) {
			continue
		}
		if other := h.lookalikes.find(n.name, d.value, fields.MayBeEnvelope()); other != "" {
			return d, fmt.Errorf("the record has no field %q to hide, but it has %s; correct the name, or if that "+
				"field may stay, use a predicate to skip this topic, or set %s=false, which hides only top-level "+
				"fields, and no columns of change events", n.name, other, searchProperty)
		}
	}
	return d, nil
}

// checkKey fails if a record's key has a field to mask with the same value, as it has for a column of the primary key.
// Masking the key too is left to the user, because rows with equal keys replace each other.
func (h *hider) checkKey(key, value any) error {
	for _, n := range h.names {
		column := strings.TrimPrefix(n.name, "after.")
		inKey := fieldValue(key, column)
		if inKey == nil {
			continue
		}
		if masked, err := h.editor.mask(inKey); err == nil && reflect.DeepEqual(masked, inKey) {
			continue
		}
		for _, row := range [...]any{value, fieldValue(value, "before"), fieldValue(value, "after")} {
			if reflect.DeepEqual(fieldValue(row, column), inKey) {
				return fmt.Errorf("the record's key has the clear value of the masked field %q; give the records "+
					"another key before this transform, or remove the name from its fields", column)
			}
		}
	}
	return nil
}

// fieldValue returns a field of a struct or a map, or nil.
func fieldValue(object any, name string) any {
	switch v := object.(type) {
	case *connect.Struct:
		return v.Get(name)
	case connect.Map:
		return lookup(v, name)
	}
	return nil
}

// isNested reports whether a name has had a field, although m lacks it at its top level.
func (h *hider) isNested(m connect.Map, name string) bool {
	for _, n := range h.names {
		if n.name == name && n.found && !hasField(m, name) {
			fields := rowchange.Scan(cdc.Values{}, cdc.Values{}.Items(m))
			return strings.Contains(name, ".") || fields.MayBeEnvelope()
		}
	}
	return false
}

func hasField(value any, name string) (found bool) {
	switch v := value.(type) {
	case *connect.Struct:
		found = v != nil && v.Schema.Index(name) >= 0
	case connect.Map:
		_, found = v.Get(name)
	}
	return found
}
