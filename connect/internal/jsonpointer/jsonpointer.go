// Package jsonpointer finds a string or number in JSON text by a JSON Pointer (RFC 6901), such as
// "/customer/id". Connectors use it to take keys and routing values from documents. Numbers keep
// their exact text. A Pointer is immutable, and so safe for concurrent use.
package jsonpointer

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"
)

// Pointer is the member names and array indexes on the way to a value.
type Pointer []string

// Check is a connect.Property.Check for a pointer.
func Check(text string) error {
	if !strings.HasPrefix(text, "/") ||
		strings.Count(text, "~") != strings.Count(text, "~0")+strings.Count(text, "~1") {
		return errors.New("must be a JSON Pointer such as /customer/id, with ~0 for ~ and ~1 for / in a name")
	}
	return nil
}

// Parse parses a pointer that has passed Check. It returns nil for an empty text.
func Parse(text string) (p Pointer) {
	for _, step := range strings.Split(text, "/")[1:] {
		p = append(p, strings.ReplaceAll(strings.ReplaceAll(step, "~1", "/"), "~0", "~"))
	}
	return p
}

// Text returns the string or number at p, and false if there is none.
func (p Pointer) Text(document []byte) (string, bool) {
	for _, step := range p {
		var object map[string]json.RawMessage
		var array []json.RawMessage
		if json.Unmarshal(document, &object) == nil {
			document = object[step]
		} else if i, err := strconv.ParseUint(step, 10, 31); err == nil && json.Unmarshal(document, &array) == nil &&
			int(i) < len(array) {
			document = array[i]
		} else {
			return "", false
		}
	}
	var text string
	switch {
	case len(document) == 0:
	case document[0] == '"':
		err := json.Unmarshal(document, &text)
		return text, err == nil
	case document[0] == '-' || '0' <= document[0] && document[0] <= '9':
		return string(document), true
	}
	return "", false
}
