package lint_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
)

// isSleep reports whether a function does nothing but wait for a timer or the end of a context.
func isSleep(body *ast.BlockStmt) bool {
	const longest = 4 // statements: start the timer, defer its stop, select, return
	if body == nil || len(body.List) > longest {
		return false
	}
	var waits bool
	for _, stmt := range body.List {
		switch stmt := stmt.(type) {
		case *ast.SelectStmt:
			waits = isTimerOrDone(stmt)
		case *ast.AssignStmt:
			if !strings.HasPrefix(types.ExprString(stmt.Rhs[0]), "time.NewTimer(") {
				return false
			}
		case *ast.DeferStmt, *ast.ReturnStmt:
		default:
			return false
		}
	}
	return waits
}

// isTimerOrDone reports whether a select has exactly those two cases.
func isTimerOrDone(stmt *ast.SelectStmt) bool {
	var cases []string
	for _, clause := range stmt.Body.List {
		receive, ok := clause.(*ast.CommClause).Comm.(*ast.ExprStmt)
		if !ok {
			return false
		}
		cases = append(cases, types.ExprString(receive.X))
	}
	isTimer := func(c string) bool { return strings.HasPrefix(c, "<-time.After(") || strings.HasSuffix(c, ".C") }
	isDone := func(c string) bool { return strings.HasSuffix(c, ".Done()") }
	return len(cases) == 2 && slices.ContainsFunc(cases, isTimer) && slices.ContainsFunc(cases, isDone)
}

func sleepFunctions(f *ast.File) (found []token.Pos) {
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			if isSleep(n.Body) {
				found = append(found, n.Pos())
			}
		case *ast.FuncLit:
			if isSleep(n.Body) {
				found = append(found, n.Pos())
			}
		}
		return true
	})
	return found
}

func TestNoPackageHasItsOwnSleepFunction(t *testing.T) {
	t.Chdir(root)
	fset, pkgs := sources(t)
	for _, p := range pkgs {
		for _, f := range p.files {
			for _, at := range sleepFunctions(f) {
				t.Errorf("%s: a private sleep function; use Sleep or a Policy of internal/sys/retry", fset.Position(at))
			}
		}
	}
}

func TestSleepRuleRejectsSleepFunctions(t *testing.T) {
	for body, forbidden := range map[string]bool{
		"select { case <-time.After(d): case <-ctx.Done(): }":                                        true,
		"t := time.NewTimer(d); defer t.Stop(); select { case <-s.ctx.Done(): case <-t.C: }; return": true,
		"f := func() { select { case <-time.After(d): case <-ctx.Done(): } }":                        true,
		"select { case <-time.After(d): case <-ready: case <-ctx.Done(): }":                          false,
		"select { case r := <-results: case <-ctx.Done(): }":                                         false,
		"for work() { select { case <-ticker.C: case <-ctx.Done(): } }":                              false,
	} {
		f, err := parser.ParseFile(token.NewFileSet(), "p.go", "package p; func f() { "+body+" }", 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := len(sleepFunctions(f)) > 0; got != forbidden {
			t.Errorf("is %q forbidden? got %v, want %v", body, got, forbidden)
		}
	}
}
