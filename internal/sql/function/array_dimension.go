package function

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

// In an array with a type, inner arrays are further dimensions. In a field without a type, and in an array of JSON,
// they are elements. So the planner inserts these operations for the former. Their names are part of stored plans.
const (
	Flatten      = "flat array"
	OneDimension = "one dimension" // fails for an array with more
	Rectangular  = "rectangular"   // of an array and its least number of dimensions; fails if it is ragged
	Element      = "array element" // of an array and a subscript for each dimension
	Slice        = "array slice"   // of an array and two bounds for each dimension
	HasElements  = "has elements"  // @> for arrays, in which NULL equals nothing
	Zip          = "zip arrays"    // the rows of unnest with several arrays
)

const errRagged = ArgumentError("the inner arrays of an array must have equal lengths, and be neither empty nor NULL")

func dimensionFunctions() []Signature {
	subscripts := params{Array, Integer}
	return []Signature{
		{Name: Flatten, Params: params{Array}, Returns: likeFirst, Run: flatten},
		{Name: OneDimension, Params: params{Array}, Returns: likeFirst, Run: oneDimension},
		{Name: Rectangular, Params: subscripts, Returns: likeFirst, Run: rectangular},
		{Name: Element, Params: subscripts, Variadic: true, Returns: elementOfList, New: indexed(1, leaf, elementAt)},
		{Name: HasElements, Params: params{Array, Array}, Returns: "boolean", Run: hasElements},
		{Name: Zip, Params: params{Array}, Variadic: true, TakesNull: true, Run: zip},
		{
			Name: Slice, Params: subscripts, Variadic: true, Returns: likeFirst, Run: slice,
			Syntax: "array[integer:integer]", Doc: "The elements between two subscripts, which may be left out",
			Example: "(ARRAY[5, 6, 7])[2:]", Result: "[6,7]",
		},
		{
			Name: "array_ndims", Params: params{Array}, Returns: "integer",
			Run: ofDimensions(func(lengths []int64) value.Value { return value.Int(int64(len(lengths))) }),
			Doc: "The number of dimensions; NULL if it is empty", Example: "array_ndims(ARRAY[[1]])", Result: "2",
		},
		{
			Name: "array_dims", Params: params{Array}, Returns: "text", Run: ofDimensions(boundsText),
			Doc: "The bounds of the dimensions", Example: "array_dims(ARRAY[5, 6])", Result: "[1:2]",
		},
		{
			Name: "array_fill", Params: params{Any, Array}, Returns: arrayOfValue, TakesNull: true, Run: fillArray,
			Doc:     "An array of one value, with the given lengths",
			Example: "array_fill(7, ARRAY[2])", Result: "[7,7]",
		},
	}
}

func appendLeaves(dst []value.Value, v value.Value) []value.Value {
	if v.Kind != value.Array {
		return append(dst, v)
	}
	for it := v.Items(); it.Next(); {
		dst = appendLeaves(dst, it.Value())
	}
	return dst
}

func hasInnerArray(array value.Value) bool { return array.Element(0).Kind == value.Array }

func flatten(a []value.Value) (value.Value, error) {
	if !hasInnerArray(a[0]) {
		return a[0], nil
	}
	return makeArray(appendLeaves(nil, a[0]))
}

func oneDimension(a []value.Value) (value.Value, error) {
	if hasInnerArray(a[0]) {
		return invalid("the array must have one dimension")
	}
	return a[0], nil
}

func rectangular(a []value.Value) (value.Value, error) {
	if lengths, ok := value.Dimensions(a[0]); !ok || int64(len(lengths)) < a[1].N {
		return value.Value{}, errRagged
	}
	return a[0], nil
}

// leaf converts the JSON of an element, unless that is a further dimension.
func leaf(raw string) value.Value {
	if v := value.FromJSON(raw); v.Kind != value.Array {
		return v
	}
	return value.Value{}
}

// elementAt is NULL for too few subscripts, as for too many.
func elementAt(a []value.Value) (value.Value, error) {
	v := a[0]
	for _, index := range a[1:] {
		v = v.Element(max(index.N, 0) - 1)
	}
	if v.Kind == value.Array {
		return value.Value{}, nil
	}
	return v, nil
}

func slice(a []value.Value) (value.Value, error) {
	if v := sliceOf(a[0], a[1:]); !v.IsNull() {
		return v, nil
	}
	return makeArray(nil)
}

// sliceOf returns NULL if a dimension is empty or missing.
func sliceOf(v value.Value, bounds []value.Value) value.Value {
	if len(bounds) < 2 {
		return v
	}
	all := elements(v)
	first := max(bounds[0].N, 1)
	last := min(bounds[1].N, int64(len(all)))
	if v.Kind != value.Array || first > last {
		return value.Value{}
	}
	all = all[first-1 : last]
	for i := 0; len(bounds) > 2 && i < len(all); i++ {
		if all[i] = sliceOf(all[i], bounds[2:]); all[i].IsNull() {
			return value.Value{}
		}
	}
	return value.ArrayFrom(all)
}

func zip(arrays []value.Value) (value.Value, error) {
	var rows [][]value.Value
	for column, array := range arrays {
		for i, v := range elements(array) {
			if i == len(rows) {
				rows = append(rows, make([]value.Value, len(arrays)))
			}
			rows[i][column] = v
		}
	}
	var b arrayBuilder
	for _, row := range rows {
		if !b.add(value.ArrayFrom(row)) {
			break
		}
	}
	return b.array()
}

func ofDimensions(describe func(lengths []int64) value.Value) Implementation {
	return func(a []value.Value) (value.Value, error) {
		switch lengths, ok := value.Dimensions(a[0]); {
		case !ok:
			return value.Value{}, errRagged
		case len(lengths) > 0:
			return describe(lengths), nil
		}
		return value.Value{}, nil
	}
}

func boundsText(lengths []int64) value.Value {
	var text strings.Builder
	for _, length := range lengths {
		fmt.Fprintf(&text, "[1:%d]", length)
	}
	return value.String(text.String())
}

func fillArray(a []value.Value) (value.Value, error) {
	const errLengths = ArgumentError("invalid lengths: expected up to 6 integers that are not negative")
	lengths := elements(a[1])
	if a[1].IsNull() || len(lengths) > value.MaxDimensions {
		return value.Value{}, errLengths
	}
	text := string(value.AppendTyped(nil, a[0]))
	isEmpty := len(lengths) == 0
	for _, written := range slices.Backward(lengths) {
		length, ok := value.Cast(written, value.Bigint)
		switch {
		case !ok || length.N < 0:
			return value.Value{}, errLengths
		case length.N == 0:
			isEmpty = true
		case length.N > int64(MaxText/(len(text)+1)):
			return value.Value{}, ErrTooLarge
		default:
			text = "[" + strings.Repeat(text+",", int(length.N)-1) + text + "]"
		}
	}
	if isEmpty {
		return makeArray(nil)
	}
	return Container(text)
}
