package change

import (
	"bytes"
	"encoding/json"
	"errors"
)

// A numeric column holds NaN, but Connect's Decimal cannot. The record then has a stand-in, such as null, so that its
// bytes stay those that Debezium's consumers know, and the ExactHeader has the text "NaN". This file defines that
// header. docs/formats/connect.md describes it.

// ExactHeader has the exact values of the fields that hold stand-ins. Other records do not have it.
const ExactHeader = "__ottla.exact"

// The first element of an Exact's path.
const (
	InKey   = "key"
	InValue = "value"
)

// Exact is the true value of one field.
type Exact struct {
	// Path is InKey or InValue, followed by the names that lead to the field, such as "after" and "rate".
	Path []string `json:"path"`
	// Text is the value as its database accepts it, such as "NaN", "1 mon" or "{{1,2},{3,4}}".
	Text string `json:"text"`
	// Equivalent means that the stand-in is the same quantity in another form, such as 1.5 for 1.50. A reader that
	// cannot keep the form may use the stand-in.
	Equivalent bool `json:"equivalent,omitempty"`
	// Null means that the value is NULL, as for an array in Protobuf, whose stand-in is empty. Text is then unused.
	Null bool `json:"null,omitempty"`
}

// Exacts is the content of an ExactHeader.
type Exacts []Exact

var errInvalidExact = errors.New("invalid header " + ExactHeader + ": it must be a JSON array of paths and texts")

// ParseExacts reads the value of an ExactHeader.
func ParseExacts(header []byte) (Exacts, error) {
	var envelope struct {
		Payload Exacts `json:"payload"`
	}
	var target any = &envelope.Payload
	if bytes.HasPrefix(header, []byte("{")) { // see InEnvelope
		target = &envelope
	}
	if json.Unmarshal(header, target) != nil {
		return nil, errInvalidExact
	}
	for _, e := range envelope.Payload {
		if len(e.Path) == 0 || e.Path[0] != InKey && e.Path[0] != InValue {
			return nil, errInvalidExact
		}
	}
	return envelope.Payload, nil
}

// String returns the value of the ExactHeader.
func (all Exacts) String() string {
	text, _ := json.Marshal(all) // strings and booleans always have a JSON form
	return string(text)
}

// InEnvelope returns the value of an ExactHeader in a form that JsonConverter can read with and without schemas.
func InEnvelope(header []byte) []byte {
	if bytes.HasPrefix(header, []byte("{")) {
		return header
	}
	return []byte(`{"schema":null,"payload":` + string(header) + "}")
}

// Below returns the values in the object at a path, with paths that start there. The columns of an envelope's new row
// are Below(InValue, "after").
func (all Exacts) Below(path ...string) (found Exacts) {
next:
	for _, e := range all {
		if len(e.Path) < len(path) {
			continue
		}
		for i, name := range path {
			if e.Path[i] != name {
				continue next
			}
		}
		e.Path = e.Path[len(path):]
		found = append(found, e)
	}
	return found
}
