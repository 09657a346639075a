package transform

import (
	"errors"
	"fmt"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/reshape"
)

func extractField() []plugin {
	return keyAndValue(
		"ExtractField",
		"Replaces a struct or map with one of its fields. Null stays null.",
		connect.ConfigDef{
			{Name: "field", Required: true, Doc: "The name of the field."},
			{
				Name:    "field.syntax.version",
				Default: "V1",
				Values:  []string{"V1", "V2"},
				Doc:     "With V2, dots separate the names of nested fields, and backticks enclose a name that contains dots.",
			},
			replaceNullProperty(),
		},
		func(cfg connect.Config) (_ edit, err error) {
			path := []string{cfg.String("field")}
			defaults := cfg.Bool(replaceNull)
			if cfg.String("field.syntax.version") == "V2" {
				path, err = splitPath(path[0])
			}
			return func(d datum, _ *connect.Record, _ *connect.Origin) (_ datum, err error) {
				for i := 0; i < len(path) && err == nil; i++ {
					d, err = extract(d, path[i], defaults || i < len(path)-1)
				}
				return d, err
			}, err
		},
	)
}

func extract(d datum, name string, defaults bool) (datum, error) {
	switch {
	case d.schema == nil && d.value == nil:
		return d, nil
	case d.schema == nil:
		m, err := asMap(d.value)
		return datum{nil, lookup(m, name)}, err
	case d.schema.Type != connect.TypeStruct:
		return d, fmt.Errorf("cannot extract the field %q: the schema's type is %v, not STRUCT", name, d.schema.Type)
	}
	i := d.schema.Index(name)
	if i < 0 {
		return d, errUnknownField(name, d.schema)
	}
	if d.value == nil {
		return datum{d.schema.Fields[i].Schema, nil}, nil
	}
	v, err := asStruct(d.value)
	if err != nil {
		return d, err
	}
	return datum{d.schema.Fields[i].Schema, reshape.Field(v, i, defaults)}, nil
}

// splitPath splits a path of KIP-821. A backtick closes a name if a dot or the end follows it and
// no backslash precedes it.
func splitPath(path string) (names []string, err error) {
	for more := true; more; {
		var name string
		if rest, quoted := strings.CutPrefix(path, "`"); quoted {
			for rest += "."; ; {
				part, after, closed := strings.Cut(rest, "`.")
				if !closed {
					return nil, errors.New("invalid field path: a backtick is not closed")
				}
				part, escaped := strings.CutSuffix(part, `\`)
				name = name + part
				rest = after
				if !escaped {
					break
				}
				name += "`."
			}
			path, more = strings.CutSuffix(rest, ".")
		} else {
			name, path, more = strings.Cut(path, ".")
		}
		names = append(names, name)
	}
	return names, nil
}
