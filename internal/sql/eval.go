package sql

import (
	"cmp"
	"math"
	"slices"

	"ottla.dev/ottla/internal/sql/value"
)

// eval computes an expression for a row. It is not safe for concurrent use.
type eval func(value.Row) value.Value

// compiler turns expressions into functions of rows with one layout.
type compiler struct {
	layout   []*column
	problems *problems
}

func (c compiler) all(exprs []*expr) []eval {
	out := make([]eval, len(exprs))
	for i, e := range exprs {
		out[i] = c.compile(e)
	}
	return out
}

func (c compiler) compile(e *expr) eval {
	switch e.op {
	case opConst:
		v := e.val
		return func(value.Row) value.Value { return v }
	case opColumn:
		i := slices.Index(c.layout, e.col)
		return func(row value.Row) value.Value { return row[i] }
	case "and", "or":
		return c.logical(e)
	case "not", "is true", "is false":
		return c.truth(e)
	case "is null":
		arg := c.compile(e.args[0])
		return func(row value.Row) value.Value { return value.Bool(arg(row).IsNull()) }
	case "=", "<>", "<", "<=", ">", ">=":
		return c.comparison(e)
	case "is distinct", "nullif":
		return c.difference(e)
	case "in":
		return c.in(e)
	case "+", "-", "*", "/", "%":
		return c.arithmetic(e)
	case "case":
		return c.choice(e)
	case "coalesce":
		args := c.all(e.args)
		return func(row value.Row) (v value.Value) {
			for i := 0; i < len(args) && v.IsNull(); i++ {
				v = args[i](row)
			}
			return v
		}
	}
	return c.call(e)
}

// boolean compiles an expression whose value is a boolean or NULL.
func (c compiler) boolean(e *expr) eval {
	f := c.compile(e)
	return func(row value.Row) value.Value {
		v := f(row)
		if v.Kind != value.Boolean && !v.IsNull() {
			return c.problems.report(e, errKind, becomesNull, v)
		}
		return v
	}
}

// condition returns whether all conditions are true.
func (c compiler) condition(conds ...*expr) func(value.Row) bool {
	all := make([]eval, len(conds))
	for i, e := range conds {
		all[i] = c.boolean(e)
	}
	return func(row value.Row) bool {
		for _, f := range all {
			if !f(row).IsTrue() {
				return false
			}
		}
		return true
	}
}

// key returns a function that appends the values of the expressions as a key.
func (c compiler) key(exprs []*expr) func([]byte, value.Row) []byte {
	all := c.all(exprs)
	return func(dst []byte, row value.Row) []byte {
		for _, f := range all {
			dst = value.AppendKey(dst, f(row))
		}
		return dst
	}
}

// logical compiles AND and OR in SQL's three-valued logic: a decisive operand (true for OR, false for AND) is
// the result even if others are NULL.
func (c compiler) logical(e *expr) eval {
	args := make([]eval, len(e.args))
	for i, a := range e.args {
		args[i] = c.boolean(a)
	}
	decisive := e.op == "or"
	return func(row value.Row) value.Value {
		result := value.Bool(!decisive)
		for _, f := range args {
			if v := f(row); v.IsNull() {
				result = v
			} else if v.IsTrue() == decisive {
				return v
			}
		}
		return result
	}
}

// truth compiles NOT, IS TRUE and IS FALSE. NOT differs from IS FALSE only in that it passes NULL on.
func (c compiler) truth(e *expr) eval {
	arg := c.boolean(e.args[0])
	want := value.Bool(e.op == "is true")
	passNull := e.op == "not"
	return func(row value.Row) value.Value {
		v := arg(row)
		if passNull && v.IsNull() {
			return v
		}
		return value.Bool(v == want)
	}
}

// coerce reads a string literal as a time if it is compared with one.
func coerce(e *expr, v, other value.Value) value.Value {
	if e.op == opConst && v.Kind == value.Text && (other.Kind == value.Timestamp || other.Kind == value.Interval) {
		if cast, ok := value.Cast(v, other.Kind); ok {
			return cast
		}
	}
	return v
}

// compare orders the values of the first argument of e and another. It reports false for NULL and
// for different kinds.
func (c compiler) compare(e *expr, second int, a, b value.Value) (order int, ok bool) {
	if a.IsNull() || b.IsNull() {
		return 0, false
	}
	if order, ok = value.Compare(a, b); !ok {
		if order, ok = value.Compare(coerce(e.args[0], a, b), coerce(e.args[second], b, a)); !ok {
			c.problems.report(e, errIncomparable, becomesNull, a, b)
		}
	}
	return order, ok
}

func (c compiler) comparison(e *expr) eval {
	left := c.compile(e.args[0])
	right := c.compile(e.args[1])
	// The results for less, equal and greater, indexed by the order plus 1.
	results := [3]bool{e.op[0] == '<', e.op[len(e.op)-1] == '=', e.op[0] == '>' || e.op == "<>"}
	literal, literalTime := timeLiteral(e.args)
	return func(row value.Row) value.Value {
		pair := [2]value.Value{left(row), right(row)}
		order, ok := c.compare(e, 1, pair[0], pair[1])
		if !ok {
			return value.Value{}
		}
		// Text was compared with a literal that is a valid time. Warn if comparing them as times gives another
		// result, as it can with different formats or offsets.
		if literal >= 0 && pair[1-literal].Kind == value.Text {
			times := [2]value.Value{literalTime, literalTime}
			times[1-literal], ok = value.Cast(pair[1-literal], value.Timestamp)
			if ok && results[cmp.Compare(times[0].N, times[1].N)+1] != results[order+1] {
				c.problems.report(e, errTextOrder, isMisordered, pair[0], pair[1])
			}
		}
		return value.Bool(results[order+1])
	}
}

// timeLiteral returns the index and the value of the first string literal that is a valid time, or -1.
func timeLiteral(args []*expr) (int, value.Value) {
	for i, a := range args {
		if a.val.Kind == value.Text {
			if t, ok := value.Cast(a.val, value.Timestamp); ok {
				return i, t
			}
		}
	}
	return -1, value.Value{}
}

// difference compiles IS DISTINCT FROM and nullif, for which different kinds are simply unequal.
func (c compiler) difference(e *expr) eval {
	left := c.compile(e.args[0])
	right := c.compile(e.args[1])
	nullif := e.op == "nullif"
	return func(row value.Row) value.Value {
		a := left(row)
		b := right(row)
		order, _ := value.Compare(coerce(e.args[0], a, b), coerce(e.args[1], b, a))
		switch {
		case !nullif:
			return value.Bool(order != 0)
		case order == 0:
			return value.Value{}
		}
		return a
	}
}

// in compiles IN. A list of constants of one class becomes a set. Otherwise, and for a value of another class,
// the entries are compared one by one, and the result is NULL if none is equal but one could not be compared.
func (c compiler) in(e *expr) eval {
	args := c.all(e.args)
	class := e.args[1].val.Class()
	set := map[string]bool{}
	for _, a := range e.args[1:] {
		if a.val.IsNull() || a.val.Class() != class { // includes all that are not constant
			set = nil
			break
		}
		set[string(value.AppendKey(nil, a.val))] = true
	}

	var key []byte
	return func(row value.Row) value.Value {
		v := args[0](row)
		if set != nil && v.Class() == class {
			key = value.AppendKey(key[:0], v)
			return value.Bool(set[string(key)])
		}
		result := value.Bool(false)
		for i := 1; i < len(args); i++ {
			order, ok := c.compare(e, i, v, args[i](row))
			switch {
			case ok && order == 0:
				return value.Bool(true)
			case !ok && (v.IsNull() || set != nil && v.Kind != value.Timestamp && v.Kind != value.Interval):
				return value.Value{} // the rest of the list has the same kind
			case !ok:
				result = value.Value{}
			}
		}
		return result
	}
}

// choice compiles CASE, whose arguments are pairs of condition and result, and then the result of ELSE.
func (c compiler) choice(e *expr) eval {
	var when, then []eval
	for i := 0; i+1 < len(e.args); i += 2 {
		when = append(when, c.boolean(e.args[i]))
		then = append(then, c.compile(e.args[i+1]))
	}
	otherwise := c.compile(e.args[len(e.args)-1])
	return func(row value.Row) value.Value {
		for i, f := range when {
			if f(row).IsTrue() {
				return then[i](row)
			}
		}
		return otherwise(row)
	}
}

func (c compiler) arithmetic(e *expr) eval {
	left := c.compile(e.args[0])
	right := c.compile(e.args[1])
	op := e.op[0]
	return func(row value.Row) (v value.Value) {
		a := left(row)
		b := right(row)
		var err error
		switch {
		case a.IsNull() || b.IsNull():
			return v
		case a.Kind == value.Bigint && b.Kind == value.Bigint:
			v, err = integerArithmetic(op, a.N, b.N)
		case a.IsNumber() && b.IsNumber():
			v, err = floatArithmetic(op, a.Float(), b.Float())
		default:
			v, err = timeArithmetic(op, a, b)
		}
		if err != nil {
			return c.problems.report(e, err, becomesNull, a, b)
		}
		return v
	}
}

func integerArithmetic(op byte, a, b int64) (value.Value, error) {
	var n int64
	overflow := false
	switch {
	case op == '+':
		n = a + b
		overflow = (n > a) != (b > 0)
	case op == '-':
		n = a - b
		overflow = (n < a) != (b > 0)
	case op == '*':
		n = a * b
		overflow = a != 0 && (n/a != b || a == -1 && b == math.MinInt64)
	case b == 0:
		return value.Value{}, errDivisionByZero
	case op == '/':
		n = a / b
		overflow = a == math.MinInt64 && b == -1
	default:
		n = a % b
	}
	if overflow {
		return value.Value{}, errOverflow
	}
	return value.Int(n), nil
}

func floatArithmetic(op byte, a, b float64) (value.Value, error) {
	switch {
	case op == '+':
		return finite(a + b)
	case op == '-':
		return finite(a - b)
	case op == '*':
		return finite(a * b)
	case b == 0:
		return value.Value{}, errDivisionByZero
	case op == '/':
		return finite(a / b)
	}
	return finite(math.Mod(a, b))
}

func finite(f float64) (value.Value, error) {
	if math.IsInf(f, 0) || math.IsNaN(f) {
		return value.Value{}, errOverflow
	}
	return value.Float(f), nil
}

// timeArithmetic computes the operations on timestamps and intervals, and returns errKind for all others.
func timeArithmetic(op byte, a, b value.Value) (v value.Value, err error) {
	if op == '+' && b.Kind == value.Timestamp || op == '*' && b.Kind == value.Interval {
		a, b = b, a // these commute, so the cases below need only one order
	}
	additive := op == '+' || op == '-'
	switch {
	case additive && b.Kind == value.Interval && (a.Kind == value.Timestamp || a.Kind == value.Interval):
		v, err = integerArithmetic(op, a.N, b.N)
		v.Kind = a.Kind
	case op == '-' && a.Kind == value.Timestamp && b.Kind == value.Timestamp:
		v = value.Duration(a.N - b.N)
	case (op == '*' || op == '/') && a.Kind == value.Interval && b.IsNumber():
		if v, err = floatArithmetic(op, float64(a.N), b.Float()); err == nil {
			v, err = rounded(v.Float(), value.Interval)
		}
	default:
		return v, errKind
	}
	if err == nil && (v.Kind == value.Timestamp && !value.ValidTime(v.N) || !value.ValidInterval(v.N)) {
		err = errOverflow
	}
	return v, err
}

// rounded returns a timestamp or interval of the nearest number of milliseconds.
func rounded(ms float64, kind value.Kind) (value.Value, error) {
	v, ok := value.Cast(value.Float(ms), value.Bigint)
	v.Kind = kind
	if !ok || kind == value.Timestamp && !value.ValidTime(v.N) {
		return value.Value{}, errOverflow
	}
	return v, nil
}

// isOperation reports whether compile knows an operator or function.
func isOperation(op string) bool {
	_, isFunction := lookup(op)
	return isFunction || slices.Contains([]string{
		"and", "or", "not", "is true", "is false", "is null",
		"=", "<>", "<", "<=", ">", ">=", "is distinct", "nullif", "in",
		"+", "-", "*", "/", "%", "case", "coalesce",
	}, op)
}
