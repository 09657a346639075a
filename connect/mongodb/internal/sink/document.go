package sink

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/logical"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
	"ottla.dev/ottla/internal/data/change"
)

// part is the key or the value of a record. It is converted on first use, so that a key that is
// not a document does no harm unless something needs it.
type part struct {
	name         string // "key" or "value"
	data         any    // nil if the record has none
	doc          bson.D
	isSchemaless bool
}

// record is a record on its way to a write.
type record struct {
	*connect.SinkRecord
	key, value  part
	placeholder *change.Placeholder // of its topic
	hasOwnID    bool                // its _id was generated, so no other record has it
	broughtID   bool                // its value had an _id, which the ID strategy has left alone
	keeps       bool                // one of its writes keeps stored values
	isEvent     bool                // a handler has made its writes
	truncates   bool                // it removes all documents of its source, and has no writes
	renames     bool                // it truncates because another collection has taken the name of its source
	source      reader.Namespace    // of an event of a change stream
	connector   string
}

func (s *sink) newRecord(r *connect.SinkRecord) *record {
	out := &record{connector: s.env.Connector}
	out.read(r)
	return out
}

// read makes a record stand for from.
func (r *record) read(from *connect.SinkRecord) {
	r.SinkRecord = from
	r.key = part{name: "key", data: from.Key, isSchemaless: from.KeySchema == nil}
	r.value = part{name: "value", data: from.Value, isSchemaless: from.ValueSchema == nil}
}

func (r *record) part(name string) *part {
	if name == "key" {
		return &r.key
	}
	return &r.value
}

// document returns the part as a document, which is empty if the record has no such part.
func (p *part) document() (_ bson.D, err error) {
	if p.doc != nil {
		return p.doc, nil
	}
	doc := bson.D{}
	switch data := p.data.(type) {
	case nil:
	case string:
		doc, err = bsondoc.ParseLong(data, longNumber)
	case []byte:
		if bson.Raw(data).Validate() != nil || bson.Unmarshal(data, &doc) != nil {
			err = errors.New("its bytes are not BSON; for JSON, use StringConverter or JsonConverter")
		}
	case *connect.Struct, connect.Map:
		var converted any
		converted, err = p.toBSON(data)
		doc, _ = converted.(bson.D)
	default:
		err = fmt.Errorf("it is %s; wrap it with the transform HoistField", convert.Describe(data))
	}
	if err != nil {
		return nil, fmt.Errorf("the %s is not a document: %w", p.name, err)
	}
	p.doc = doc
	return doc, nil
}

// edit replaces the document, if the record has this part.
func (p *part) edit(apply func(bson.D) (bson.D, error)) error {
	if p.data == nil {
		return nil
	}
	doc, err := p.document()
	if err == nil {
		p.doc, err = apply(doc)
	}
	return err
}

// newConverter returns the converter for a value of logical.Property. A key is an ID, which must stay as the Java
// connector has stored it. So by default, keys are converted only for the change events that need no handler.
func newConverter(mode string, isRecognized bool) *logical.Converter {
	return &logical.Converter{
		Selects: func(_ []string, s *connect.Schema) bool {
			return mode != logical.Off && logical.KindOf(s) != logical.Decimal
		},
		Keys:          mode == logical.All || isRecognized,
		KeepsStandIns: mode == logical.Off,
		NativeTimes:   true,
		Special: func(text string) any {
			if special, err := bson.ParseDecimal128(text); err == nil {
				return special
			}
			return text
		},
	}
}

func (p *part) toBSON(value any) (_ any, err error) {
	switch v := value.(type) {
	case *connect.Struct:
		doc := make(bson.D, len(v.Values))
		for i := 0; i < len(doc) && err == nil; i++ {
			doc[i].Key = v.Schema.Fields[i].Name
			doc[i].Value, err = p.toBSON(v.Values[i])
		}
		return doc, err
	case connect.Map:
		doc := make(bson.D, len(v))
		for i := 0; i < len(doc) && err == nil; i++ {
			name, isString := v[i].Key.(string)
			if !isString {
				return nil, errors.New("the keys of a map must be strings")
			}
			doc[i].Key = name
			doc[i].Value, err = p.toBSON(v[i].Value)
		}
		return doc, err
	case []any:
		array := make(bson.A, len(v))
		for i := 0; i < len(array) && err == nil; i++ {
			array[i], err = p.toBSON(v[i])
		}
		return array, err
	case int8:
		return int32(v), nil
	case int16:
		return int32(v), nil
	case float32:
		return float64(v), nil
	case []byte:
		return bson.Binary{Data: v}, nil
	case time.Time:
		return bson.DateTime(v.UnixMilli()), nil
	case connect.Decimal:
		return p.decimal(v), nil
	}
	return value, nil
}

func (p *part) decimal(d connect.Decimal) any {
	if p.isSchemaless {
		if f, isDouble := logical.AsDouble(d); isDouble {
			return f
		}
	}
	return exactDecimal(d)
}

func exactDecimal(d connect.Decimal) any {
	if decimal, fits := bson.ParseDecimal128FromBigInt(d.Unscaled, -d.Scale); fits {
		return decimal
	}
	return d.String() // MongoDB's numbers have at most 34 digits
}

// longNumber returns the value for a number in JSON text that an int64 or a double would change, and otherwise nil.
func longNumber(literal string) any {
	if _, err := strconv.ParseInt(literal, 10, 64); err == nil {
		return nil
	}
	d, err := connect.ParseDecimal(literal)
	if err != nil {
		return nil
	}
	if _, isDouble := logical.AsDouble(d); isDouble && strings.ContainsAny(literal, ".eE") {
		return nil
	}
	return exactDecimal(d)
}

// mapDocuments calls apply for a value if it is a document, or to the documents in it if it is
// an array. It does not modify the value, of which an ID may share parts.
func mapDocuments(value any, apply func(bson.D) bson.D) any {
	switch v := value.(type) {
	case bson.D:
		return apply(v)
	case bson.A:
		array := make(bson.A, len(v))
		for i, element := range v {
			array[i] = mapDocuments(element, apply)
		}
		return array
	}
	return value
}

func withoutNulls(doc bson.D) bson.D {
	kept := bson.D{}
	for _, field := range doc {
		if field.Value != nil {
			kept = append(kept, bson.E{Key: field.Key, Value: mapDocuments(field.Value, withoutNulls)})
		}
	}
	return kept
}
