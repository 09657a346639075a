package iceberg

import (
	"encoding/json"
	"reflect"
	"strings"
)

// Extra holds the members of a JSON object that this package does not interpret, so that they survive a commit.
type Extra map[string]json.RawMessage

// unmarshalKnown decodes a JSON object into a struct, and returns the members for which that has no field.
func unmarshalKnown[T any](data []byte, known *T) (Extra, error) {
	if err := json.Unmarshal(data, known); err != nil {
		return nil, err
	}
	var extra Extra
	if err := json.Unmarshal(data, &extra); err != nil {
		return nil, err
	}
	for field := range reflect.TypeFor[T]().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		delete(extra, name)
	}
	if len(extra) == 0 {
		return nil, nil
	}
	return extra, nil
}

// marshalWith encodes a struct that has at least one member, followed by the extra members.
func marshalWith(known any, extra Extra) ([]byte, error) {
	object, err := json.Marshal(known)
	if err != nil || len(extra) == 0 {
		return object, err
	}
	members, err := json.Marshal(extra)
	if err != nil {
		return nil, err
	}
	object[len(object)-1] = ','
	return append(object, members[1:]...), nil
}

// orEmpty returns a slice that is encoded as [] rather than null, which other implementations reject.
func orEmpty[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}
