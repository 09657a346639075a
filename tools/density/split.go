package main

import (
	"go/ast"
	"go/token"
	"slices"
	"strings"
)

const (
	// maxLiteralColumns is the width from which a line is too long even for a message that should stay whole.
	maxLiteralColumns = 140

	// minChainCalls is the number of calls from which a chain of methods is broken at its dots.
	minChainCalls = 3
)

// splits returns the ways in which node itself, not counting its children, can break a line.
func splits(s *source, line int, node ast.Node, parents []ast.Node) []split {
	switch node := node.(type) {
	case *ast.BlockStmt:
		return []split{splitBlock(s, node)}
	case *ast.CompositeLit:
		return []split{literalList(node).split(s, line)}
	case *ast.CallExpr:
		return []split{argumentList(node, inHeader(parents)).split(s, line), splitChain(s, line, node)}
	case *ast.FuncType:
		return []split{parameterList(node.Params).split(s, line), parameterList(node.Results).split(s, line)}
	case *ast.CaseClause:
		return []split{fillExpressions(s, line, node, node.List)}
	case *ast.ReturnStmt:
		return []split{lastResort(s, line, fillExpressions(s, line, node, node.Results))}
	case *ast.BinaryExpr:
		return []split{splitOperands(s, line, node)}
	case *ast.BasicLit:
		return []split{splitString(s, line, node, parents[len(parents)-1])}
	}
	return nil
}

// inHeader reports whether the node below parents is in the header of an if, for or switch. A continuation line there
// would look like the first line of the body.
func inHeader(parents []ast.Node) bool {
	for _, parent := range slices.Backward(parents) {
		switch parent.(type) {
		case *ast.BlockStmt:
			return false
		case *ast.IfStmt, *ast.ForStmt, *ast.RangeStmt, *ast.SwitchStmt, *ast.TypeSwitchStmt:
			return true
		}
	}
	return false
}

func splitBlock(s *source, block *ast.BlockStmt) split {
	if s.line(block.Lbrace) != s.line(block.Rbrace) || len(block.List) == 0 {
		return split{}
	}
	result := split{node: block, from: block.Lbrace, to: block.Rbrace + 1}
	for _, statement := range block.List {
		result.edits = append(result.edits, insert(statement.Pos(), "\n"))
	}
	result.edits = append(result.edits, insert(block.Rbrace, "\n"))
	return result
}

// lastResort makes a split the narrowest of its line, so that it is chosen only if there is no other.
func lastResort(s *source, line int, candidate split) split {
	candidate.from = s.codeStart(line)
	candidate.to = candidate.from + 1
	return candidate
}

// splitOperands breaks a chain of one logical operator, or a sum, after its operators.
func splitOperands(s *source, line int, expr *ast.BinaryExpr) split {
	if expr.Op != token.LAND && expr.Op != token.LOR && expr.Op != token.ADD && expr.Op != token.OR {
		return split{}
	}
	operands := []ast.Expr{expr.Y}
	left := expr.X
	for {
		inner, ok := left.(*ast.BinaryExpr)
		if !ok || inner.Op != expr.Op {
			break
		}
		operands = append(operands, inner.Y)
		left = inner.X
	}
	operands = append(operands, left)
	slices.Reverse(operands)
	return fillExpressions(s, line, expr, operands)
}

// fillExpressions moves the expressions that do not fit on a line to a continuation line.
func fillExpressions(s *source, line int, node ast.Node, exprs []ast.Expr) split {
	if len(exprs) == 0 {
		return split{}
	}
	return split{
		node:  node,
		from:  exprs[0].Pos(),
		to:    exprs[len(exprs)-1].End(),
		edits: breakOverflow(s, line, spans(exprs)),
	}
}

// splitChain puts each call of a.b().c().d() after the first on a line of its own.
func splitChain(s *source, line int, call *ast.CallExpr) split {
	result := split{node: call.Fun, from: call.Pos(), to: call.End()}
	widest := 0
	for link := call; ; {
		widest = max(widest, s.widthOn(line, link.Lparen, link.Rparen))
		method, ok := link.Fun.(*ast.SelectorExpr)
		if !ok {
			break
		}
		if link, ok = method.X.(*ast.CallExpr); !ok {
			break
		}
		if s.line(link.Rparen) == line && s.line(method.Sel.Pos()) == line {
			result.edits = append(result.edits, insert(method.Sel.Pos(), "\n"))
		}
	}
	calls := len(result.edits) + 1
	if calls < minChainCalls && widest > maxColumns*2/3 {
		return split{}
	}
	return result
}

// splitString turns a very long string literal into a sum of two, which is the same constant.
func splitString(s *source, line int, literal *ast.BasicLit, parent ast.Node) split {
	switch parent.(type) {
	case *ast.Field, *ast.ImportSpec, *ast.IndexExpr, *ast.SliceExpr:
		return split{}
	}
	oneLine := s.line(literal.Pos()) == s.line(literal.End())
	if literal.Kind != token.STRING || !oneLine || s.column(literal.End()) <= maxLiteralColumns {
		return split{}
	}
	quote := literal.Value[:1]
	room := maxColumns - s.column(literal.Pos()) - len(`" +`)
	if room <= 0 || room >= len(literal.Value) {
		return split{}
	}
	fitting := literal.Value[:room]
	// The end of a clause is the best place, unless it leaves most of the line empty.
	for _, separators := range [][]string{{`\n`, ". ", "; "}, {": ", ", "}, {" ", ","}} {
		cut := 0
		for _, separator := range separators {
			if i := strings.LastIndex(fitting, separator); i >= 0 {
				cut = max(cut, i+len(separator))
			}
		}
		if cut > room/2 {
			at := literal.Pos() + token.Pos(cut)
			return split{literal, literal.Pos(), literal.End(), []edit{insert(at, quote+" +\n"+quote)}}
		}
	}
	return split{}
}
