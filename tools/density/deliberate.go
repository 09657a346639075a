package main

import (
	"bytes"
	"go/ast"
	"regexp"
	"slices"
)

// longList is the number of lines from which arguments of any kind count as a list.
const longList = 6

var (
	formatVerb = regexp.MustCompile(`%[-+#.\d\[\]]*[dfqsTtvwx]`)
	logMethod  = regexp.MustCompile(`^(Debug|Info|Warn|Error)(Context)?$`)
)

// keepsLayout reports whether the line breaks of a stair tell the reader something, so that it must not be refilled.
func keepsLayout(s *source, call *ast.CallExpr) bool {
	hasComment := slices.ContainsFunc(s.file.Comments, func(c *ast.CommentGroup) bool {
		return call.Lparen < c.Pos() && c.Pos() < call.Rparen
	})
	hasBlankLine := bytes.Contains(s.between(call.Lparen, call.Rparen), []byte("\n\n"))
	return hasComment || hasBlankLine || isUI(s, call) || isTree(s, call) || !hasMessage(call) && isList(s, call)
}

// isUI reports whether a call builds a component of the console. Its lines mirror the nesting of the page.
func isUI(s *source, call *ast.CallExpr) bool {
	switch callee := call.Fun.(type) {
	case *ast.Ident:
		return s.file.Name.Name == "ui" && callee.IsExported()
	case *ast.SelectorExpr:
		pkg, ok := callee.X.(*ast.Ident)
		return ok && pkg.Name == "ui"
	}
	return false
}

// isTree reports whether a call has an argument of several lines whose nesting would be hard to see in filled lines.
// A wrapped sum is harmless. So is the last argument, unless it contains a stair that has kept its layout.
func isTree(s *source, call *ast.CallExpr) bool {
	for i, arg := range call.Args {
		if s.line(arg.Pos()) == s.line(arg.End()) {
			continue
		}
		if _, isSum := arg.(*ast.BinaryExpr); !isSum && i < len(call.Args)-1 {
			return true
		}
		for node := range ast.Preorder(arg) {
			switch node := node.(type) {
			case *ast.CallExpr:
				if node.Rparen == s.codeStart(s.line(node.Rparen)) {
					return true
				}
			case *ast.BasicLit: // the lines of a raw string cannot move with the argument
				if s.line(node.Pos()) != s.line(node.End()) {
					return true
				}
			}
		}
	}
	return false
}

// hasMessage reports whether a call logs or formats a message. The values of a message are not a list, even if they
// look alike.
func hasMessage(call *ast.CallExpr) bool {
	for i, arg := range call.Args[:len(call.Args)-1] {
		if isFormat(arg) && !isString(call.Args[i+1]) { // in a list of SQL statements, LIKE '%s' is not a format
			return true
		}
	}
	return logMessage(call) >= 0
}

func isFormat(expr ast.Expr) bool {
	if sum, ok := expr.(*ast.BinaryExpr); ok {
		return isFormat(sum.X) || isFormat(sum.Y)
	}
	literal, ok := expr.(*ast.BasicLit)
	return ok && formatVerb.MatchString(literal.Value)
}

// logMessage returns the index of the message if a call looks like a call of slog, or else -1.
func logMessage(call *ast.CallExpr) int {
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return -1
	}
	switch match := logMethod.FindStringSubmatch(method.Sel.Name); {
	case match == nil:
		return -1
	case match[2] == "Context":
		return 1
	}
	return 0
}

// isList reports whether the lines of a call hold items of one kind, such as options, UI components, SQL statements or
// pairs of a property and its value. Without types, it judges by the arguments that start the lines.
func isList(s *source, call *ast.CallExpr) bool {
	var rows [][]ast.Expr
	for _, arg := range call.Args {
		if arg.Pos() == s.codeStart(s.line(arg.Pos())) {
			rows = append(rows, nil)
		}
		rows[len(rows)-1] = append(rows[len(rows)-1], arg)
	}
	var components, texts, groups int
	for i, row := range rows {
		switch {
		case len(row) == 2 && isString(row[0]):
			groups++
		case len(row) > 1:
			// A line that ends although the next argument would fit was ended on purpose.
			if i+1 < len(rows) && fitsAfter(s, row[len(row)-1], rows[i+1][0]) {
				groups++
			}
		case isString(row[0]) && !isName(row[0]):
			texts++
		case isComponent(row[0]):
			components++
		}
	}
	return max(components, texts, groups) >= 2 || len(rows) >= longList
}

func fitsAfter(s *source, previous, next ast.Expr) bool {
	return s.column(previous.End())+len(", ,")+s.widthOn(s.line(next.Pos()), next.Pos(), next.End()) <= maxColumns
}

// isComponent reports whether an expression builds a value, as an option or a UI component does.
func isComponent(expr ast.Expr) bool {
	switch expr := expr.(type) {
	case *ast.UnaryExpr:
		return isComponent(expr.X)
	case *ast.CallExpr, *ast.CompositeLit, *ast.FuncLit:
		return true
	}
	return false
}
