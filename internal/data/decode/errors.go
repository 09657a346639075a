package decode

import (
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/data/value"
)

// CheckLimits returns an error if a Codec may not start an array or object. The depth of the outermost is 0, and
// text is the typed JSON so far.
func CheckLimits(text []byte, depth int) error {
	if depth >= value.MaxDepth {
		return fmt.Errorf("the data is nested deeper than the limit of %d levels", value.MaxDepth)
	}
	if len(text) > MaxBytes {
		return fmt.Errorf("the decoded data is larger than the limit of %d MiB", MaxBytes>>20)
	}
	return nil
}

// fieldError is an error in a field, with the path to it.
type fieldError struct {
	path  string
	cause error
}

func (e *fieldError) Error() string { return fmt.Sprintf("field %.200s: %v", e.path, e.cause) }
func (e *fieldError) Unwrap() error { return e.cause }

// InField adds the name of the enclosing field to an error.
func InField(name string, err error) error {
	if inner, ok := errors.AsType[*fieldError](err); ok {
		return &fieldError{path: name + "." + inner.path, cause: inner.cause}
	}
	return &fieldError{path: name, cause: err}
}

func (s *Schema) mismatch(v value.Value) error {
	expected := s.Name
	if s.convert == nil {
		expected = s.stored.String()
	}
	return fmt.Errorf("%s is not a valid %.100s", v.Describe(), expected)
}

type notWritable struct{ error }

func (e notWritable) Unwrap() error { return e.error }

// NotWritable marks the error of a schema that exists, but with which Ottla cannot write.
func NotWritable(err error) error { return notWritable{err} }

// IsNotWritable reports whether an error comes from NotWritable.
func IsNotWritable(err error) bool { return errors.As(err, new(notWritable)) }
