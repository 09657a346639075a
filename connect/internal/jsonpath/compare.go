package jsonpath

import (
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf16"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/text/java"
)

// A condition tests the current value of a filter.
type condition func(current, root any) bool

// An operand returns one side of a comparison.
type operand func(current, root any) any

// undefined is the value of a path that is missing. It equals nothing, not even null.
type undefined struct{}

type operator func(left, right any) bool

// operatorNamed returns nil for an unknown name. The operator =~ is not among these, because its
// right side is no value.
func operatorNamed(name string) operator {
	switch strings.ToLower(name) {
	case "==":
		return equal
	case "!=":
		return negated(equal)
	case "===":
		return strictlyEqual
	case "!==":
		return negated(strictlyEqual)
	case "<":
		return ordered(-1)
	case "<=":
		return ordered(-1, 0)
	case ">":
		return ordered(1)
	case ">=":
		return ordered(0, 1)
	case "in":
		return inList(true)
	case "nin":
		return inList(false)
	case "subsetof":
		return onLists(func(shared, all int) bool { return shared == all })
	case "anyof":
		return onLists(func(shared, _ int) bool { return shared > 0 })
	case "noneof":
		return onLists(func(shared, _ int) bool { return shared == 0 })
	case "contains":
		return contains
	case "size":
		return hasSize
	case "empty":
		return isEmpty
	}
	return nil
}

func negated(op operator) operator {
	return func(left, right any) bool { return !op(left, right) }
}

// number returns the exact value of a number. A time counts as its milliseconds since 1970. NaN and
// the infinities are no numbers.
func number(v any) (_ connect.Decimal, ok bool) {
	var n int64
	switch v := v.(type) {
	case connect.Decimal:
		return v, true
	case float32:
		return parseNumber(string(java.AppendFloat(nil, float64(v), 32)))
	case float64:
		return parseNumber(string(java.AppendFloat(nil, v, 64)))
	case int8:
		n = int64(v)
	case int16:
		n = int64(v)
	case int32:
		n = int64(v)
	case int64:
		n = v
	case time.Time:
		n = v.UnixMilli()
	default:
		return connect.Decimal{}, false
	}
	return connect.Decimal{Unscaled: big.NewInt(n)}, true
}

func parseNumber(text string) (_ connect.Decimal, ok bool) {
	d, err := connect.ParseDecimal(text)
	return d, err == nil
}

func compareNumbers(a, b connect.Decimal) int {
	scale := max(a.Scale, b.Scale)
	a, _ = a.Rescale(scale) // more places are always exact
	b, _ = b.Rescale(scale)
	return a.Unscaled.Cmp(b.Unscaled)
}

// text returns a string, or a number as text.
func text(v any) (_ string, ok bool) {
	if n, isNumber := number(v); isNumber {
		return string(java.AppendDecimal(nil, n.Unscaled, n.Scale)), true
	}
	s, ok := v.(string)
	return s, ok
}

// equal converts between strings and numbers, to the type of the left side.
func equal(left, right any) bool {
	switch l := left.(type) {
	case nil:
		return right == nil
	case bool:
		r, ok := right.(bool)
		return ok && l == r
	case string:
		r, ok := text(right)
		return ok && l == r
	case []any:
		r, ok := right.([]any)
		return ok && slices.EqualFunc(l, r, strictlyEqual)
	case *connect.Struct:
		return isObject(right) && len(children(right)) == len(l.Values) &&
			!slices.ContainsFunc(l.Schema.Fields, func(f connect.Field) bool { return differIn(f.Name, l, right) })
	case connect.Map:
		return isObject(right) && len(children(right)) == len(l) && !slices.ContainsFunc(l, func(e connect.Entry) bool {
			name, _ := e.Key.(string)
			return differIn(name, l, right)
		})
	}
	l, leftOK := number(left)
	r, rightOK := number(right)
	if s, isString := right.(string); isString {
		r, rightOK = parseNumber(s)
	}
	return leftOK && rightOK && compareNumbers(l, r) == 0
}

func differIn(name string, left, right any) bool {
	l, _ := Member(left, name)
	r, found := Member(right, name)
	return !found || !strictlyEqual(l, r)
}

func strictlyEqual(left, right any) bool {
	_, leftIsString := left.(string)
	_, rightIsString := right.(string)
	return leftIsString == rightIsString && equal(left, right)
}

// ordered compares two numbers or two strings, and accepts the given results.
func ordered(accepted ...int) operator {
	return func(left, right any) bool {
		if l, ok := left.(string); ok {
			r, ok := right.(string)
			return ok && slices.Contains(accepted, strings.Compare(l, r))
		}
		l, leftOK := number(left)
		r, rightOK := number(right)
		return leftOK && rightOK && slices.Contains(accepted, compareNumbers(l, r))
	}
}

func has(list []any, v any) bool {
	return slices.ContainsFunc(list, func(element any) bool { return equal(v, element) })
}

func inList(want bool) operator {
	return func(left, right any) bool {
		list, ok := right.([]any)
		return ok && has(list, left) == want
	}
}

// onLists passes test the number of the left list's elements that are in the right one, and their total.
func onLists(test func(shared, all int) bool) operator {
	return func(left, right any) bool {
		l, leftOK := left.([]any)
		r, rightOK := right.([]any)
		shared := 0
		for _, element := range l {
			if has(r, element) {
				shared++
			}
		}
		return leftOK && rightOK && test(shared, len(l))
	}
}

func contains(left, right any) bool {
	if l, ok := left.(string); ok {
		r, ok := right.(string)
		return ok && strings.Contains(l, r)
	}
	list, _ := left.([]any)
	return has(list, right)
}

// size returns the length of an array, or that of a string as Java counts it.
func size(v any) (_ int, ok bool) {
	if s, isString := v.(string); isString {
		return len(utf16.Encode([]rune(s))), true
	}
	list, ok := v.([]any)
	return len(list), ok
}

func hasSize(left, right any) bool {
	n, ok := size(left)
	return ok && strictlyEqual(int64(n), right)
}

func isEmpty(left, right any) bool {
	n, ok := size(left)
	if isObject(left) {
		n = len(children(left))
		ok = true
	}
	return ok && equal(n == 0, right)
}

// matches tests a value, or any element of an array. Null and a missing value count as empty text.
func matches(pattern *regexp.Regexp, v any) bool {
	switch v := v.(type) {
	case []any:
		return slices.ContainsFunc(v, func(element any) bool { return matches(pattern, element) })
	case bool:
		return pattern.MatchString(strconv.FormatBool(v))
	}
	s, _ := text(v)
	return pattern.MatchString(s)
}
