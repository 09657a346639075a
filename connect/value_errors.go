package connect

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
)

// The errors in this file name types and fields but no values, because they reach logs and the task's status.

// fieldError is an error in a nested field, with a path such as ".items[2].price".
type fieldError struct {
	path string
	err  error
}

func (e *fieldError) Error() string {
	path := strings.TrimPrefix(e.path, ".")
	const longest = 100 // the path through a cycle has maxDepth elements
	if len(path) > longest {
		path = strings.ToValidUTF8(path[:longest], "") + "..."
	}
	return fmt.Sprintf("field %q: %v", path, e.err)
}

func (e *fieldError) Unwrap() error { return e.err }

func inField(name string, err error) error { return prependPath("."+name, err) }

func inElement(index int, err error) error { return prependPath("["+strconv.Itoa(index)+"]", err) }

func prependPath(step string, err error) error {
	if inner, ok := err.(*fieldError); ok { //nolint:errorlint // only a direct child extends the path
		return &fieldError{step + inner.path, inner.err}
	}
	return &fieldError{step, err}
}

func errDepth() error {
	return fmt.Errorf("the value contains itself, or is nested deeper than the limit of %d levels", maxDepth)
}

func errDuplicateKey(name string) error { return inField(name, errors.New("two keys have this name")) }

func errUnsupported(t reflect.Type) error {
	return fmt.Errorf("a record cannot hold Go type %v; convert it, or omit a struct's field with the tag `json:\"-\"`",
		t)
}

// errMismatch returns the error for a value that is not of its schema's type. found describes it, as in "a string".
func errMismatch(s *Schema, found string) error {
	return fmt.Errorf("the schema requires %s, but the value is %s", typeName(s), found)
}

func errInexact(s *Schema) error {
	if s.Name == DecimalName {
		return fmt.Errorf("the number has more decimal places than the schema's scale %s", s.Parameter("scale"))
	}
	return fmt.Errorf("the number does not fit the schema's type %v", s.Type)
}

// typeName returns the name of a schema's logical type, or else of its physical type.
func typeName(s *Schema) string {
	if s.Name == DecimalName || isTemporal(s) {
		return s.Name[strings.LastIndexByte(s.Name, '.')+1:]
	}
	return s.Type.String()
}
