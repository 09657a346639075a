package function

import (
	"iter"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

func arrayFunctions() []Signature {
	return []Signature{
		{
			Name: "array", Params: params{Any}, Optional: 1, Variadic: true, Returns: arrayOfFirst, TakesNull: true,
			Run: makeArray, Syntax: "ARRAY[any, …]", Doc: "An array", Example: "ARRAY[1, NULL]", Result: "[1,null]",
		},
		{
			Name:    "[]",
			Params:  params{Any, Any},
			Returns: elementOfList,
			New:     indexed(1, value.FromJSON, subscript("[]")),
			Syntax:  "array[integer]",
			Doc:     "An element, from 1",
			Example: "(ARRAY['a', 'b'])[2]",
			Result:  "b",
		},
		{
			Name: "cardinality", Params: params{Array}, Returns: "integer", Run: cardinality,
			Doc: "The number of elements", Example: "cardinality(ARRAY[5, 6])", Result: "2",
		},
		{
			Name: "array_length", Params: params{Array, Integer}, Returns: "integer", Run: arrayLength,
			Doc: "The length of a dimension; NULL if it is empty", Example: "array_length(ARRAY[5], 1)", Result: "1",
		},
		{
			Name: "array_append", Params: params{Array, Any}, Returns: likeFirst, TakesNull: true,
			Run: func(a []value.Value) (value.Value, error) { return makeArray(append(elements(a[0]), a[1])) },
			Doc: "Adds an element at the end", Example: "array_append(ARRAY[1], 2)", Result: "[1,2]",
		},
		{
			Name: "array_prepend", Params: params{Any, Array}, Returns: likeLast, TakesNull: true,
			Run: func(a []value.Value) (value.Value, error) {
				return makeArray(slices.Insert(elements(a[1]), 0, a[0]))
			},
			Doc: "Adds an element at the start", Example: "array_prepend(1, ARRAY[2])", Result: "[1,2]",
		},
		{
			Name: "array_cat", Params: params{Array, Array}, Returns: likeFirst, TakesNull: true, Run: joinArrays,
			Doc: "Joins arrays", Example: "array_cat(ARRAY[1], ARRAY[2])", Result: "[1,2]",
		},
		{
			Name: "array_remove", Params: params{Array, Any}, Returns: likeFirst, TakesNull: true, Run: arrayRemove,
			Doc: "Removes all equal elements", Example: "array_remove(ARRAY[1, NULL], NULL)", Result: "[1]",
		},
		{
			Name: "array_replace", Params: params{Array, Any, Any}, Returns: likeFirst, TakesNull: true,
			Run: arrayReplace,
			Doc: "Replaces all equal elements", Example: "array_replace(ARRAY[1, NULL], NULL, 0)", Result: "[1,0]",
		},
		{
			Name: "trim_array", Params: params{Array, Integer}, Returns: likeFirst, Run: trimArray,
			Doc: "Removes the last n elements", Example: "trim_array(ARRAY[5, 6], 1)", Result: "[5]",
		},
		{
			Name: "array_position", Params: params{Array, Any, Integer}, Optional: 1, Returns: "integer",
			TakesNull: true, Run: arrayPosition,
			Doc:     "The first position of an element from a start, or NULL",
			Example: "array_position(ARRAY[5, 6], 6)", Result: "2",
		},
		{
			Name: "array_positions", Params: params{Array, Any}, Returns: "integer[]", TakesNull: true,
			Run: arrayPositions,
			Doc: "All its positions", Example: "array_positions(ARRAY[5, 6, 5], 5)", Result: "[1,3]",
		},
		{
			Name: "array_to_string", Params: params{Array, Text, Text}, Optional: 1, Returns: "text", TakesNull: true,
			Run:     arrayToString,
			Doc:     "Joins the elements with a separator; NULL is left out, or becomes the third argument",
			Example: "array_to_string(ARRAY[1, 2], '-')", Result: "1-2",
		},
		{
			Name: "string_to_array", Params: params{Text, Text, Text}, Optional: 1, Returns: "text[]", TakesNull: true,
			Run:     stringToArray,
			Doc:     "Splits text at a separator, or with NULL into characters; the third argument becomes NULL",
			Example: "string_to_array('a,b', ',')", Result: `["a","b"]`,
		},
		{
			Name: "string_to_table", Params: params{Text, Text, Text}, Optional: 1, Returns: "text", TakesNull: true,
			Set: true, Run: stringToArray, Doc: "The same as rows", Example: "string_to_table('a', ',')", Result: "a",
		},
		{
			Name: Quantified, Params: params{Any, Array, Text, Boolean}, Returns: "boolean", TakesNull: true,
			New: newQuantified, Syntax: "any = ANY (array), any <> ALL (array)",
			Doc:     "Whether a comparison holds for any element, or for all; also with the other comparisons",
			Example: "2 = ANY (ARRAY[1, 2])", Result: "true",
		},
		{
			Name: "&&", Params: params{Array, Array}, Returns: "boolean", Run: overlap,
			Doc: "Whether the arrays share an element", Example: "ARRAY[1, 2] && ARRAY[2, 3]", Result: "true",
		},
	}
}

// Quantified is the operation of ANY and ALL over an array. Its arguments are the operand, the array, the
// comparison, and whether it is ALL.
const Quantified = "compare elements"

// arrayBuilder builds an array whose elements keep their kinds.
type arrayBuilder struct{ text []byte }

// add reports false once the array is too large.
func (b *arrayBuilder) add(v value.Value) bool {
	if len(b.text) > 0 {
		b.text = append(b.text, ',')
	}
	b.text = value.AppendTyped(b.text, v)
	return len(b.text) <= MaxText
}

func (b *arrayBuilder) array() (value.Value, error) { return Container("[" + string(b.text) + "]") }

// Container returns an array or object, unless it is too long or too deep.
func Container(text string) (value.Value, error) {
	if len(text) > MaxText {
		return value.Value{}, ErrTooLarge
	}
	v, ok := value.ParseTyped(text)
	if !ok {
		return value.Value{}, value.ErrOverflow
	}
	return v, nil
}

func makeArray(values []value.Value) (value.Value, error) {
	var b arrayBuilder
	for _, v := range values {
		if !b.add(v) {
			break
		}
	}
	return b.array()
}

func textArray(parts iter.Seq[string]) (value.Value, error) {
	var b arrayBuilder
	for part := range parts {
		if !b.add(value.String(part)) {
			break
		}
	}
	return b.array()
}

// elements returns the elements of an array, none for NULL, and any other value as the only one.
func elements(v value.Value) (all []value.Value) {
	switch v.Kind {
	case value.Null:
		return nil
	case value.Array:
		if len(v.S) > smallContainer { // growing the slice would allocate five times as much
			all = make([]value.Value, 0, v.Len()+1)
		}
		for it := v.Items(); it.Next(); {
			all = append(all, it.Value())
		}
		return all
	}
	return []value.Value{v}
}

// parseArray reads an array in PostgreSQL's form, such as {a,"b c",NULL}. Its elements are text.
func parseArray(s string) (value.Value, bool) { return ArrayLiteral(s, value.Type{}) }

// ArrayLiteral converts a string literal in PostgreSQL's form to an array of a type.
func ArrayLiteral(text string, element value.Type) (value.Value, bool) {
	if element.Kind == value.Null {
		element = value.TypeText()
	}
	v, err := value.CastTo(value.String(text), value.ArrayOf(element.Unsized()))
	return v, err == nil && strings.HasPrefix(strings.TrimSpace(text), "{")
}

func cardinality(a []value.Value) (value.Value, error) { return value.Int(a[0].Len()), nil }

func arrayLength(a []value.Value) (value.Value, error) {
	v := a[0]
	for dimension := a[1].N; dimension > 1 && v.Kind == value.Array; dimension-- {
		v = v.Element(0)
	}
	if a[1].N < 1 || v.Kind != value.Array || v.Len() == 0 {
		return value.Value{}, nil
	}
	return value.Int(v.Len()), nil
}

func joinArrays(a []value.Value) (value.Value, error) {
	if a[0].IsNull() && a[1].IsNull() {
		return value.Value{}, nil
	}
	return makeArray(append(elements(a[0]), elements(a[1])...))
}

func arrayRemove(a []value.Value) (value.Value, error) {
	if a[0].IsNull() {
		return a[0], nil
	}
	return makeArray(slices.DeleteFunc(elements(a[0]), func(v value.Value) bool { return equal(v, a[1]) }))
}

// positions returns the subscripts of the elements that are not distinct from a value.
func positions(array, sought value.Value) (all []value.Value) {
	for i, v := range elements(array) {
		if equal(v, sought) {
			all = append(all, value.Int(int64(i)+1))
		}
	}
	return all
}

func arrayPosition(a []value.Value) (value.Value, error) {
	start := optional(a, 2, value.Int(1))
	if start.IsNull() {
		return invalid("the start cannot be NULL")
	}
	for _, position := range positions(a[0], a[1]) {
		if position.N >= start.N {
			return position, nil
		}
	}
	return value.Value{}, nil
}

func arrayPositions(a []value.Value) (value.Value, error) {
	if a[0].IsNull() {
		return a[0], nil
	}
	return makeArray(positions(a[0], a[1]))
}

func arrayReplace(a []value.Value) (value.Value, error) {
	if a[0].IsNull() {
		return a[0], nil
	}
	return Container(string(appendReplaced(nil, a[0], a[1], a[2])))
}

// appendReplaced writes all dimensions to one buffer, so that MaxText limits their sum.
func appendReplaced(dst []byte, array, old, with value.Value) []byte {
	dst = append(dst, '[')
	start := len(dst)
	for it := array.Items(); len(dst) <= MaxText && it.Next(); {
		if len(dst) > start {
			dst = append(dst, ',')
		}
		switch v := it.Value(); {
		case equal(v, old):
			dst = value.AppendTyped(dst, with)
		case v.Kind == value.Array:
			dst = appendReplaced(dst, v, old, with)
		default:
			dst = value.AppendTyped(dst, v)
		}
	}
	return append(dst, ']')
}

func trimArray(a []value.Value) (value.Value, error) {
	all := elements(a[0])
	if a[1].N < 0 || a[1].N > int64(len(all)) {
		return invalid("invalid number of elements: expected 0 to the length of the array")
	}
	return makeArray(all[:int64(len(all))-a[1].N])
}

// stringToArray splits into characters if the separator is NULL.
func stringToArray(a []value.Value) (value.Value, error) {
	if a[0].IsNull() {
		return a[0], nil
	}
	parts := splitText(a[0].S, a[1].S)
	if a[1].IsNull() {
		parts = strings.SplitSeq(a[0].S, "")
	}
	var b arrayBuilder
	for part := range parts {
		v := value.String(part)
		if equal(v, optional(a, 2, value.Value{})) {
			v = value.Value{}
		}
		if !b.add(v) {
			break
		}
	}
	return b.array()
}

func arrayToString(a []value.Value) (value.Value, error) {
	if a[0].IsNull() || a[1].IsNull() {
		return value.Value{}, nil
	}
	all := elements(a[0])
	for i, v := range all {
		if v.IsNull() {
			all[i] = optional(a, 2, v)
		}
	}
	return join(all, a[1].S)
}

// newQuantified returns quantified with a hash set for a long array that many rows have, as after a join or an unnest.
func newQuantified() Implementation {
	const leastRows = 8 // building the set costs as much as a few searches
	var array string
	var rows int
	var set *ElementSet
	return func(a []value.Value) (value.Value, error) {
		all := a[3].IsTrue()
		if len(a[1].S) < leastIndexed || !IsMembership(a[2].S, all) {
			return quantified(a)
		}
		if a[1].S != array {
			rows = 0
			set = nil
		}
		array = a[1].S
		if rows++; rows == leastRows && a[1].Len() > 0 {
			set = NewElementSet(a[1])
		}
		if set == nil {
			return quantified(a)
		}
		found, err := set.Has(a[0])
		if found.IsNull() {
			return found, err
		}
		return value.Bool(found.IsTrue() != all), err
	}
}

// IsMembership reports whether a comparison with ANY or ALL is = ANY, or its negation <> ALL.
func IsMembership(comparison string, all bool) bool {
	return comparison == "=" && !all || comparison == "<>" && all
}

// quantified follows three-valued logic: one decisive element is the result, even if others are NULL.
func quantified(a []value.Value) (value.Value, error) {
	operand := a[0]
	op := a[2].S
	all := a[3].IsTrue()
	if a[1].IsNull() {
		return a[1], nil
	}
	result := value.Bool(all)
	var err error
	for it := a[1].Items(); it.Next(); {
		element := it.Value()
		if operand.IsNull() || element.IsNull() {
			result = value.Value{}
			continue
		}
		order, comparable := value.Compare(operand, elementFor(operand.Kind, element))
		if !comparable {
			err = value.ErrKind
			continue
		}
		symbol := [...]string{"<", "=", ">"}[order+1] // <= and <> hold if either of their symbols does
		if strings.Contains(op, symbol) != all {
			return value.Bool(!all), nil
		}
	}
	return result, err
}
