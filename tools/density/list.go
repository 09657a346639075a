package main

import (
	"go/ast"
	"go/token"
	"slices"
	"strings"
)

const (
	// wideItem is the average width from which the items of a list get a line each.
	wideItem = 24

	maxName = 50
)

// A span is the text of one item of a list, or of items that stay together.
type span struct{ from, to token.Pos }

func spans[N ast.Node](nodes []N) []span {
	result := make([]span, len(nodes))
	for i, node := range nodes {
		result[i] = span{node.Pos(), node.End()}
	}
	return result
}

// A list is a sequence of items between brackets, separated by commas.
type list struct {
	node        ast.Node
	open, close token.Pos
	items       []span
	onePerLine  bool // the items are the fields of a struct
	message     int  // how many items, up to a format string or log message, can stay on the first line
}

func literalList(literal *ast.CompositeLit) list {
	l := list{node: literal, open: literal.Lbrace, close: literal.Rbrace, items: spans(literal.Elts)}
	if len(literal.Elts) > 0 {
		if field, ok := literal.Elts[0].(*ast.KeyValueExpr); ok {
			_, l.onePerLine = field.Key.(*ast.Ident)
		}
	}
	return l
}

func parameterList(fields *ast.FieldList) list {
	if fields == nil || !fields.Opening.IsValid() {
		return list{}
	}
	return list{node: fields, open: fields.Opening, close: fields.Closing, items: spans(fields.List)}
}

func argumentList(call *ast.CallExpr, inHeader bool) list {
	l := list{node: call, open: call.Lparen, close: call.Rparen, items: spans(call.Args)}
	if call.Ellipsis.IsValid() {
		l.items[len(l.items)-1].to = call.Ellipsis + token.Pos(len("..."))
	}
	message := slices.IndexFunc(call.Args, isString)
	if !inHeader && message >= 0 && l.items[message].to-l.items[message].from > wideItem {
		l.message = message + 1
	}
	if logged := logMessage(call); logged >= 0 {
		l.items = logItems(call, l.items, logged)
		l.message = min(l.message, logged+1)
		return l
	}
	// Arguments that alternate between a name and a value stay in pairs.
	first := len(call.Args)
	for first-2 >= l.message && isName(call.Args[first-2]) {
		first -= 2
	}
	if len(call.Args)-first > 2 {
		pairs := l.items[:first:first]
		for pair := range slices.Chunk(l.items[first:], 2) {
			pairs = append(pairs, span{pair[0].from, pair[1].to})
		}
		l.items = pairs
	}
	return l
}

// logItems joins each key after the message of a slog call with its value. A slog.Attr between the pairs has no key.
func logItems(call *ast.CallExpr, arguments []span, message int) (items []span) {
	for i := 0; i < len(arguments); i++ {
		item := arguments[i]
		if i > message && i+1 < len(arguments) && isName(call.Args[i]) {
			i++
			item.to = arguments[i].to
		}
		items = append(items, item)
	}
	return items
}

// isName reports whether expr is a short string literal of one word.
func isName(expr ast.Expr) bool {
	literal, ok := expr.(*ast.BasicLit)
	return ok && isString(literal) && len(literal.Value) <= maxName && !strings.ContainsAny(literal.Value, " =\n")
}

func isString(expr ast.Expr) bool { return leadingString(expr) != nil }

// leadingString returns expr if it is a string literal, the first operand of a sum if that is one, or else nil.
func leadingString(expr ast.Expr) *ast.BasicLit {
	if sum, ok := expr.(*ast.BinaryExpr); ok {
		return leadingString(sum.X)
	}
	if literal, ok := expr.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		return literal
	}
	return nil
}

func (l list) split(s *source, line int) split {
	if len(l.items) == 0 {
		return split{}
	}
	result := split{node: l.node, from: l.open, to: l.close + 1}
	opensHere := s.line(l.open) == line && s.line(l.items[0].from) == line
	switch {
	case l.onePerLine && (opensHere || l.sharesLine(s, line)):
		result.edits = slices.Concat(l.openBrackets(s), breakAll(s, l.items))
	case opensHere && l.messageFits(s, line):
		result.edits = []edit{insert(l.items[l.message].from, "\n")}
	case opensHere && (l.fitsOneLine(s, line) || !l.isWide()):
		result.edits = l.openBrackets(s)
	case opensHere:
		result.edits = slices.Concat(l.openBrackets(s), breakAll(s, l.items))
	case l.isWide():
		result.edits = breakAll(s, startingOn(s, line, l.items))
	default:
		result.edits = breakOverflow(s, line, l.items)
	}
	return result
}

func (l list) sharesLine(s *source, line int) bool { return len(startingOn(s, line, l.items)) > 1 }

// messageFits reports whether the first line can end after the message, with the other items on the next.
func (l list) messageFits(s *source, line int) bool {
	if l.message == 0 || l.message >= len(l.items) {
		return false
	}
	rest := l.items[l.message].from
	return s.line(rest) == line && s.column(rest) <= maxColumns && s.line(l.close) == line &&
		s.indent(line)+tabColumns+s.width(rest, s.codeEnd(line)) <= maxColumns
}

// fitsOneLine reports whether all items fit on a line of their own between the brackets.
func (l list) fitsOneLine(s *source, line int) bool {
	return s.line(l.close) == line && s.indent(line)+tabColumns+s.width(l.open, l.close) <= maxColumns
}

// isWide reports whether the items get a line each. Arguments never do: refill would take them for a deliberate list.
func (l list) isWide() bool {
	if _, isCall := l.node.(*ast.CallExpr); isCall {
		return false
	}
	total := 0
	for _, item := range l.items {
		total += int(item.to - item.from)
	}
	return total > wideItem*len(l.items)
}

// openBrackets moves the items off the lines of the brackets.
func (l list) openBrackets(s *source) []edit {
	var edits []edit
	if s.line(l.open) == s.line(l.items[0].from) {
		edits = append(edits, insert(l.items[0].from, "\n"))
	}
	last := l.items[len(l.items)-1]
	if s.line(l.close) == s.line(last.to) {
		edits = append(edits, edit{last.to, l.close, ",\n"})
	}
	return edits
}

func startingOn(s *source, line int, items []span) []span {
	return slices.DeleteFunc(slices.Clone(items), func(item span) bool { return s.line(item.from) != line })
}

// breakAll starts a line at each item that follows another on its line.
func breakAll(s *source, items []span) []edit {
	var edits []edit
	for i := 1; i < len(items); i++ {
		if s.line(items[i-1].to) == s.line(items[i].from) {
			edits = append(edits, insert(items[i].from, "\n"))
		}
	}
	return edits
}

// breakOverflow starts a line at the first item that does not fit on its line, or else at the last one.
func breakOverflow(s *source, line int, items []span) []edit {
	const separator = len(" &&")
	var edits []edit
	for i := 1; i < len(items); i++ {
		item := items[i]
		if s.line(items[i-1].to) != line || s.line(item.from) != line {
			continue
		}
		edits = []edit{insert(item.from, "\n")}
		if s.column(item.from)+s.widthOn(line, item.from, item.to)+separator > maxColumns {
			break
		}
	}
	return edits
}
