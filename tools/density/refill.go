package main

import (
	"bytes"
	"go/ast"
	"go/token"
	"slices"
)

// A stair is a call whose arguments start on the line after the opening parenthesis:
//
//	return fmt.Errorf(
//		"cannot read %s: %w",
//		name,
//		err,
//	)
//
// Refilling moves the arguments up, starts a new line only where an argument does not fit, and puts the closing
// parenthesis after the last argument. It edits only the gaps between the arguments, so no token changes apart from
// the trailing comma.

// refill fills the lines of the stairs in a file, and formats the result.
func refill(s *source) (*source, error) { return rewrite(s, refillOnce) }

// refillOnce refills stairs that share no line. An inner call goes first, because its shape decides what fits around
// it; the outer call follows in the next pass.
func refillOnce(s *source) (edits []edit) {
	var stairs []*ast.CallExpr
	for node := range ast.Preorder(s.file) {
		call, ok := node.(*ast.CallExpr)
		if ok && len(call.Args) > 0 && s.line(call.Args[0].Pos()) > s.line(call.Lparen) {
			stairs = append(stairs, call)
		}
	}
	edited := make([]bool, s.lines.LineCount()+1)
	for _, call := range slices.Backward(stairs) {
		lines := edited[s.line(call.Lparen) : s.line(call.Rparen)+1]
		if slices.Contains(lines, true) || keepsLayout(s, call) {
			continue
		}
		if filled := fillCall(s, call); filled != nil {
			edits = append(edits, filled...)
			for i := range lines {
				lines[i] = true
			}
		}
	}
	return edits
}

// fillCall returns the edits that refill a stair, or nil if they would save no line or make a line too long.
func fillCall(s *source, call *ast.CallExpr) []edit {
	arguments := argumentList(call, false)
	best := layOut(s, arguments, -1)
	// The values of a message are easier to find on a line of their own, so they get one if that adds no line.
	if arguments.message > 0 {
		if other := layOut(s, arguments, arguments.message); !other.overflows && other.lines <= best.lines {
			best = other
		}
	}
	before := s.line(call.Rparen) - s.line(call.Lparen) + 1
	if best.overflows || best.lines >= before || best.lines > 1 && continuesBelow(s, call) {
		return nil
	}
	edits := []edit{{arguments.items[len(arguments.items)-1].to, call.Rparen, ""}}
	for i, arg := range call.Args {
		gap := edit{call.Lparen + 1, arg.Pos(), ""}
		if i > 0 {
			gap = edit{call.Args[i-1].End(), arg.Pos(), ", "}
		}
		if slices.Contains(best.breaks, arg.Pos()) {
			gap.text += "\n"
		}
		edits = append(edits, gap)
	}
	return edits
}

// continuesBelow reports whether indented lines follow a call's last line, such as the body of an if statement. The
// closing parenthesis then keeps its own line, because the last arguments would look like the start of that body.
func continuesBelow(s *source, call *ast.CallExpr) bool {
	end := s.codeEnd(s.line(call.Rparen))
	return bytes.ContainsAny(s.between(end-1, end), "{(:.+&|")
}

// A layout is one way to distribute the arguments of a call over lines.
type layout struct {
	breaks    []token.Pos // the arguments that start a line
	lines     int
	overflows bool // a line is too long
}

// layOut puts as many items on each line as fit. The item with the index forcedBreak starts a line in any case.
func layOut(s *source, l list, forcedBreak int) layout {
	result := layout{lines: 1}
	indent := s.column(l.items[0].from) // of continuation lines
	column := s.column(l.open)          // before the parenthesis, or the space, that precedes the next item
	for i, item := range l.items {
		suffix := len(",")
		if i == len(l.items)-1 {
			suffix = s.width(l.close, s.codeEnd(s.line(l.close)))
		}
		size := measure(s, l.node.(*ast.CallExpr), item)
		if size.moreLines == 0 {
			size.firstLine += suffix
		}
		column += 1 + size.firstLine
		// gofmt indents the further lines of an item relative to the line on which the item starts. After an item
		// with several lines, that indentation would be misleading.
		followsWrapped := result.lines > len(result.breaks)+1 && size.moreLines > 0
		if column > maxColumns || i == forcedBreak || followsWrapped {
			result.breaks = append(result.breaks, item.from)
			result.lines++
			column = indent + size.firstLine
		}
		if size.moreLines > 0 {
			result.overflows = result.overflows || column > max(maxColumns, s.column(s.codeEnd(s.line(item.from))))
			result.lines += size.moreLines
			column = s.column(item.to) + suffix
			if len(result.breaks) == 0 { // the item has moved to the call's first line
				column -= tabColumns
			}
		}
		// A long string literal may exceed the limit already. Its line may then gain only closing brackets.
		limit := maxColumns
		if end := s.column(item.to); end >= maxColumns && s.width(l.close, s.codeEnd(s.line(l.close))) <= len(")))") {
			limit = end + suffix
		}
		result.overflows = result.overflows || column > limit
	}
	return result
}

// An itemSize has the width of an item's first line, and the number of its further lines.
type itemSize struct{ firstLine, moreLines int }

// measure returns the size of an argument, or the size that a key and its value have once they share a line.
func measure(s *source, call *ast.CallExpr, item span) (size itemSize) {
	start := item.from
	i := slices.IndexFunc(call.Args, func(arg ast.Expr) bool { return arg.Pos() == item.from })
	if i+1 < len(call.Args) && call.Args[i+1].Pos() < item.to {
		size.firstLine = s.width(item.from, call.Args[i].End()) + len(", ")
		start = call.Args[i+1].Pos()
	}
	size.firstLine += s.widthOn(s.line(start), start, item.to)
	size.moreLines = s.line(item.to) - s.line(start)
	return size
}
