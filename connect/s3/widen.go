package s3

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/codec"
	"ottla.dev/ottla/connect/internal/logical"
	"ottla.dev/ottla/internal/data/schema/format"
)

// This file gives an Avro or Parquet object a schema that holds its exact values. Connect's times get microseconds.
// A field whose type cannot hold a value becomes text, and the field after it keeps the original type and stand-ins.
//
// The schema depends only on the object's records, and ends no file early, so every task writes the same object.

const (
	// wideningMetadata names the JSON of a widening in the metadata of an object.
	wideningMetadata = "ottla.widening"
	// widenedAttribute has the original logicalType of a type that has got microseconds.
	widenedAttribute = "ottla.widened"
	originalSuffix   = "__original"
)

// A widening is the difference between the schema of an object and that of its records.
type widening struct {
	Schema string   `json:"schema"` // of the records
	Micros bool     `json:"micros"`
	Texts  []column `json:"texts"`
}

// A column is a field of a named record. The rows before and after a change have one name, and so the same types.
type column struct {
	Record string `json:"record"`
	Field  int    `json:"field"`
}

func (w *widening) addText(c column) {
	if !slices.Contains(w.Texts, c) {
		w.Texts = append(w.Texts, c)
	}
}

// newWidening returns what every object of a schema needs, so that the types of its columns do not depend on the values.
// Debezium's numeric without a size and its interval have no type in Avro or Parquet.
func newWidening(l *layout) *widening {
	w := &widening{Schema: l.text}
	eachType(l.avro, map[*format.Avro]bool{}, func(a *format.Avro) {
		w.Micros = w.Micros || isMillis(a)
		for i, f := range a.Fields {
			switch required(f.Type).Props.String("connect.name") {
			case "io.debezium.data.VariableScaleDecimal", "io.debezium.time.MicroDuration":
				w.addText(column{a.Name, i})
			}
		}
	})
	return w
}

// eachType visits the types that can be widened. A time in a union of several types cannot, because the union may have
// a long already.
func eachType(a *format.Avro, seen map[*format.Avro]bool, visit func(*format.Avro)) {
	if a == nil || seen[a] {
		return
	}
	seen[a] = true
	for _, f := range a.Fields {
		eachType(f.Type, seen, visit)
	}
	for _, b := range a.Branches {
		if !isMillis(b) || required(a) == b {
			eachType(b, seen, visit)
		}
	}
	eachType(a.Elem, seen, visit)
	visit(a)
}

// required returns the other type of a union with null, and any other type itself.
func required(a *format.Avro) *format.Avro {
	if null := slices.IndexFunc(a.Branches, isNull); null >= 0 && len(a.Branches) == 2 {
		return a.Branches[1-null]
	}
	return a
}

func isNull(a *format.Avro) bool { return a.Type == "null" }

func isMillis(a *format.Avro) bool {
	name := a.Props.String("logicalType")
	return name == "time-millis" || name == "timestamp-millis"
}

// widened returns the schema of the object.
func (w *widening) widened() (*format.Avro, error) {
	root, err := format.ParseAvro(w.Schema, nil)
	if err != nil {
		return nil, err
	}
	text := &format.Avro{Type: "union", Branches: []*format.Avro{{Type: "null"}, {Type: "string"}}}
	eachType(root, map[*format.Avro]bool{}, func(a *format.Avro) {
		if w.Micros && isMillis(a) { // without Connect's name, which means milliseconds
			name := map[string]string{"int": "time-micros", "long": "timestamp-micros"}[a.Type]
			props := format.Object{}.With("logicalType", name).With(widenedAttribute, a.Props.String("logicalType"))
			*a = format.Avro{Type: "long", Props: props}
		}
		var fields []format.AvroField
		for i, f := range a.Fields {
			if f.Default != nil && (w.Micros && mayHaveTimes(f.Type) || required(f.Type).Type == "record") {
				f.Default = nil // it has the form of the original type
				f.HasDefault = false
			}
			if slices.Contains(w.Texts, column{a.Name, i}) {
				fields = append(fields, format.AvroField{Name: f.Name, Doc: f.Doc, Type: text, HasDefault: true})
				for slices.ContainsFunc(a.Fields, func(other format.AvroField) bool { return other.Name == f.Name }) {
					f.Name += originalSuffix
				}
				f.Aliases = nil
			}
			fields = append(fields, f)
		}
		a.Fields = fields
	})
	return root, nil
}

func mayHaveTimes(a *format.Avro) bool {
	a = required(a)
	return a.Props.String(widenedAttribute) != "" || a.Elem != nil
}

// widenRecords returns the records of a stream as its object has them, their layout, and the object's further metadata.
func widenRecords(records func() io.Reader, l *layout, hasCells bool) (func() io.Reader, *layout, []string, error) {
	w := newWidening(l)
	if !hasCells && !w.Micros && w.Texts == nil {
		return records, l, nil, nil
	}
	survey := newTranscoder(w, l.avro, surveying)
	if _, err := io.Copy(io.Discard, survey.reader(records())); err != nil {
		return nil, nil, nil, err
	}
	if survey.overflows { // microseconds end in the year 294,247
		w.Micros = false
		for _, c := range survey.finer {
			w.addText(c)
		}
	}
	widened := func() io.Reader { return newTranscoder(w, l.avro, toObject).reader(records()) }
	if !w.Micros && w.Texts == nil { // only the cells are removed
		return widened, l, nil, nil
	}
	a, err := w.widened()
	if err != nil {
		return nil, nil, nil, err
	}
	description, _ := json.Marshal(w) // it has only strings, numbers and booleans
	return widened, &layout{avro: a, text: a.Text(false)}, []string{wideningMetadata, string(description)}, nil
}

// restoring returns the decoder of an object's original records. It ignores a widening that does not lead to the
// object's schema, because another program may keep the metadata when it rewrites an object.
func (rs *readers) restoring(schema, description string) (*avroDecoder, error) {
	if known := rs.avroSchemas.Entries[schema+description]; known != nil {
		return known, nil
	}
	var w widening
	if json.Unmarshal([]byte(description), &w) != nil {
		return rs.avroDecoder(schema)
	}
	stored, err := w.widened()
	if err != nil || stored.Text(false) != schema {
		return rs.avroDecoder(schema)
	}
	original, err := rs.avroDecoder(w.Schema)
	if err != nil {
		return nil, err
	}
	t := newTranscoder(&w, original.avro, fromObject)
	d := &avroDecoder{avro: stored, schema: original.schema, decode: func(data []byte) (any, []byte, error) {
		t.out = make([]byte, 0, len(t.out)) // a value of bytes refers to it
		if err := t.record(data, nil); err != nil {
			return nil, nil, err
		}
		value, _, err := original.decode(t.out)
		return value, t.rest, err
	}}
	rs.avroSchemas.Put(schema+description, d, 8*len(description))
	return d, nil
}

// A printer returns the text of a value in Avro's encoding, or nil for null.
type printer func(data []byte) ([]byte, error)

func newPrinter(a *format.Avro) printer {
	s, decode, err := codec.AvroFileDecoder(a)
	if err != nil {
		return func([]byte) ([]byte, error) { return nil, fmt.Errorf("cannot write a field as text: %w", err) }
	}
	converter := logical.Converter{Selects: func([]string, *connect.Schema) bool { return true }}
	return func(data []byte) ([]byte, error) {
		value, _, err := decode(data)
		if err != nil || value == nil {
			return nil, err
		}
		r := &connect.SinkRecord{Record: connect.Record{ValueSchema: s, Value: value}}
		// A value outside its logical type must not stop the upload, and is written as it is.
		if converted, err := converter.Record(r); err == nil {
			r = converted
		}
		switch v := r.Value.(type) {
		case string:
			return append([]byte{}, v...), nil
		case connect.Decimal:
			return []byte(v.String()), nil
		case time.Time:
			return v.UTC().AppendFormat(nil, timeLayout(s)), nil
		}
		text, err := convert.AppendJSON(nil, r.ValueSchema, r.Value)
		var unquoted string
		if err == nil && text[0] == '"' && json.Unmarshal(text, &unquoted) == nil { // NaN, or base64
			text = []byte(unquoted)
		}
		return text, err
	}
}

// timeLayout returns the form that exact values of a schema have.
func timeLayout(s *connect.Schema) string {
	switch s.Name {
	case connect.DateName:
		return time.DateOnly
	case connect.TimeName:
		return time.TimeOnly + ".999"
	}
	return time.DateTime + ".999"
}

var errInvalidAvro = errors.New("invalid Avro data: a record does not match its schema")
