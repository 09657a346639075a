package postgres

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/text/java"
	"ottla.dev/ottla/internal/text/rawjson"
)

// This file decodes PostgreSQL's text form of arrays ({1,NULL,"a b"}), hstore values ("k"=>"v") and pgvector vectors
// into the values that Debezium writes.

// array maps an array with one dimension.
func (m typeMapper) array(element *dataType, typmod int) codec {
	element, typmod = element.resolve(typmod)
	e := m.codec(element, typmod)
	// Debezium leaves out arrays of these types.
	if e.schema == nil ||
		element.builtin &&
			slices.Contains(
				[]string{"money", "name", "interval", "bit", "varbit", "xml", "point", "box", "refcursor"},
				element.name,
			) {
		return codec{}
	}
	items := e.schema
	delimiter := byte(',')
	if !element.enum {
		items = items.AsOptional()
	}
	// PostGIS declares a colon as the array delimiter of its types.
	if element.name == "geometry" || element.name == "geography" {
		delimiter = ':'
	}
	c := codec{schema: &connect.Schema{Type: connect.TypeArray, Value: items}, zero: []any{}}
	c.decode = func(text []byte) (any, error) { return parseArray(text, delimiter, e.decode, items.Optional) }

	// An update omits a large array that it did not change. The placeholder for the omitted value must fit the array's
	// schema, so an integer array gets the bytes of the placeholder text as its elements.
	var placeholder []any
	switch {
	case element.name == "uuid":
		placeholder = []any{m.placeholderUUID}
	case e.unavailable != nil:
		placeholder = []any{e.unavailable}
	case element.name == "int4" || element.name == "int8":
		for _, b := range []byte(m.placeholder) {
			n, _ := e.decode(fmt.Append(nil, int8(b)))
			placeholder = append(placeholder, n)
		}
	default:
		return c
	}
	c.unavailable = placeholder
	return c
}

// errBounds is returned together with the elements of an array such as [0:1]={10,20}. A record has no bounds, so a[1]
// would be 20 in the database and 10 in a copy.
var errBounds = errors.New("an array does not start at index 1, and a record cannot keep its bounds; " +
	"renumber the arrays of the column with an UPDATE such as SET a = a[:]")

// parseArray parses a one-dimensional array. An element that is NaN or infinite and has no decimal value becomes null,
// and parseArray then returns both the array and errNotFinite.
func parseArray(text []byte, delimiter byte, decode decoder, nullable bool) (any, error) {
	start := bytes.IndexByte(text, '{')
	if start < 0 || text[len(text)-1] != '}' {
		return nil, invalid("array")
	}
	values := []any{}
	var inexact error
	if start > 0 { // the server prints the bounds only if the lower bound is not 1
		inexact = errBounds
	}
	for text = text[start+1 : len(text)-1]; len(text) > 0; text = text[min(1, len(text)):] {
		var element []byte
		switch text[0] {
		case '{':
			return nil, errors.New("arrays with more than one dimension are not supported")
		case '"':
			element, text = unquote(text)
		default:
			end := bytes.IndexByte(text, delimiter)
			if end < 0 {
				end = len(text)
			}
			element = text[:end]
			text = text[end:]
			// Only an unquoted NULL is null. The server quotes the string "NULL".
			if string(element) == "NULL" {
				if !nullable {
					return nil, errors.New("null elements are not supported in arrays of an enum")
				}
				values = append(values, nil)
				continue
			}
		}
		v, err := decode(element)
		if errors.Is(err, errNotFinite) {
			inexact = err
		} else if err != nil {
			return nil, err
		}
		values = append(values, v)
	}
	return values, inexact
}

// unquote reads a string in double quotes with backslash escapes.
func unquote(text []byte) (value, rest []byte) {
	i := 1
	for ; i < len(text) && text[i] != '"'; i++ {
		if text[i] == '\\' && i+1 < len(text) {
			i++
		}
		value = append(value, text[i])
	}
	return value, text[min(i+1, len(text)):]
}

func (m typeMapper) hstore() codec {
	schema := cdc.Semantic(connect.TypeString, "data.Json")
	convert := hstoreJSON
	if m.hstoreMap {
		schema = &connect.Schema{
			Type:  connect.TypeMap,
			Key:   plain(connect.TypeString),
			Value: plain(connect.TypeString).AsOptional(),
		}
		convert = func(entries connect.Map) any { return entries }
	}
	return codec{
		schema:      schema,
		zero:        convert(connect.Map{}),
		unavailable: convert(connect.Map{{Key: m.placeholder, Value: m.placeholder}}),
		decode: func(text []byte) (any, error) {
			entries := connect.Map{}
			for len(text) > 0 {
				key, rest := unquote(text)
				rest, ok := bytes.CutPrefix(rest, []byte("=>"))
				if !ok {
					return nil, invalid("hstore")
				}
				entry := connect.Entry{Key: string(key)}
				if text, ok = bytes.CutPrefix(rest, []byte("NULL")); !ok {
					var value []byte
					value, text = unquote(rest)
					entry.Value = string(value)
				}
				entries = append(entries, entry)
				text = bytes.TrimPrefix(text, []byte(", "))
			}
			// Debezium writes the entries in the iteration order of a Java HashMap.
			java.HashOrder(entries, java.DefaultCapacity, func(e connect.Entry) int32 {
				key, _ := e.Key.(string)
				return java.HashCode(key)
			})
			return convert(entries), nil
		},
	}
}

func hstoreJSON(entries connect.Map) any {
	out := []byte{'{'}
	for i, e := range entries {
		if i > 0 {
			out = append(out, ',')
		}
		out = appendJSON(append(appendJSON(out, e.Key), ':'), e.Value)
	}
	return string(append(out, '}'))
}

// appendJSON appends a string or null as Debezium does.
func appendJSON(dst []byte, value any) []byte {
	text, ok := value.(string)
	if !ok {
		return append(dst, "null"...)
	}
	return rawjson.AppendString(dst, text, rawjson.JacksonText)
}

// vector maps a dense vector of pgvector, such as "[1,2.5]".
func vector(name string, element codec) codec {
	schema := cdc.Semantic(connect.TypeArray, name)
	schema.Value = element.schema
	return codec{schema: schema, zero: []any{}, decode: func(text []byte) (any, error) {
		return parseArray(slices.Concat([]byte("{"), bytes.Trim(text, "[]"), []byte("}")), ',', element.decode, false)
	}}
}
