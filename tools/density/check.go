package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

const (
	maxColumns    = 120
	maxStatements = 50

	// besideLiteral is how many columns of other code a line may have if a string literal makes it too long.
	besideLiteral = 40
)

type finding struct {
	path    string
	line    int
	message string
}

func (f finding) String() string { return fmt.Sprintf("%s:%d: %s", f.path, f.line, f.message) }

// check returns the violations of all rules, in the order of their lines.
func check(s *source) []finding {
	var findings []finding
	report := func(line int, message string) {
		findings = append(findings, finding{s.path, line, message})
	}
	ast.PreorderStack(s.file, nil, func(node ast.Node, parents []ast.Node) bool {
		if message := checkNode(s, node, parents); message != "" {
			report(s.line(node.Pos()), message)
		}
		return true
	})
	for line := 1; line <= s.lines.LineCount(); line++ {
		if tooLong(s, line) {
			report(line, fmt.Sprintf("line has %d columns; the limit is %d", s.column(s.codeEnd(line)), maxColumns))
		}
	}
	slices.SortStableFunc(findings, func(a, b finding) int { return cmp.Compare(a.line, b.line) })
	return findings
}

func checkNode(s *source, node ast.Node, parents []ast.Node) string {
	if init, tested := firstClause(node); init != nil && !computesOnly(init, tested) {
		return "the first clause does something that the condition does not test; make it a statement of its own"
	}
	switch node := node.(type) {
	case *ast.AssignStmt:
		if len(node.Rhs) > 1 && !isClause(node, parents[len(parents)-1]) && !interdependent(node) {
			return "several unrelated values are assigned at once; assign one per line"
		}
	case *ast.ValueSpec:
		if len(node.Values) > 1 {
			return "several values are declared at once; declare one per line"
		}
	case *ast.FuncDecl:
		if n := countStatements(node); n > maxStatements && !strings.HasSuffix(s.path, "_test.go") {
			return fmt.Sprintf("%s has %d statements; the limit is %d", node.Name.Name, n, maxStatements)
		}
	case *ast.BlockStmt:
		if isPackedBlock(s, node) {
			return "several statements share a line; put each on its own"
		}
	}
	return ""
}

// firstClause returns the statement before the semicolon of an if or switch, and the parts that are tested after it.
func firstClause(node ast.Node) (init ast.Stmt, tested []ast.Node) {
	switch node := node.(type) {
	case *ast.IfStmt:
		for branch := node; branch != nil; branch, _ = branch.Else.(*ast.IfStmt) {
			tested = append(tested, branch.Cond)
		}
		return node.Init, tested
	case *ast.TypeSwitchStmt:
		return node.Init, []ast.Node{node.Assign}
	case *ast.SwitchStmt:
		if node.Tag != nil {
			return node.Init, []ast.Node{node.Tag}
		}
		for _, clause := range node.Body.List {
			for _, condition := range clause.(*ast.CaseClause).List {
				tested = append(tested, condition)
			}
		}
		return node.Init, tested
	}
	return nil, nil
}

// computesOnly reports whether each value that init computes is tested. Of the results of one call,
// one is enough, as in `if n, err := f(); err != nil`.
func computesOnly(init ast.Stmt, tested []ast.Node) bool {
	isTested := func(target ast.Expr) bool {
		return slices.ContainsFunc(tested, func(node ast.Node) bool { return mentions(node, target) })
	}
	switch init := init.(type) {
	case *ast.IncDecStmt:
		return isTested(init.X)
	case *ast.AssignStmt:
		if len(init.Rhs) == 1 {
			return slices.ContainsFunc(init.Lhs, isTested)
		}
		return !slices.ContainsFunc(init.Lhs, func(target ast.Expr) bool { return !isTested(target) })
	}
	return false
}

// isClause reports whether an assignment is in the header of its parent, where it cannot be split.
func isClause(assignment *ast.AssignStmt, parent ast.Node) bool {
	if _, ok := parent.(*ast.ForStmt); ok {
		return true
	}
	init, _ := firstClause(parent)
	return init == assignment
}

// interdependent reports whether a value reads a variable that stands to the left of its own, so that
// separate assignments in the same order would mean something else.
func interdependent(assignment *ast.AssignStmt) bool {
	for i, value := range assignment.Rhs {
		if slices.ContainsFunc(assignment.Lhs[:i], func(target ast.Expr) bool { return mentions(value, target) }) {
			return true
		}
	}
	return false
}

// mentions reports whether node contains an expression that is spelled like target.
func mentions(node ast.Node, target ast.Expr) bool {
	want := types.ExprString(target)
	found := false
	ast.PreorderStack(node, nil, func(node ast.Node, parents []ast.Node) bool {
		expr, ok := node.(ast.Expr)
		if ok && !isFieldName(expr, parents) && types.ExprString(expr) == want {
			found = true
		}
		return !found
	})
	return found
}

func isFieldName(expr ast.Expr, parents []ast.Node) bool {
	if len(parents) == 0 {
		return false
	}
	switch parent := parents[len(parents)-1].(type) {
	case *ast.SelectorExpr:
		return parent.Sel == expr
	case *ast.KeyValueExpr:
		return parent.Key == expr
	}
	return false
}

// countStatements counts the statements of every block and case of a function, including those of its
// function literals. A case is not a statement.
func countStatements(function *ast.FuncDecl) int {
	count := 0
	for node := range ast.Preorder(function) {
		switch node := node.(type) {
		case *ast.BlockStmt:
			count += len(node.List)
		case *ast.CaseClause:
			count += len(node.Body) - 1 // the block around the case has counted it
		case *ast.CommClause:
			count += len(node.Body) - 1
		}
	}
	return count
}

// isPackedBlock reports whether a block has several statements on one line, which gofmt allows in a short function.
func isPackedBlock(s *source, block *ast.BlockStmt) bool {
	return len(block.List) > 1 && s.line(block.Lbrace) == s.line(block.Rbrace)
}

func tooLong(s *source, line int) bool {
	if s.column(s.codeEnd(line)) <= maxColumns {
		return false
	}
	code := s.widthOn(line, token.NoPos, s.lineEnd(line)) - s.padding(line)
	if s.indent(line)+code <= maxColumns || s.entries[line] {
		return false
	}
	literal := s.literals[line]
	if literal == nil {
		return true
	}
	return code-s.widthOn(line, literal.Pos(), literal.End()) > besideLiteral
}
