package filter

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file has the short form: a field, an operator, and a value that needs no quotes.

// operator is a spelling of an operator of the short form.
type operator struct {
	spelling string
	sql      string
	negated  bool
}

// opContains stands for ILIKE or, with a pattern in single quotes, for a regular expression.
const opContains = "~"

// cutOperator cuts off an operator, and the space around it.
func cutOperator(text string) (op operator, rest string, ok bool) {
	text = trimSpace(text)
	for _, op := range []operator{ // the longer ones first
		{spelling: "===", sql: "="},
		{spelling: "!==", sql: "=", negated: true},
		{spelling: "==", sql: "="},
		{spelling: "!=", sql: "=", negated: true},
		{spelling: "<>", sql: "=", negated: true},
		{spelling: "<=", sql: "<="},
		{spelling: ">=", sql: ">="},
		{spelling: "!~", sql: opContains, negated: true},
		{spelling: "=", sql: "="},
		{spelling: "<", sql: "<"},
		{spelling: ">", sql: ">"},
		{spelling: "~", sql: opContains},
	} {
		if rest, ok := strings.CutPrefix(text, op.spelling); ok {
			return op, trimSpace(rest), true
		}
	}
	return op, text, false
}

// cutComparison cuts off the field and the operator of a short form.
func cutComparison(text string) (field path, op operator, rest string, ok bool) {
	field, rest = cutPath(text, inShortName)
	if name, after, quoted := cutQuoted(text); quoted { // as in "value.first name"=Ann
		field.names = strings.Split(name, ".")
		field.rooted = rootOf(field.names[0]) != ""
		rest = after
	}
	if after, isWord := cutKeyword(trimSpace(rest), "contains"); isWord && field.isNested() {
		return field, operator{spelling: "contains", sql: opContains}, after, true
	}
	op, rest, ok = cutOperator(rest)
	return field, op, rest, ok && len(field.names) > 0
}

// startsCondition reports whether text starts with a condition, and not with text to find.
func startsCondition(text string) bool {
	_, _, _, isShort := cutComparison(text)
	return isShort || startsSQL(text)
}

// shortForm reads a short form. It returns nil if something else follows.
func (p *parser) shortForm() (term, error) {
	field, op, text, ok := cutComparison(p.rest)
	if !ok {
		return nil, nil
	}
	operand, rest, quoted := cutQuoted(text)
	if !quoted {
		operand, rest = p.cutWord(text)
	}
	written := p.rest[:len(p.rest)-len(rest)]

	// One word such as level=error is as likely a part of a log line as a field of the value.
	word, _ := p.cutWord(p.rest)
	operandStart := len(p.rest) - len(text)
	mayBeText := !field.rooted && len(word) >= operandStart
	var fault error
	if !quoted {
		fault = cmp.Or(checkOperand(written, operand), checkTime(written, operand, rest))
	}
	switch {
	case mayBeText && (fault != nil || !p.isBoundary(rest)):
		return nil, nil
	case !p.isBoundary(rest), startsOperation(trimSpace(rest)), !quoted && startsSQLOperand(op, text):
		return p.sqlCondition()
	case fault != nil:
		return nil, fault
	}

	p.skipTo(rest)
	t, err := p.compile(field.sql()+" "+predicate(op, operand, text[0]), mayBeText && !op.negated)
	if op.negated {
		return negation{t}, err
	}
	if mayBeText {
		return anyOf{t, newPair(written, field, op, operand)}, err
	}
	return t, err
}

// checkOperand rejects a value without quotes that is more likely a mistake.
func checkOperand(written, operand string) error {
	const advice = "if it is part of the value, put the value in double quotes"
	if operand == "" || startsConnective(operand) && strings.HasSuffix(written, " "+operand) {
		return fmt.Errorf(`%s lacks a value; the empty text is ""`, written)
	}
	for i := range operand {
		field, _, _, ok := cutComparison(operand[i+1:])
		if startsWithAny(operand[i:], ",;&|") && ok && field.rooted {
			return fmt.Errorf("in %s: join conditions with AND or OR", written)
		}
	}
	switch {
	case startsWithAny(operand, "=<>~!"):
		return fmt.Errorf("in %s: unknown operator; %s", written, advice)
	case strings.HasSuffix(operand, ","), strings.HasSuffix(operand, ";"):
		return fmt.Errorf("in %s: unexpected %q; %s", written, operand[len(operand)-1:], advice)
	case strings.HasPrefix(operand, "*"), strings.HasSuffix(operand, "*"):
		return fmt.Errorf("in %s: * is no wildcard; use ~ or LIKE, or, %s", written, advice)
	case strings.Count(operand, ")") > strings.Count(operand, "("):
		return fmt.Errorf("in %s: a parenthesis was not opened; %s", written, advice)
	}
	return checkWord(operand, false)
}

// checkTime rejects a date without quotes that a time of day follows, which would be text to find.
func checkTime(written, operand, rest string) error {
	const hourAndMinute = "15:04"
	rest = trimSpace(rest)
	_, notDate := time.Parse(time.DateOnly, operand)
	_, notClock := time.Parse(hourAndMinute, rest[:min(len(rest), len(hourAndMinute))])
	if notDate == nil && notClock == nil {
		return fmt.Errorf("in %s: put the date and the time after it in quotes", written)
	}
	return nil
}

// predicate returns the SQL that follows the field. first is the first byte of the operand as it was written.
func predicate(op operator, operand string, first byte) string {
	quoted := first == '"' || first == '\''
	switch {
	case op.sql == opContains && first == '\'' && op.spelling != "contains":
		return "~* " + sqlString(operand)
	case op.sql == opContains:
		literal := strings.NewReplacer(`\`, `\\`, `%`, `\%`, `_`, `\_`).Replace(operand)
		return "ILIKE " + sqlString("%"+literal+"%")
	case !quoted && op.sql == "=" && strings.EqualFold(operand, "null"):
		return "IS NULL"
	case !quoted && op.sql == "=" && slices.Contains([]string{"True", "TRUE", "False", "FALSE"}, operand):
		return "IN (" + sqlString(strings.ToLower(operand)) + ", " + sqlString(operand) + ")"
	case !quoted && strings.HasPrefix(operand, ".") && isNumber("0"+operand):
		return op.sql + " 0" + operand
	case !quoted && isNumber(operand):
		return op.sql + " " + operand
	}
	return op.sql + " " + sqlString(operand)
}

// Equals returns the short form that a field has a value. isText is false for a number, a boolean and null.
func Equals(field, text string, isText bool) string {
	if p, rest := cutPath(field, inShortName); rest != "" || strings.Join(p.names, ".") != field {
		field = strconv.Quote(field)
	}
	if isText {
		text = strconv.Quote(text)
	}
	return field + "=" + text
}
