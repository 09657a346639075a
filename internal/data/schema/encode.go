package schema

import (
	"encoding/base64"
	"strings"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// FromValue encodes a value of SQL, such as a row of an INSERT.
func (r *Registered) FromValue(v value.Value) ([]byte, error) {
	data, err := r.FromJSON(nativeJSON{format: r.Format}.append(nil, r.Schema, v))
	if err != nil && r.Format == decode.JSONSchema {
		// SQL has only NULL, but a JSON Schema often allows a property to be absent and not to be null.
		return r.FromJSON(nativeJSON{format: r.Format, omitsNulls: true}.append(nil, r.Schema, v))
	}
	return data, err
}

// nativeJSON writes the JSON that FromJSON expects. SQL's own JSON differs: it has a date as text where Avro counts
// days, and bytes in hexadecimal. A value that does not fit its schema is left for FromJSON to reject.
type nativeJSON struct {
	format     decode.Format
	omitsNulls bool
}

// append appends v. Its schema s is nil if it is not known.
func (n nativeJSON) append(dst []byte, s *decode.Schema, v value.Value) []byte {
	if s == nil {
		s = decode.NewAny()
	}
	switch {
	case v.Kind == value.Object || v.Kind == value.Array:
		return n.appendItems(dst, s, v)
	case v.IsNull() || v.IsNumber():
	case s.Kind == value.Timestamp || s.Kind == value.Date || s.Kind == value.TimeOfDay || s.Kind == value.Bytea:
		if cast, ok := value.Cast(v, s.Kind); ok {
			v = s.StoredTime(cast)
		}
	}
	if v.Kind != value.Bytea || s.Kind == value.Text {
		return value.AppendRecordJSON(dst, v)
	}
	if n.format != decode.Avro {
		return value.AppendQuoted(dst, base64.StdEncoding.EncodeToString([]byte(v.S)))
	}
	return appendAvroBytes(dst, v.S)
}

// appendAvroBytes appends bytes as Avro's JSON has them: a string with one character per byte.
func appendAvroBytes(dst []byte, bytes string) []byte {
	return value.AppendQuoted(dst, string(appendCharacters(nil, bytes)))
}

func (n nativeJSON) appendItems(dst []byte, s *decode.Schema, v value.Value) []byte {
	it := v.Items()
	dst = append(dst, it.Opening())
	for comma := ""; it.Next(); {
		item := it.Value()
		if v.Kind == value.Array {
			dst = n.append(append(dst, comma...), s.Elem, item)
		} else {
			f := fieldNamed(s, it.Name())
			// A table may have a column that the schema lacks, as long as it is NULL.
			if item.IsNull() && (n.omitsNulls || f.Schema == nil && len(s.Fields) > 0) {
				continue
			}
			dst = append(value.AppendQuoted(append(dst, comma...), f.Name), ':')
			dst = n.append(dst, f.Schema, item)
		}
		comma = ","
	}
	return append(dst, it.Closing())
}

// fieldNamed finds a field as a query does: by its exact name, or else in any case.
func fieldNamed(s *decode.Schema, name string) decode.Field {
	if i := s.FieldIndex(name); i >= 0 {
		return s.Fields[i]
	}
	found := decode.Field{Name: name, Schema: s.Elem}
	for _, f := range s.Fields {
		if strings.EqualFold(f.Name, name) {
			found = f
		}
	}
	return found
}
