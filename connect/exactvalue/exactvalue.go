// Package exactvalue carries values that the schema of their field cannot hold, such as NaN in a Decimal.
//
// The field has a stand-in, which consumers of Debezium's and Confluent's formats expect, and the record header
// __ottla.exact has the database's text of the value. A record without such a value has no such header.
//
// A source puts a [Value] into the field, and calls [Detach] before it emits the record. The worker applies each
// transform through [Follow], so the header always describes the record that it belongs to. A sink calls [Replace], or
// [Attach] to get the Values back into their fields. A sink that does neither writes the stand-ins.
//
// To run the main tests of this package:
//
//	go test ./connect/exactvalue ./connect/internal/logical ./connect/httpsink
package exactvalue

import (
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/change"
)

// Header is the name of the record header. Its value does not pass through header.converter.
const Header = change.ExactHeader

// Value takes the place of a field's value in a struct or a map. For an array, it takes the place of the whole array.
type Value struct {
	// StandIn fits the field's schema. It may be nil if the field is optional.
	StandIn any
	// Text is the value as its database accepts it, such as "NaN", "1 mon" or "2027-01-05 10:00:00.123456".
	Text string
	// Equivalent means that StandIn is the same quantity in another form, such as 1.5 for 1.50. A sink that cannot keep
	// the form may write StandIn.
	Equivalent bool
}

// StandIn returns the stand-in of a Value, and any other value as it is.
func StandIn(value any) any {
	if v, isExact := value.(Value); isExact {
		return v.StandIn
	}
	return value
}

// Has reports whether a record has the header. It is cheap enough for every record.
func Has(r *connect.Record) bool {
	for i := range r.Headers {
		if r.Headers[i].Name == Header {
			return true
		}
	}
	return false
}

// Detach replaces each Value in a record with its stand-in, and adds the header if there was one in the key or the
// value. It modifies nothing that r refers to.
func Detach(r *connect.Record) {
	var found change.Exacts
	note := func(path []string, v Value) {
		found = append(found, change.Exact{Path: slices.Clone(path), Text: v.Text, Equivalent: v.Equivalent})
	}
	r.Key, _ = detach(r.Key, []string{change.InKey}, note)
	r.Value, _ = detach(r.Value, []string{change.InValue}, note)
	r.Headers = slices.Clone(r.Headers)
	for i, h := range r.Headers { // the header of a key change has a key
		r.Headers[i].Value, _ = detach(h.Value, nil, func([]string, Value) {})
	}
	if found != nil {
		setHeader(r, found)
	}
}

// A Field is a field that has a stand-in.
type Field struct {
	Value
	// Path is "key" or "value", followed by the names that lead to the field.
	Path   []string
	Schema *connect.Schema // nil in a record without schemas
}

// Name returns the last element of the path.
func (f Field) Name() string { return f.Path[len(f.Path)-1] }

// Replace gives each field that has a stand-in the result of convert, and removes the header. The schemas stay as they
// are. It modifies nothing that r refers to, and leaves r unchanged if it returns an error.
//
// A key or a value that a converter has left as bytes or text has no fields, and does not change.
func Replace(r *connect.Record, convert func(Field) (any, error)) error {
	if !Has(r) {
		return nil
	}
	all, err := parseHeader(r)
	if err != nil {
		return err
	}
	out := *r
	for _, e := range all {
		f, found := fieldOf(r, e)
		if !found {
			continue
		}
		value, err := convert(f)
		if err != nil {
			return err
		}
		put(&out, e.Path, value)
	}
	setHeader(&out, nil)
	*r = out
	return nil
}

// Attach is the reverse of Detach.
func Attach(r *connect.Record) error {
	return Replace(r, func(f Field) (any, error) { return f.Value, nil })
}

// Bytes returns the bytes in Kafka of the header's value, which is text unless a source copies the headers of a topic.
func Bytes(header any) []byte {
	if text, isText := header.(string); isText {
		return []byte(text)
	}
	raw, _ := header.([]byte)
	return raw
}

func parseHeader(r *connect.Record) (change.Exacts, error) {
	return change.ParseExacts(Bytes(r.Headers[slices.IndexFunc(r.Headers, isHeader)].Value))
}

func isHeader(h connect.Header) bool { return h.Name == Header }

// setHeader replaces the header, or removes it if there are no values.
func setHeader(r *connect.Record, all change.Exacts) {
	r.Headers = slices.DeleteFunc(slices.Clone(r.Headers), isHeader)
	if len(all) > 0 {
		r.Headers = append(r.Headers, NewHeader(all.String()))
	}
}

// NewHeader returns the header with a value that was read from Kafka.
func NewHeader(text string) connect.Header {
	return connect.Header{Name: Header, Schema: &connect.Schema{Type: connect.TypeString}, Value: text}
}
