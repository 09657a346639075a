package filter

import (
	"slices"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/internal/sql"
)

// This file finds the conditions that are written in SQL, and rewrites the spellings that SQL lacks.

// startsSQL reports whether text starts with an SQL condition, and not with text to find.
func startsSQL(text string) bool {
	field, rest := cutPath(text, inSQLName)
	switch {
	case strings.HasPrefix(text, "("):
		return startsOperation(afterParenthesis(text))
	case len(field.names) == 0:
		// A comparison may have its constant on the left, as in 5 < value.n.
		_, rest, _ = cutQuoted(text)
		_, rest, isComparison := cutOperator(strings.TrimLeft(rest, "-.0123456789"))
		right, _ := cutPath(rest, inSQLName)
		return isComparison && right.isNested()
	case field.isNested():
		return true
	case strings.HasPrefix(rest, "("):
		call := rest[:len(rest)-len(afterParenthesis(rest))]
		return startsCall(text) || strings.Contains(call, valueRoot+".")
	case field.rooted && (strings.HasPrefix(rest, "::") || strings.HasPrefix(rest, "->") || startsWithAny(rest, "[")):
		return true
	}
	if after, isCase := cutKeyword(text, "case"); isCase {
		_, isWhen := cutKeyword(after, "when")
		return isWhen
	}
	rest = trimSpace(rest)
	return startsPredicate(rest) || field.rooted && startsOperation(rest)
}

// startsCall reports whether text starts with the call of a function of SQL.
func startsCall(text string) bool {
	name, rest := cutName(text)
	name = strings.ToLower(name)
	isSyntax := name == "cast" || name == "any" || name == "all"
	return strings.HasPrefix(rest, "(") && (isSyntax || slices.Contains(sql.Functions(), name))
}

// startsPredicate reports whether text starts with IS, IN, LIKE or BETWEEN. It looks at what follows them too,
// because they are also common words.
func startsPredicate(text string) bool {
	if rest, ok := cutKeyword(text, "is"); ok {
		rest, _ = cutKeyword(rest, "not")
		name, _ := cutName(rest)
		return slices.Contains([]string{"null", "true", "false", "distinct"}, strings.ToLower(name))
	}
	text, _ = cutKeyword(text, "not")
	name, rest := cutName(text)
	rest = trimSpace(rest)
	switch strings.ToLower(name) {
	case "in":
		return startsWithAny(rest, "(")
	case "like", "ilike":
		return startsWithAny(rest, `'"`)
	case "between":
		return startsWithAny(rest, `'"-0123456789`)
	}
	return false
}

// startsOperation reports whether text continues an SQL expression. A sign directly before a word starts text.
func startsOperation(text string) bool {
	if startsWithAny(text, "+-*/%") {
		return trimSpace(text[1:]) != text[1:]
	}
	return startsWithAny(text, "=<>") || strings.HasPrefix(text, "!=") || strings.HasPrefix(text, "::") ||
		startsPredicate(text)
}

// startsSQLOperand reports whether what follows an operator is an expression, and not a value without quotes.
func startsSQLOperand(op operator, text string) bool {
	field, rest := cutPath(text, inSQLName)
	if field.isNested() || startsCall(text) || startsWithAny(text, "(") {
		return true
	}
	if op.sql == opContains && strings.HasPrefix(text, "*") { // ~* of SQL
		return startsWithAny(trimSpace(text[1:]), "'")
	}
	name, _ := cutName(text)
	switch strings.ToLower(name) {
	case "date", "time", "timestamp", "timestamptz", "interval", "any", "all":
		return startsWithAny(trimSpace(rest), "'(")
	case "current_date", "current_timestamp":
		return true
	}
	return false
}

// sqlCondition reads SQL up to the next AND, OR or closing parenthesis that is not a part of it.
func (p *parser) sqlCondition() (term, error) {
	var out strings.Builder
	text := p.rest

	// A first name without a root is a field of the value, as it is in a query.
	field, rest := cutPath(text, inSQLName)
	_, isCase := cutKeyword(text, "case")
	if len(field.names) > 0 && !field.rooted && !isCase && !strings.HasPrefix(rest, "(") {
		out.WriteString(field.sql())
		text = rest
	}

	depth := 0 // of parentheses and CASE
	inBetween := false
	for text != "" {
		if depth == 0 && (text[0] == ')' && p.open > 0 || startsConnective(text) && !inBetween) {
			break
		}
		token, rest := cutSQLToken(text)
		switch strings.ToLower(token) {
		case "(", "case":
			depth++
		case ")", "end":
			depth--
		case "between":
			inBetween = depth == 0
		case "and":
			inBetween = inBetween && depth > 0
		}
		out.WriteString(token)
		text = rest
	}
	p.skipTo(text)
	return p.compile(strings.TrimSpace(out.String()), false)
}

// cutSQLToken cuts off a string, a field, a word or a character, and returns it as SQL spells it.
func cutSQLToken(text string) (token, rest string) {
	if content, rest, ok := cutQuoted(text); ok {
		return sqlString(content), rest
	}
	if field, rest := cutPath(text, inSQLName); field.rooted {
		return field.sql(), rest
	}
	if name, rest := cutName(text); name != "" {
		return name, rest
	}
	if strings.HasPrefix(text, "==") {
		return "=", strings.TrimLeft(text, "=")
	}
	_, size := utf8.DecodeRuneInString(text)
	return text[:size], text[size:]
}
