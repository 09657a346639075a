package source

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
)

// This file converts a BSON document to a record's key or value, in the format that output.format.key or
// output.format.value selects. All three formats are handled as a conversion to a schema: json to a string, bson to
// bytes, and schema to a struct that is configured or inferred. Documents need not fit a configured schema. A field
// that the schema lacks is dropped, but 1.5 in an int field is an error, so that the value is not silently changed.

// output turns a document into a key or a value.
type output struct {
	converter
	format   string          // json, bson or schema
	schema   *connect.Schema // nil if it is inferred
	inferred bsondoc.Schemas // lets documents of the same shape share one schema
}

// newOutput returns the output for part, which is "key" or "value".
func newOutput(cfg connect.Config, part, defaultSchema string) (_ *output, err error) {
	o := &output{format: cfg.String("output.format." + part)}
	o.json.Mode = map[string]bsondoc.Mode{
		"DefaultJson":    bsondoc.Strict,
		"ExtendedJson":   bsondoc.Extended,
		"SimplifiedJson": bsondoc.Simplified,
	}[strings.TrimPrefix(cfg.String("output.json.formatter"), formatterPackage)]
	switch {
	case o.format == "json":
		o.schema = &connect.Schema{Type: connect.TypeString}
	case o.format == "bson":
		o.schema = &connect.Schema{Type: connect.TypeBytes}
	case part == "key" || !cfg.Bool("output.schema.infer.value"):
		o.schema, err = parseAvro(cmp.Or(cfg.String("output.schema."+part), defaultSchema))
	}
	return o, err
}

func (o *output) convert(doc bson.Raw) (*connect.Schema, any, error) {
	schema := o.schema
	if schema == nil {
		schema = o.inferred.Intern(inferSchema(doc))
	}
	v, err := o.value(schema, bson.RawValue{Type: bson.TypeEmbeddedDocument, Value: doc})
	return schema, v, err
}

// converter converts BSON values to the types of a schema. Any value can become a string, as JSON.
type converter struct{ json bsondoc.Format }

func (c converter) value(s *connect.Schema, v bson.RawValue) (any, error) {
	switch {
	case v.Type == bson.TypeNull && s.Optional:
		return nil, nil
	case s.Type == connect.TypeString:
		return c.text(v), nil
	case s.Type == connect.TypeBoolean && v.Type == bson.TypeBoolean:
		return v.Boolean(), nil
	case s.Type == connect.TypeBytes:
		return bytesOf(s, v)
	case s.Type == connect.TypeArray && v.Type == bson.TypeArray:
		return c.array(s, v.Array())
	case s.Type == connect.TypeMap && v.Type == bson.TypeEmbeddedDocument:
		return c.entries(s, v.Document())
	case s.Type == connect.TypeStruct && v.Type == bson.TypeEmbeddedDocument:
		return c.fields(s, v.Document())
	}
	return number(s, v)
}

func mismatch(s *connect.Schema, v bson.RawValue) error {
	return fmt.Errorf("a value of the type %s does not fit the schema's %s", v.Type, s.Type)
}

func (c converter) text(v bson.RawValue) string {
	switch v.Type {
	case bson.TypeString:
		return v.StringValue()
	case bson.TypeEmbeddedDocument:
		return c.json.Document(v.Value)
	}
	// If the JSON form is itself a string, as for an ObjectId in simplified JSON, remove its quotes.
	return strings.TrimSuffix(strings.TrimPrefix(c.json.Value(v), `"`), `"`)
}

func bytesOf(s *connect.Schema, v bson.RawValue) (any, error) {
	switch {
	case v.Type == bson.TypeString:
		return []byte(v.StringValue()), nil
	case v.Type == bson.TypeBinary:
		_, data := v.Binary()
		return slices.Clone(data), nil
	case v.Type == bson.TypeEmbeddedDocument:
		return slices.Clone(v.Value), nil
	case v.Type == bson.TypeDecimal128 && s.Name == connect.DecimalName:
		unscaled, exponent, err := v.Decimal128().BigInt()
		return connect.Decimal{Unscaled: unscaled, Scale: -exponent}, err
	}
	return nil, mismatch(s, v)
}

// number converts a number or a time. It fails where the Java connector would cut off a fraction or the high bits.
func number(s *connect.Schema, v bson.RawValue) (any, error) {
	var whole int64
	exact := true
	switch v.Type {
	case bson.TypeInt32, bson.TypeInt64:
		whole = v.AsInt64()
	case bson.TypeDateTime:
		whole = v.DateTime()
	case bson.TypeTimestamp:
		seconds, _ := v.Timestamp()
		whole = time.Unix(int64(seconds), 0).UnixMilli()
	case bson.TypeDouble:
		whole = int64(v.Double())
		// 2^63 can survive the round trip although it overflows an int64, so it needs its own test.
		exact = float64(whole) == v.Double() && v.Double() < math.MaxInt64
	default:
		return nil, mismatch(s, v)
	}
	fractional, isDouble := v.DoubleOK()
	if !isDouble {
		fractional = float64(whole)
	}
	switch {
	case s.Name == connect.TimestampName:
		return time.UnixMilli(whole).UTC(), nil
	case s.Type == connect.TypeFloat64:
		return fractional, nil
	case s.Type == connect.TypeFloat32:
		return float32(fractional), nil
	case s.Type == connect.TypeInt64 && exact:
		return whole, nil
	case s.Type == connect.TypeInt32 && exact && whole == int64(int32(whole)):
		return int32(whole), nil
	}
	return nil, mismatch(s, v)
}

func (c converter) array(s *connect.Schema, array bson.RawArray) (any, error) {
	elements, err := array.Values()
	out := make([]any, len(elements))
	for i := 0; i < len(elements) && err == nil; i++ {
		out[i], err = c.value(s.Value, elements[i])
	}
	return out, err
}

func (c converter) entries(s *connect.Schema, doc bson.Raw) (any, error) {
	elements, err := doc.Elements()
	out := make(connect.Map, len(elements))
	for i := 0; i < len(elements) && err == nil; i++ {
		out[i].Key = elements[i].Key()
		out[i].Value, err = c.value(s.Value, elements[i].Value())
	}
	return out, err
}

func (c converter) fields(s *connect.Schema, doc bson.Raw) (any, error) {
	out := connect.NewStruct(s)
	for i, f := range s.Fields {
		var err error
		switch v := lookup(doc, f.Name); {
		case !v.IsZero():
			out.Values[i], err = c.value(f.Schema, v)
		case f.Schema.Optional || f.Schema.Default != nil:
			out.Values[i] = f.Schema.Default
		default:
			err = errors.New("it is missing, and neither optional nor has a default")
		}
		if err != nil {
			return nil, fmt.Errorf("field %q: %w", f.Name, err)
		}
	}
	return out, nil
}

// lookup returns the field whose name is path. If there is none, it treats the dots in path as steps into nested
// documents.
func lookup(doc bson.Raw, path string) bson.RawValue {
	v := doc.Lookup(path)
	if first, rest, dotted := strings.Cut(path, "."); dotted && v.IsZero() {
		if nested, ok := doc.Lookup(first).DocumentOK(); ok {
			return lookup(nested, rest)
		}
	}
	return v
}
