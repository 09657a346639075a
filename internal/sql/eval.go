package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
)

// This file compiles bound expressions to Go closures. For price * 2 > 100, the operators and the position of price in
// the row are looked up once, so each row costs only a few calls.
//
// A closure returns no error. If it cannot use a value, as when price is text in one record, it reports that to a
// problems collector and returns NULL. The collector decides whether the query warns or fails.

// eval computes an expression for a row. It is not safe for concurrent use.
type eval func(value.Row) value.Value

// compiler turns expressions into functions of rows. layout lists the columns of these rows in order.
type compiler struct {
	functions function.Index
	layout    []*column
	problems  *problems
	shared    *sharedWork
	// version1 means that the plan has version 1. Its state has the older sort keys, and its intervals are whole
	// milliseconds.
	version1 bool
}

// sortKey is value.AppendSortKey in the format of the plan's version.
func (c compiler) sortKey(dst []byte, v value.Value, descending, nullsFirst bool) []byte {
	if c.version1 {
		return value.AppendSortKeyV1(dst, v, descending, nullsFirst)
	}
	return value.AppendSortKey(dst, v, descending, nullsFirst)
}

func (c compiler) all(exprs []*expr) []eval { return each(exprs, c.compile) }

func (c compiler) compile(e *expr) eval {
	if e.untyped != nil {
		if f := c.untyped(e); f != nil {
			return f
		}
	}
	switch e.op {
	case opConst:
		v := e.val
		return func(value.Row) value.Value { return v }
	case opColumn:
		i := slices.Index(c.layout, e.col)
		return func(row value.Row) value.Value { return row[i] }
	case "and":
		return firstDecisive(false, each(e.args, c.boolean))
	case "or":
		return firstDecisive(true, c.alternatives(e.args))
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
		if hashed := c.longIn(e); hashed != nil {
			return hashed
		}
		return c.in(e)
	case function.Quantified:
		if hashed := c.longAny(e); hashed != nil {
			return hashed
		}
		// Otherwise ANY and ALL are compiled below, like any other function.
	case "+", "-", "*", "/", "%":
		return c.arithmetic(e)
	case opWithoutField:
		return c.withoutField(e)
	case opExtendedScalar, opExtendedText:
		return c.extended(e)
	case opOnlyValue:
		return c.onlyValue(e)
	case opNative:
		return c.native(e)
	case opLocal:
		return c.localSubquery(e)
	case opExactKey:
		return c.exactKey(e)
	case "case":
		return c.choice(e)
	case "coalesce":
		args := c.all(e.args)
		// The later arguments are not evaluated, so coalesce(id, 1 / 0) raises no error.
		return func(row value.Row) (v value.Value) {
			for i := 0; i < len(args) && v.IsNull(); i++ {
				v = args[i](row)
			}
			return v
		}
	}
	if convert := conversionOf(e.op); convert != nil {
		return c.conversion(e, convert)
	}
	call := c.call(e)
	if c.version1 { // a retraction must have the bytes of the row that the view has stored
		return func(row value.Row) value.Value { return value.DoubleV1(call(row)) }
	}
	return call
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

// condition compiles a list of conditions into a test that all of them are true.
func (c compiler) condition(conds ...*expr) func(value.Row) bool {
	all := each(conds, c.test)
	if len(all) == 1 {
		return all[0]
	}
	// In 6 / n > 2 AND n <> 0, the second condition must be able to cancel the error of the first.
	if c.problems.mayRaiseAny(conds...) {
		return c.guardedCondition(all)
	}
	return func(row value.Row) bool {
		for _, holds := range all {
			if !holds(row) {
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

// firstDecisive computes AND and OR in SQL's three-valued logic: a decisive operand (true for OR, false for AND) is
// the result even if others are NULL.
func firstDecisive(decisive bool, args []eval) eval {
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

// coerce prepares v, the value of e, for a comparison that is not marked as untyped, such as one in an earlier plan.
// Constant text takes the other value's kind if it is valid for that kind, so id = '5' matches the number 5. A numeric
// is compared with a double as a double, as in PostgreSQL.
func (c compiler) coerce(e *expr, v, other value.Value) value.Value {
	isTime := other.Kind == value.Timestamp || other.Kind == value.Interval
	takesKind := e.op == opConst && v.Kind == value.Text && (isTime || !c.version1)
	if takesKind || v.Kind == value.Numeric && isApproximate(other) {
		if cast, ok := value.Cast(v, other.Kind); ok {
			return cast
		}
	}
	return v
}

// isApproximate reports whether v is a double other than an integer that has kept its digits.
func isApproximate(v value.Value) bool {
	return v.Kind == value.Double && (v.S == "" || strings.ContainsAny(v.S, ".eE"))
}

// compare orders a and b, the values of e.args[0] and e.args[second]. It reports false for NULL, and for kinds that
// cannot be compared.
func (c compiler) compare(e *expr, second int, a, b value.Value) (order int, ok bool) {
	if a.IsNull() || b.IsNull() {
		return 0, false
	}
	if a.Kind != b.Kind && e.untyped != nil {
		return c.compareUntyped(e, a, b)
	}
	x := a
	y := b
	if a.Kind != b.Kind {
		x = c.coerce(e.args[0], a, b)
		y = c.coerce(e.args[second], b, a)
	}
	if order, ok = value.Compare(x, y); !ok {
		c.problems.report(e, errIncomparable, becomesNull, a, b)
	}
	return order, ok
}

func (c compiler) comparison(e *expr) eval {
	left := c.compile(e.args[0])
	right := c.compile(e.args[1])
	results := resultsOf(e.op)
	literal, literalTime := timeLiteral(e.args)
	mixed := c.mixedOrderOf(e)
	return func(row value.Row) value.Value {
		pair := [2]value.Value{left(row), right(row)}
		order, ok := c.compare(e, 1, pair[0], pair[1])
		if !ok || mixed != nil && !mixed.allows(pair, results[order+1]) {
			return value.Value{}
		}
		// Text was compared with a literal that is a valid time. Warn if comparing them as times gives another
		// result, as it can with different formats or offsets.
		if literal >= 0 && pair[1-literal].Kind == value.Text {
			times := [2]value.Value{literalTime, literalTime}
			times[1-literal], ok = value.Cast(pair[1-literal], value.Timestamp)
			if asTimes, _ := value.Compare(times[0], times[1]); ok && results[asTimes+1] != results[order+1] {
				c.problems.report(e, errTextOrder, isMisordered, pair[0], pair[1])
			}
		}
		return value.Bool(results[order+1])
	}
}

// resultsOf returns the results of a comparison for less, equal and greater, indexed by the order plus 1.
func resultsOf(op string) [3]bool {
	return [3]bool{op[0] == '<', op[len(op)-1] == '=', op[0] == '>' || op == "<>"}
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
		var order int
		if e.untyped != nil && !a.IsNull() && !b.IsNull() {
			order, _ = c.compareUntyped(e, a, b)
		} else {
			order, _ = value.Compare(c.coerce(e.args[0], a, b), c.coerce(e.args[1], b, a))
		}
		switch {
		case !nullif:
			return value.Bool(order != 0)
		case order == 0:
			return value.Value{}
		}
		return a
	}
}

// in compiles IN. A list of constants of one class, such as all numbers, becomes a hash set. Otherwise, and for a value
// of another class, the entries are compared in turn. The result is then NULL if no entry is equal and some entry could
// not be compared.
func (c compiler) in(e *expr) eval {
	args := c.all(e.args)
	class := e.args[1].val.Class()
	set := map[string]bool{}
	for _, a := range e.args[1:] {
		if a.val.IsNull() || a.val.Class() != class { // val is also NULL for an entry that is not a constant
			set = nil
			break
		}
		set[string(value.AppendKey(nil, a.val))] = true
	}

	var key []byte
	return func(row value.Row) value.Value {
		v := args[0](row)
		// A UUID has the class of text, but each constant must first be read as a UUID, which may be written in upper
		// case.
		if set != nil && v.Class() == class && v.Kind != value.UUID {
			key = value.AppendKey(key[:0], v)
			return value.Bool(set[string(key)])
		}
		result := value.Bool(false)
		for i := 1; i < len(args); i++ {
			order, ok := c.compare(e, i, v, args[i](row))
			switch {
			case ok && order == 0:
				return value.Bool(true)
			case !ok && (v.IsNull() || set != nil && class != value.Text):
				// No other entry can be compared either. Text entries are exempt, because each is converted on its own:
				// 5 IN ('x', '5') is true.
				return value.Value{}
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
	integers := rangeOf(e.typ)
	return func(row value.Row) (v value.Value) {
		a := left(row)
		b := right(row)
		var err error
		switch {
		case a.IsNull() || b.IsNull():
			return v
		case a.Kind == value.Bigint && b.Kind == value.Bigint:
			v, err = value.IntegerArithmetic(op, a.N, b.N)
			// All integers are computed with 64 bits, so the range of integer and smallint needs its own check.
			if integers.overflows(v, a, b) {
				err = errIntegerRange
			}
		default:
			v, err = value.Arithmetic(op, a, b)
		}
		if err != nil {
			return c.problems.report(e, err, becomesNull, a, b)
		}
		if v.Kind == value.Interval && c.version1 {
			return value.IntervalV1(v)
		}
		return v
	}
}

// isOperation reports whether compile knows an operator or function.
func isOperation(functions function.Index, op string) bool {
	isConversion := conversionOf(op) != nil || untypedConversion(op) != nil
	return isFunction(functions, op) || isConversion || slices.Contains([]string{
		"and", "or", "not", "is true", "is false", "is null",
		"=", "<>", "<", "<=", ">", ">=", "is distinct", "nullif", "in",
		"+", "-", "*", "/", "%", "case", "coalesce", opWithoutField, opExtendedScalar, opExtendedText,
	}, op)
}
