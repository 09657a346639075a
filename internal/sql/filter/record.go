package filter

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/value"
)

// Record is a decoded record.
type Record struct {
	Key, Value Part
	Headers    []Header
	Partition  int32
	Offset     int64
	Timestamp  time.Time
}

// Header is a decoded header.
type Header struct {
	Name string
	Part
}

// Part is a decoded key, value or header value.
type Part struct {
	Raw  []byte // nil for null
	Text string // what the user sees
	// JSON is plain or typed JSON, or "" if the part is text or binary.
	JSON string
	// Decoded means that JSON is the result of decoding. Otherwise a scalar such as 1.10 is compared as it was written.
	Decoded bool
	// Binary means that Text is hexadecimal digits.
	Binary bool
	// Integer is set for a key that was taken for text, but may be a binary integer whose bytes are all printable.
	Integer string
	// Err is why the part could not be decoded. Only a match in its bytes is then certain.
	Err error
}

// The roots of fields.
const (
	keyRoot       = "key"
	valueRoot     = "value"
	headerRoot    = "header"
	partitionRoot = "_partition"
	offsetRoot    = "_offset"
	timestampRoot = "_timestamp"
)

// rootOf returns the root that a word spells, or "".
func rootOf(word string) string {
	switch word = strings.ToLower(word); word {
	case keyRoot, "_key":
		return keyRoot
	case valueRoot, "_value":
		return valueRoot
	case headerRoot, "headers", "_headers":
		return headerRoot
	case partitionRoot, offsetRoot, timestampRoot:
		return word
	}
	return ""
}

// subject is a record, with what several terms would otherwise compute again.
type subject struct {
	Record
	texts []string // see searchedTexts
}

// field is a place in records that a filter names.
type field struct {
	name string // a root, and any path after a dot
	// optional means that the user may have meant text, so that a record without fields is simply without this one.
	optional bool

	expected bool // a record could have had it
	found    bool // a record had it
}

var errNoFields = errors.New("it is not JSON or another format with fields")

func (f *field) observe(r *subject) {
	values, err := f.values(r)
	f.found = len(values) > 0
	f.expected = f.expected || err == nil && (!f.optional || r.Value.JSON != "")
}

// values returns the values of the field: none if it is missing, and several for a repeated header. A binary key,
// value or header is a bytea.
func (f *field) values(r *subject) ([]value.Value, error) {
	root, path, nested := strings.Cut(f.name, ".")
	part := &r.Value
	switch root {
	case partitionRoot:
		return []value.Value{value.Int(int64(r.Partition))}, nil
	case offsetRoot:
		return []value.Value{value.Int(r.Offset)}, nil
	case timestampRoot:
		return []value.Value{value.FromTime(r.Timestamp)}, nil
	case headerRoot:
		return headerValues(r.Headers, path), nil
	case keyRoot:
		part = &r.Key
	}

	if !nested && (part.Err == nil || part.Binary) {
		return []value.Value{part.whole()}, nil
	}
	values, err := part.member(path)
	if err == nil || f.optional && errors.Is(err, errNoFields) {
		return values, nil
	}
	return nil, fmt.Errorf("cannot read the %s: %w", root, err)
}

func headerValues(headers []Header, name string) (values []value.Value) {
	for i := range headers {
		if headers[i].Name == name {
			values = append(values, headers[i].whole())
		}
	}
	return values
}

// whole returns the part as one value.
func (p *Part) whole() value.Value {
	switch {
	case p.Raw == nil:
		return value.Value{}
	case p.Binary:
		return value.Binary(string(p.Raw))
	case p.JSON == "":
		return value.String(p.Text)
	}
	v, ok := value.ParseTyped(p.JSON)
	if !ok || !p.Decoded && (v.Kind == value.Boolean || v.Class() == value.Bigint) {
		return value.String(p.Text)
	}
	return v
}

// member returns the readings of the field at a path, or none if it is missing.
func (p *Part) member(path string) ([]value.Value, error) {
	switch {
	case p.Err != nil:
		return nil, p.Err
	case p.JSON == "" && len(p.Raw) == 0:
		return nil, nil
	case p.JSON == "":
		return nil, errNoFields
	}
	// Most documents are objects, which the search validates on its way.
	members := value.Fields(p.JSON, true)
	v, found := findIn(&members, path)
	if !members.Valid() {
		document, ok := value.ParseTyped(p.JSON)
		if !ok {
			return nil, fmt.Errorf("its JSON has more than %d levels", value.MaxDepth)
		}
		v, found = find(document, path)
	}
	if found {
		return []value.Value{v}, nil
	}
	if p.Decoded && (strings.HasPrefix(path, "payload") || strings.HasPrefix(path, "schema")) {
		return p.envelopeMember(path), nil
	}
	return nil, nil
}

// envelopeMember returns a member of Connect's envelope, which decoding has removed. A field of the payload has both
// its stored and its decoded form, because a user who looks for a decimal does not know its Base64.
func (p *Part) envelopeMember(path string) []value.Value {
	decoded, _ := value.ParseTyped(p.JSON)
	envelope, _ := value.ParseJSON(string(p.Raw))
	stored, found := find(envelope, path)
	if !found {
		return nil
	}
	if inPayload, ok := strings.CutPrefix(path, "payload."); ok {
		if v, found := find(decoded, inPayload); found && v != stored {
			return []value.Value{v, stored}
		}
	}
	return []value.Value{stored}
}

// find returns the value at a path of names and indexes that are joined by dots. A name may itself contain dots. Of
// duplicate names the last counts, as in SQL.
func find(in value.Value, path string) (v value.Value, found bool) {
	if in.Kind != value.Object && in.Kind != value.Array {
		return v, false
	}
	items := in.Items()
	return findIn(&items, path)
}

func findIn(it *value.Items, path string) (v value.Value, found bool) {
	for index := 0; it.Next(); index++ {
		name := it.Name()
		if it.Opening() == '[' {
			name = strconv.Itoa(index)
		}
		rest, isPrefix := strings.CutPrefix(path, name)
		switch {
		case !isPrefix:
		case rest == "":
			v = it.Value()
			found = true
		case rest[0] == '.':
			if inner, ok := find(it.Value(), rest[1:]); ok {
				v = inner
				found = true
			}
		}
	}
	return v, found
}
