package function

import "ottla.dev/ottla/internal/data/value"

func conditionalFunctions() []Signature {
	return []Signature{
		{
			Name: "coalesce", Params: params{Any}, Variadic: true, Returns: likeAll,
			Doc: "The first argument that is not NULL", Example: "coalesce(NULL, 'b')", Result: "b",
		},
		{
			Name: "nullif", Params: params{Any, Any}, Returns: likeFirst,
			Doc: "NULL if the arguments are equal, and otherwise the first", Example: "nullif(0, 0)", Result: "NULL",
		},
		{
			Name: "greatest", Params: params{Any}, Variadic: true, Returns: likeAll, TakesNull: true, Run: outermost(1),
			Doc: "The highest argument that is not NULL", Example: "greatest(1, NULL, 2.5)", Result: "2.5",
		},
		{
			Name: "least", Params: params{Any}, Variadic: true, Returns: likeAll, TakesNull: true, Run: outermost(-1),
			Doc: "The lowest argument that is not NULL", Example: "least('b', 'a')", Result: "a",
		},
		{
			Name: "num_nulls", Params: params{Any}, Variadic: true, Returns: "integer", TakesNull: true,
			Run: countNulls(true), Doc: "The number of NULL arguments", Example: "num_nulls(1, NULL)", Result: "1",
		},
		{
			Name: "num_nonnulls", Params: params{Any}, Variadic: true, Returns: "integer", TakesNull: true,
			Run: countNulls(false), Doc: "The number of the others", Example: "num_nonnulls(1, 2)", Result: "2",
		},
	}
}

func countNulls(isNull bool) Implementation {
	return func(a []value.Value) (value.Value, error) {
		var n int64
		for _, v := range a {
			if v.IsNull() == isNull {
				n++
			}
		}
		return value.Int(n), nil
	}
}

func outermost(direction int) Implementation {
	return func(a []value.Value) (best value.Value, _ error) {
		for _, v := range a {
			if v.IsNull() {
				continue
			}
			if best.IsNull() {
				best = v
			}
			order, comparable := value.Compare(v, best)
			if !comparable {
				return value.Value{}, value.ErrKind
			}
			if order*direction > 0 {
				best = v
			}
		}
		return best, nil
	}
}

// equal reports whether two values are not distinct.
func equal(a, b value.Value) bool {
	if a.IsNull() || b.IsNull() {
		return a.Kind == b.Kind
	}
	order, comparable := value.Compare(a, b)
	return comparable && order == 0
}
