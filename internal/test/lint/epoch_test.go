package lint_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"testing"
)

// A producer epoch has 16 bits, and a busy producer uses them up within an hour. Code that adds 1 to it works in every
// ordinary test, and overflows in production. Only package producerepoch may therefore compute with producer epochs.

// otherEpochs lists the packages and files in which a plain "epoch" is that of a group, a leader or a fetch session.
const otherEpochs = `internal/coord/group internal/coord/sharegroup internal/coord/streamsgroup internal/metadata/...
internal/broker/queue internal/broker/metadata.go internal/broker/api/fetch_session.go
internal/standby/copier/epochs.go`

var (
	producerEpochName = regexp.MustCompile(`(?i)producer\.?epoch\)*$`)
	anyEpochName      = regexp.MustCompile(`(?i)((^|[.(])|producer)epoch\)*$`)
)

// arithmeticOn returns the additions and subtractions that have an operand with a matching name.
func arithmeticOn(f *ast.File, name *regexp.Regexp) (found []token.Pos) {
	check := func(op token.Token, operands ...ast.Expr) {
		switch op {
		case token.ADD, token.SUB, token.ADD_ASSIGN, token.SUB_ASSIGN, token.INC, token.DEC:
			for _, x := range operands {
				if name.MatchString(types.ExprString(x)) {
					found = append(found, x.Pos())
				}
			}
		}
	}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BinaryExpr:
			check(n.Op, n.X, n.Y)
		case *ast.AssignStmt:
			check(n.Tok, n.Lhs...)
		case *ast.IncDecStmt:
			check(n.Tok, n.X)
		}
		return true
	})
	return found
}

func TestOnlyOnePackageComputesProducerEpochs(t *testing.T) {
	t.Chdir(root)
	fset, pkgs := sources(t)
	for _, p := range pkgs {
		if p.dir == "internal/kafka/producerepoch" {
			continue
		}
		for file, f := range p.files {
			name := anyEpochName
			if matches(otherEpochs, p.dir) || matches(otherEpochs, file) {
				name = producerEpochName
			}
			for _, at := range arithmeticOn(f, name) {
				t.Errorf("%s: use internal/kafka/producerepoch for a producer's epoch; give any other epoch a name "+
					"such as leaderEpoch, or add its file to otherEpochs", fset.Position(at))
			}
		}
	}
}

func TestEpochRuleRejectsArithmetic(t *testing.T) {
	for statement, forbidden := range map[string]bool{
		"by.Epoch++":                       true,
		"epoch += 1":                       true,
		"x = t.epoch - 1":                  true,
		"x = 1 + int32(req.ProducerEpoch)": true,
		"x = p.LeaderEpoch + 1":            false,
		"x = t.epoch == by.Epoch":          false,
	} {
		f, err := parser.ParseFile(token.NewFileSet(), "p.go", "package p; func f() { "+statement+" }", 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := len(arithmeticOn(f, anyEpochName)) > 0; got != forbidden {
			t.Errorf("is %q forbidden? got %v, want %v", statement, got, forbidden)
		}
	}
}
