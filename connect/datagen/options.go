package datagen

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/text/textfile"
)

// options chooses among the values of a list, or of a file.
func (g *generator) options(a *format.Avro, v any) (_ node, err error) {
	values, _ := v.([]any)
	if from, ok := v.(format.Object); ok {
		if values, err = g.readOptions(from); err != nil {
			return nil, fmt.Errorf("options: %w", err)
		}
	}
	if len(values) == 0 {
		return nil, errors.New("options must be a list that is not empty, or name a file with such values")
	}
	encoded := make([][]byte, len(values))
	total := 0
	for i, value := range values {
		var ok bool
		if encoded[i], ok = encode(nil, a, value); !ok {
			return nil, fmt.Errorf("option %d is not a valid %s", i+1, a.Type)
		}
		if total += len(encoded[i]); total > connect.MaxReadFileBytes {
			return nil, fmt.Errorf("the options have more than %d bytes", connect.MaxReadFileBytes)
		}
	}
	return func(dst []byte) []byte { return append(dst, encoded[g.random.IntN(len(encoded))]...) }, nil
}

func (g *generator) readOptions(from format.Object) (values []any, _ error) {
	if from.String("encoding") != "json" {
		return nil, errors.New(`a file needs "encoding": "json"; other encodings are not supported`)
	}
	data, err := connect.ReadFile(g.host, from.String("file"))
	if err != nil {
		return nil, err
	}
	in, err := textfile.NewValues(bytes.NewReader(data), textfile.Options{}, textfile.KeepArrays)
	for err == nil {
		var text []byte
		if text, err = in.Next(); err == nil {
			var value any
			value, err = format.ParseTree(string(text))
			values = append(values, value)
		}
	}
	if errors.Is(err, io.EOF) {
		return values, nil
	}
	return nil, fmt.Errorf("%s: %w", from.String("file"), err)
}

// encode appends a JSON value in Avro's binary encoding, and reports whether it fits the type.
func encode(dst []byte, a *format.Avro, value any) (_ []byte, ok bool) {
	if a.Type == "union" {
		return encodeUnion(dst, a, value)
	}
	switch v := value.(type) {
	case nil:
		return dst, a.Type == "null"
	case bool:
		return appendBool(dst, v), a.Type == "boolean"
	case json.Number:
		return encodeNumber(dst, a, string(v))
	case string:
		switch a.Type {
		case "enum":
			i := slices.Index(a.Symbols, v)
			return binary.AppendVarint(dst, int64(i)), i >= 0
		case "fixed":
			return append(dst, v...), len(v) == a.Size
		}
		return appendString(dst, v), a.Type == "string" || a.Type == "bytes"
	case []any:
		ok = a.Type == "array"
		for i := 0; ok && i < len(v); i++ {
			dst, ok = encode(binary.AppendVarint(dst, 1), a.Elem, v[i])
		}
		return append(dst, 0), ok
	case format.Object:
		return encodeObject(dst, a, v)
	}
	return dst, false
}

func encodeNumber(dst []byte, a *format.Avro, text string) ([]byte, bool) {
	switch {
	case a.Type == "int", a.Type == "long":
		n, err := strconv.ParseInt(text, 10, bitsOf(a))
		return binary.AppendVarint(dst, n), err == nil
	case a.Type == "float", a.Type == "double":
		f, err := strconv.ParseFloat(text, bitsOf(a))
		return appendFloat(dst, f, bitsOf(a)), err == nil
	case a.Type == "bytes" && a.Props.String("logicalType") == "decimal":
		if d, err := connect.ParseDecimal(text); err == nil {
			d, exact := d.Rescale(a.Props.Int("scale"))
			return appendDecimal(dst, a, d.Unscaled), exact
		}
	}
	return dst, false
}

func encodeObject(dst []byte, a *format.Avro, v format.Object) (_ []byte, ok bool) {
	if a.Type == "map" {
		ok = true
		for i := 0; ok && i < len(v); i++ {
			dst, ok = encode(appendString(binary.AppendVarint(dst, 1), v[i].Name), a.Elem, v[i].Value)
		}
		return append(dst, 0), ok
	}
	ok = a.Type == "record"
	for i := 0; ok && i < len(a.Fields) && len(dst) <= maxBytes; i++ {
		value, found := v.Lookup(a.Fields[i].Name)
		if !found {
			value = a.Fields[i].Default
		}
		dst, ok = encode(dst, a.Fields[i].Type, value)
	}
	return dst, ok && len(dst) <= maxBytes
}

// encodeUnion accepts Avro's JSON form, {"string": "a"}, and otherwise takes the first type that fits.
func encodeUnion(dst []byte, a *format.Avro, value any) ([]byte, bool) {
	if o, _ := value.(format.Object); len(o) == 1 {
		i := slices.IndexFunc(a.Branches, func(b *format.Avro) bool {
			return b.Name == o[0].Name || b.Name == "" && b.Type == o[0].Name
		})
		if i >= 0 {
			return encode(binary.AppendVarint(dst, int64(i)), a.Branches[i], o[0].Value)
		}
	}
	for i, b := range a.Branches {
		if out, ok := encode(binary.AppendVarint(dst, int64(i)), b, value); ok {
			return out, true
		}
	}
	return dst, false
}
