package function

import "ottla.dev/ottla/internal/data/value"

// ElementSet computes = ANY of one array for many operands, by hashing. It is not safe for concurrent use.
type ElementSet struct {
	array  value.Value
	byKind map[value.Kind]*elementKeys // an operand's kind decides how elements that are text are read
	key    []byte
}

// elementKeys are the elements of an array, for operands of one kind.
type elementKeys struct {
	keys map[string]bool
	// missing and err are the result for an operand that equals no element.
	missing value.Value
	err     error
}

// NewElementSet returns the set of an array that is not empty.
func NewElementSet(array value.Value) *ElementSet {
	return &ElementSet{array: array, byKind: map[value.Kind]*elementKeys{}}
}

// Has returns what Quantified returns for operand = ANY (array).
func (s *ElementSet) Has(operand value.Value) (value.Value, error) {
	if operand.IsNull() {
		return value.Value{}, nil
	}
	k := s.byKind[operand.Kind]
	if k == nil {
		k = s.keysFor(operand.Kind)
		s.byKind[operand.Kind] = k
	}
	s.key = value.AppendKey(s.key[:0], operand)
	if k.keys[string(s.key)] {
		return value.Bool(true), nil
	}
	return k.missing, k.err
}

func (s *ElementSet) keysFor(operand value.Kind) *elementKeys {
	k := &elementKeys{keys: map[string]bool{}, missing: value.Bool(false)}
	for it := s.array.Items(); it.Next(); {
		switch element := elementFor(operand, it.Value()); {
		case element.IsNull():
			k.missing = value.Value{}
		case element.Class() != operand.Class():
			k.err = value.ErrKind
		default:
			s.key = value.AppendKey(s.key[:0], element)
			k.keys[string(s.key)] = true
		}
	}
	return k
}

// elementFor gives an element that is text, as in the literal '{1,2}', the kind of the operand if it is valid for that.
func elementFor(operand value.Kind, element value.Value) value.Value {
	if element.Kind == value.Text && operand.Class() != value.Text {
		if cast, ok := value.Cast(element, operand); ok {
			return cast
		}
	}
	return element
}
