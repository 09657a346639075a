package sql

import (
	"slices"
	"strconv"
	"time"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
)

// This file evaluates what bind_untyped.go plans for values without a type. Each function first tests for the usual
// case, in which a value already has the class that is needed.

// untypedConversion returns the function of a conversion such as opAsNumber, or nil. It takes a value that is not NULL.
func untypedConversion(op string) func(*reading, value.Value) (value.Value, error) {
	switch op {
	case opAsNumber:
		return (*reading).asNumber
	case opAsBoolean:
		return (*reading).asBoolean
	case opAsTime:
		return (*reading).asTime
	case opAsEpoch:
		return (*reading).asEpoch
	case opAsKey:
		return func(_ *reading, v value.Value) (value.Value, error) { return joinKey(v), nil }
	case opAsPartition:
		return func(how *reading, v value.Value) (value.Value, error) { return how.partitionKey(v), nil }
	}
	return nil
}

// untyped compiles an operation that has an operand without a type. It returns nil if the operation is compiled like
// any other.
func (c compiler) untyped(e *expr) eval {
	if isArithmetic(e.op) {
		return c.untypedArithmetic(e)
	}
	if convert := untypedConversion(e.op); convert != nil {
		return c.converted(e, convert)
	}
	if e.typ.Kind != value.Null || !isFunction(c.functions, e.op) || e.op == function.Quantified {
		return nil
	}
	if e.op == "greatest" || e.op == "least" {
		return c.outermost(e)
	}
	call := c.call(e) // it may return a member or an element, whose digits the scan has not seen
	return func(row value.Row) value.Value { return call(row).AsWritten() }
}

func (c compiler) converted(e *expr, convert func(*reading, value.Value) (value.Value, error)) eval {
	arg := c.compile(e.args[0])
	keepsNumbers := e.op == opAsNumber || e.op == opAsKey || e.op == opAsPartition
	return func(row value.Row) value.Value {
		v := arg(row)
		if v.IsNull() || keepsNumbers && v.IsNumber() {
			return v
		}
		result, err := convert(e.untyped, v)
		if err != nil {
			return c.problems.report(e, err, becomesNull, v)
		}
		return result
	}
}

// isTemporal reports whether v is a time, a date or an interval. JSON has no such values, so a schema has declared it.
func isTemporal(v value.Value) bool {
	return v.Class() == value.Timestamp || v.Kind == value.Interval || v.Kind == value.TimeOfDay
}

// asNumber keeps times and intervals, which sum and the time bound of a join take too.
func (*reading) asNumber(v value.Value) (value.Value, error) {
	if v.IsNumber() || isTemporal(v) {
		return v, nil
	}
	if n, ok := value.NumberOfText(v.S); ok && v.Kind == value.Text {
		return n, nil
	}
	return value.Value{}, errNoNumber
}

func (*reading) asBoolean(v value.Value) (value.Value, error) {
	if b, ok := booleanOf(v); ok {
		return b, nil
	}
	return value.Value{}, errNoBoolean
}

// booleanOf reads a boolean, the numbers 0 and 1, and the texts that a cast to boolean takes.
func booleanOf(v value.Value) (value.Value, bool) {
	switch {
	case v.Kind == value.Boolean:
		return v, true
	case v.Kind == value.Bigint:
		return value.Bool(v.N == 1), v.N == 0 || v.N == 1
	case v.Kind != value.Text || v.S == "" || len(v.S) > len("false"):
		return v, false
	}
	switch v.S[0] {
	case 't', 'T', 'f', 'F', 'y', 'Y', 'n', 'N', 'o', 'O', '0', '1':
		return value.Cast(v, value.Boolean)
	}
	return v, false
}

func (*reading) asEpoch(v value.Value) (value.Value, error) {
	n := v
	if v.Kind == value.Text {
		n, _ = value.NumberOfText(v.S)
	}
	// A small number stays as it is: 20261101 is no date in 1970, and as text it is a date in 2026.
	if !n.IsNumber() || -value.SmallEpoch < n.Float() && n.Float() < value.SmallEpoch {
		return v, nil
	}
	return value.EpochTime(n)
}

func (how *reading) asTime(v value.Value) (value.Value, error) {
	switch {
	case isTemporal(v):
		return v, nil
	case v.IsNumber():
		return value.EpochTime(v)
	case v.Kind != value.Text:
		return value.Value{}, errNoTime
	}
	if t, err := how.instant(v, value.TypeText()); err == nil {
		return t, nil
	}
	if t, err := how.asEpoch(v); err != nil || t.Kind == value.Timestamp {
		return t, err
	}
	return value.Value{}, errNoTime
}

// instant converts text or a date to a timestamp with a time zone.
func (how *reading) instant(v value.Value, from value.Type) (value.Value, error) {
	return value.CastInZone(v, from, value.TypeTimestamptz(), how.zone)
}

// looksLikeTime reports whether text starts like 2026-11-01. It is much cheaper than parsing.
func looksLikeTime(s string) bool {
	return len(s) >= len(time.DateOnly) && s[len("2026")] == '-' && s[len("2026-11")] == '-' && s[0] <= '9'
}

// like returns v in the class of the value that it is compared with, or as it is if it spells no such value.
func (how *reading) like(v, other value.Value) (value.Value, error) {
	var read value.Value
	ok := false
	switch class := other.Class(); {
	case class == value.Boolean:
		read, ok = booleanOf(v)
	case class == value.Timestamp && v.IsNumber():
		return value.EpochTime(v)
	case v.Kind == value.Date && other.Kind == value.Timestamp:
		return how.instant(v, value.TypeDate())
	case v.Kind != value.Text || other.Kind == value.Text:
	case class == value.Bigint:
		read, ok = value.NumberOfText(v.S)
	case class == value.Timestamp:
		var err error
		read, err = how.asTime(v)
		ok = err == nil
	case class == value.Array || class == value.Object:
		if read, ok = value.ParseJSON(v.S); !ok {
			read, ok = function.Array.Convert(v)
		}
	default:
		read, ok = value.Cast(v, other.Kind)
	}
	if !ok {
		return v, nil
	}
	return read, nil
}

// operands returns two values that are not NULL in one class, as far as they allow that.
func (how *reading) operands(a, b value.Value) (x, y value.Value, err error) {
	if a.IsNumber() && b.IsNumber() {
		return a, b, nil
	}
	// Text comes first, so that a date is compared with the timestamp that the text has become.
	if b.Kind == value.Text {
		y, x, err = how.operandsInOrder(b, a)
		return x, y, err
	}
	return how.operandsInOrder(a, b)
}

func (how *reading) operandsInOrder(a, b value.Value) (x, y value.Value, err error) {
	if x, err = how.like(a, b); err != nil {
		return a, b, err
	}
	y, err = how.like(b, x)
	return x, y, err
}

// compareUntyped is compiler.compare for two values of different kinds. Values that have no common class are unequal,
// but have no order.
func (c compiler) compareUntyped(e *expr, a, b value.Value) (order int, ok bool) {
	x, y, err := e.untyped.operands(a, b)
	if err != nil {
		c.problems.report(e, err, becomesNull, a, b)
		return 0, false
	}
	if order, ok = value.Compare(x, y); ok || isEquality(e.op) && !c.hidesScalar(x, y) {
		return order, true
	}
	c.problems.report(e, errIncomparable, becomesNull, a, b)
	return 0, false
}

// mixedOrder watches an inequality such as amount > '50' or price > cost. It compares 100 as a number, but "250.50" as
// text, which is below '50'. Either rule may be meant, but not both, so a query fails once it has used both, and the
// choice has changed a result.
//
// That needs a memory of all rows. A task of a view sees only some partitions, a live query must get the same error
// again when it retracts a row, and a filter judges each record alone. These fail at any row for which the rules
// differ, unless an operand is declared or cast as text.
type mixedOrder struct {
	e        *expr
	problems *problems
	isOpen   bool // no operand states that text is meant
	// number has been compared as a number, and text with the other result than its number gives. Both start as NULL.
	number, text value.Value
}

// mixedOrderOf returns nil unless e is an inequality that may compare two texts of which one has no type.
func (c compiler) mixedOrderOf(e *expr) *mixedOrder {
	isNoText := func(arg *expr) bool { return arg.typ.Kind != value.Null && arg.typ.Kind != value.Text }
	if c.problems == nil || e.untyped == nil && !c.problems.ofCondition || !isOrdering(e.op) ||
		slices.ContainsFunc(e.args, isNoText) {
		return nil
	}
	isTyped := func(arg *expr) bool { return arg.op != opConst && !mayMixKinds(arg) }
	isOpen := slices.ContainsFunc(e.args, mayMixKinds) && !slices.ContainsFunc(e.args, isTyped)
	return &mixedOrder{e: e, problems: c.problems, isOpen: isOpen}
}

// allows takes the operands and the result of one comparison, and reports whether the result stands.
func (m *mixedOrder) allows(pair [2]value.Value, result bool) bool {
	p := m.problems
	if p.persistent || p.failing != nil || p.ofCondition {
		if m.isOpen && m.differsAsNumbers(pair, result) {
			p.report(m.e, errNumberText, becomesNull, pair[0], pair[1])
			return false
		}
		return true
	}
	for _, v := range pair {
		if m.number.IsNull() && v.IsNumber() {
			m.number = v.Clone()
		}
	}
	if m.text.IsNull() && m.differsAsNumbers(pair, result) {
		m.text = example(pair[0])
		if m.e.args[0].op == opConst {
			m.text = example(pair[1])
		}
	}
	if !m.number.IsNull() && !m.text.IsNull() {
		p.report(m.e, errNumberText, isKeptApart, m.number, m.text)
	}
	return true
}

// differsAsNumbers reports whether the operands are texts that spell numbers, and these give another result.
func (m *mixedOrder) differsAsNumbers(pair [2]value.Value, result bool) bool {
	if pair[0].Kind != value.Text || pair[1].Kind != value.Text || !value.IsNumberText(pair[1].S) {
		return false
	}
	x, isNumber := value.NumberOfText(pair[0].S)
	y, _ := value.NumberOfText(pair[1].S)
	order, ok := value.Compare(x, y)
	return isNumber && ok && resultsOf(m.e.op)[order+1] != result
}

// outermost compiles greatest or least. Like a comparison, it reads text as a number if another argument is a number.
func (c compiler) outermost(e *expr) eval {
	args := c.all(e.args)
	values := make(value.Row, len(args))
	read := make([]eval, len(args))
	for i := range read {
		read[i] = func(values value.Row) value.Value { return values[i] }
	}
	call := c.callWith(e, read, nil)
	return func(row value.Row) value.Value {
		for i, arg := range args {
			values[i] = arg(row)
		}
		for i, v := range values {
			if v.Kind != value.Text || !slices.ContainsFunc(values, value.Value.IsNumber) {
				continue
			}
			if n, ok := value.NumberOfText(v.S); ok {
				values[i] = n
			}
		}
		return call(values).AsWritten()
	}
}

func (c compiler) untypedArithmetic(e *expr) eval {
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
		case a.Kind == value.Bigint && b.Kind == value.Bigint && op != '/':
			v, err = value.IntegerArithmetic(op, a.N, b.N)
		case a.IsNumber() && b.IsNumber():
			v, err = value.UntypedArithmetic(op, a, b)
		default:
			v, err = e.untyped.arithmetic(op, a, b)
		}
		if err != nil {
			return c.problems.report(e, err, becomesNull, a, b)
		}
		return v
	}
}

// arithmetic computes with two values of which at least one is no number.
func (how *reading) arithmetic(op byte, a, b value.Value) (value.Value, error) {
	pair := [2]value.Value{how.spelledOperand(a), how.spelledOperand(b)}
	if pair[0].IsNumber() && pair[1].IsNumber() {
		return value.UntypedArithmetic(op, pair[0], pair[1])
	}
	for i, v := range pair {
		other := pair[1-i]
		var err error
		switch {
		case op != '+' && op != '-':
		case v.IsNumber() && other.Kind == value.Interval:
			pair[i], err = value.EpochTime(v)
		case v.IsNumber() && other.Kind == value.Timestamp: // in now() - 5, the number is no time
			pair[i], err = how.asEpoch(v)
		case v.Kind == value.Text && other.Class() == value.Timestamp:
			if length, ok := value.Cast(v, value.Interval); ok {
				pair[i] = length
			}
		}
		if err != nil {
			return value.Value{}, err
		}
	}
	return value.Arithmetic(op, pair[0], pair[1])
}

// spelledOperand returns the number, date or timestamp that text spells, and any other value as it is.
func (how *reading) spelledOperand(v value.Value) value.Value {
	if v.Kind != value.Text {
		return v
	}
	if n, ok := value.NumberOfText(v.S); ok {
		return n
	}
	if len(v.S) == len(time.DateOnly) {
		if day, ok := value.Cast(v, value.Date); ok {
			return day
		}
	}
	if t, err := how.instant(v, value.TypeText()); err == nil {
		return t
	}
	return v
}

// joinKey returns text such as "5" as the integer that prints as this text. Different texts stay different, because
// "05" and "5.0" stay text.
func joinKey(v value.Value) value.Value {
	const longest = len("-9223372036854775808")
	if v.Kind != value.Text || len(v.S) > longest || !value.IsNumberText(v.S) {
		return v
	}
	var buffer [longest]byte
	n, _ := value.NumberOfText(v.S)
	if n.Kind == value.Bigint && string(strconv.AppendInt(buffer[:0], n.N, 10)) == v.S {
		return n
	}
	return v
}

// partitionKey returns one value for all values that a comparison may find equal, such as 5, "5" and "5.0".
func (how *reading) partitionKey(v value.Value) value.Value {
	if b, ok := booleanOf(v); ok {
		return value.Int(b.N)
	}
	if v.Kind == value.Text && (looksLikeTime(v.S) || value.IsNumberText(v.S)) {
		v = how.spelledOperand(v)
	}
	if v.Class() == value.Timestamp {
		return value.Int(v.N)
	}
	return v
}
