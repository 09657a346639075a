package sql

import (
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/sql/value"
)

// function is a function or operator that is NULL if any argument is.
type function struct {
	// params has a letter for each parameter: a (any), t (text), n (number), i (integer), T (a time, as
	// windows accept it), or s (a setting: text that is checked in advance if it is constant).
	params   string
	optional int // how many of the last parameters may be left out
	run      implementation
}

type implementation func(args []value.Value) (value.Value, error)

// settingError reports an invalid pattern, format or unit.
type settingError string

func (e settingError) Error() string { return string(e) }

func settingErrorf(format string, a ...any) error { return settingError(fmt.Sprintf(format, a...)) }

// Functions returns the names of all functions, for completion.
func Functions() []string {
	return strings.Fields(`abs avg btrim cardinality ceil ceiling char_length coalesce count date_part date_trunc
		dense_rank extract floor length lower ltrim max min now nullif rank regexp_match replace round row_number
		rtrim split_part string_to_array substr substring sum to_char to_timestamp trim upper`)
}

// lookup returns a new instance of a function, which may cache its last setting.
func lookup(name string) (function, bool) {
	switch name {
	case "abs", "negate", "plus":
		return function{"a", 0, sign(name)}, true
	case "floor":
		return function{"n", 0, integral(math.Floor)}, true
	case "ceil", "ceiling":
		return function{"n", 0, integral(math.Ceil)}, true
	case "round":
		return function{"ni", 1, round}, true
	case "date_trunc":
		return function{"sT", 0, dateTrunc}, true
	case "extract", "date_part":
		return function{"sa", 0, extract}, true
	case "to_char":
		return function{"Ts", 0, toChar()}, true
	case "to_timestamp":
		return function{"as", 1, toTimestamp()}, true
	case "cardinality":
		return function{"a", 0, cardinality}, true
	case ".", `."`: // a member by an unquoted or a quoted name
		return function{"at", 0, func(a []value.Value) (value.Value, error) {
			v, _ := a[0].Member(a[1].S, name != ".")
			return v, nil
		}}, true
	case "->", "->>", "[]":
		return function{"aa", 0, subscript(name)}, true
	case "key part": // not for queries; see binder.table
		return function{"tta", 0, keyPart}, true
	case "::json":
		return function{"a", 0, castToJSON}, true
	}
	for kind := value.Text; kind <= value.Interval; kind++ {
		if name == "::"+kind.String() {
			cast := func(a []value.Value) (value.Value, error) { return checked(value.Cast(a[0], kind)) }
			return function{"a", 0, cast}, true
		}
	}
	return lookupText(name)
}

// call compiles a call of a function. All arguments are checked for NULL before any is converted, so a NULL
// result hides a wrong kind in another argument.
func (c compiler) call(e *expr) eval {
	f, _ := lookup(e.op)
	f.run = c.problems.watch(e, f.run)
	args := c.all(e.args)
	values := make([]value.Value, len(e.args))
	return func(row value.Row) value.Value {
		for i, arg := range args {
			if values[i] = arg(row); values[i].IsNull() {
				return value.Value{}
			}
		}
		for i, v := range values {
			var ok bool
			if values[i], ok = convert(v, f.params[i]); !ok {
				return c.problems.report(e, errKind, becomesNull, v)
			}
		}
		v, err := f.run(values)
		if err != nil {
			return c.problems.report(e, err, becomesNull, values...)
		}
		return c.problems.limitBuilt(e, v)
	}
}

// convert returns an argument as the kind of its parameter.
func convert(v value.Value, param byte) (value.Value, bool) {
	switch param {
	case 't', 's':
		return v, v.Kind == value.Text
	case 'n':
		return v, v.IsNumber()
	case 'i':
		n, ok := v.Floor()
		return value.Int(n), ok && v.IsNumber() && float64(n) == v.Float()
	case 'T':
		return value.Cast(v, value.Timestamp)
	}
	return v, true
}

// checkSettings returns the error that a call would have for every row, if its settings are constant.
// It calls the function once with placeholders for the other arguments, and ignores the errors that those
// cause.
func (f function) checkSettings(args []*expr) error {
	if !strings.Contains(f.params[:len(args)], "s") {
		return nil
	}
	samples := make([]value.Value, len(args))
	for i, a := range args {
		switch {
		case f.params[i] == 's' && a.val.Kind != value.Text:
			return nil
		case f.params[i] == 's':
			samples[i] = a.val
		case f.params[i] == 't':
			samples[i] = value.String("")
		default:
			samples[i] = value.Time(0)
		}
	}
	_, err := f.run(samples)
	if _, ok := err.(settingError); !ok { //nolint:errorlint // it is never wrapped
		return nil
	}
	return err
}

// cached returns a function that calls compile only when the setting differs from the last one.
func cached[T any](compile func(setting string) (T, error)) func(string) (T, error) {
	var last string
	var result T
	var err error
	valid := false
	return func(setting string) (T, error) {
		if !valid || setting != last {
			last = strings.Clone(setting)
			valid = true
			result, err = compile(last)
		}
		return result, err
	}
}

func checked(v value.Value, ok bool) (value.Value, error) {
	if !ok {
		return value.Value{}, errCast
	}
	return v, nil
}

func castToJSON(a []value.Value) (value.Value, error) {
	if a[0].Kind != value.Text {
		return a[0], nil
	}
	return checked(value.ParseJSON(a[0].S))
}

// sign implements abs, and unary minus and plus.
func sign(name string) implementation {
	return func(a []value.Value) (value.Value, error) {
		switch v := a[0]; {
		case !v.IsNumber() && v.Kind != value.Interval:
			return v, errKind
		case name == "plus", name == "abs" && v.N >= 0: // also the sign bit of a double
			return v, nil
		case v.Kind == value.Double:
			return value.Float(-v.Float()), nil
		case v.N == math.MinInt64:
			return v, errOverflow
		default:
			v.N = -v.N
			return v, nil
		}
	}
}

// integral returns a double as PostgreSQL does, except for a bigint that a double cannot hold.
func integral(f func(float64) float64) implementation {
	return func(a []value.Value) (value.Value, error) {
		if a[0].Kind == value.Bigint && math.Abs(a[0].Float()) >= 1<<53 {
			return a[0], nil
		}
		return value.Float(f(a[0].Float())), nil
	}
}

// round follows PostgreSQL: a double rounds half to even, and with a number of digits it is first
// converted to a decimal of 15 digits, which rounds half away from zero.
func round(a []value.Value) (value.Value, error) {
	if len(a) == 1 || a[0].Kind == value.Bigint && a[1].N >= 0 {
		return integral(math.RoundToEven)(a)
	}
	text := strconv.FormatFloat(a[0].Float(), 'e', 14, 64) // 15 significant digits
	if a[0].Kind == value.Bigint {
		text = strconv.FormatInt(a[0].N, 10)
	}
	const beyondDouble = 400 // more digits change no double, and would only cost memory
	n, _ := new(big.Rat).SetString(text)
	scale, _ := new(big.Rat).SetString(fmt.Sprintf("1e%d", max(-beyondDouble, min(a[1].N, beyondDouble))))
	n.SetString(n.Mul(n, scale).FloatString(0)) // FloatString rounds half away from zero
	n.Quo(n, scale)
	if a[0].Kind == value.Bigint && n.Num().IsInt64() {
		return integral(math.Floor)([]value.Value{value.Int(n.Num().Int64())})
	}
	f, _ := n.Float64()
	return finite(f)
}

func cardinality(a []value.Value) (value.Value, error) {
	if a[0].Kind != value.Array {
		return value.Value{}, errKind
	}
	return value.Int(a[0].Len()), nil
}

// subscript implements ->, ->> and []. As in PostgreSQL, [] counts from 1, and the arrows count from 0 or,
// with a negative index, from the end. The result is NULL, without a warning, if there is no such member or
// element.
func subscript(op string) implementation {
	return func(a []value.Value) (v value.Value, err error) {
		index, isIndex := convert(a[1], 'i')
		switch {
		case a[1].Kind == value.Text:
			v, _ = a[0].Member(a[1].S, true)
		case !isIndex:
			return v, errKind
		case op == "[]":
			v = a[0].Element(max(index.N, 0) - 1)
		case index.N < 0 && a[0].Kind == value.Array:
			v = a[0].Element(a[0].Len() + index.N)
		default:
			v = a[0].Element(index.N)
		}
		if op == "->>" && !v.IsNull() {
			return checked(value.Cast(v, value.Text))
		}
		return v, nil
	}
}
