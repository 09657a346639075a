package lint_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Code that looks for words in a message breaks silently when someone improves the message. Ottla's own failures
// therefore have a type, a value or a code (package errcode). Only the messages of other programs may be read.

// foreignMessages has the functions that may look for words in a message, each with the author of those messages.
var foreignMessages = map[string]string{
	"internal/cli.writeExport":        "every release of Ottla, in the first line of an exported file",
	"internal/sql/collation.IsCitext": "every release of Ottla, in the stored rule of a captured column",

	"internal/client/admin.ReasonOf":                "Apache Kafka",
	"internal/cli/restorecmd.rejectsGaps":           "Apache Kafka",
	"internal/client/errclass.isThrottledLogin":     "Amazon MSK",
	"internal/client.isThrottled":                   "Amazon MSK",
	"internal/client/restclient.codeOfKafkaConnect": "Kafka Connect",
	"internal/worker/remote.HadNoEffect":            "Kafka Connect",
	"internal/worker/remote.isRebalance":            "Kafka Connect",
	"internal/client/apply.quotesOldSchema":         "Confluent's registry",
	"internal/iceberg/rest.demandsLocation":         "AWS Glue",
	"internal/client/restclient.rejectsPlainHTTP":   "net/http and nginx",
	"internal/text/secret.quotedValues":             "databases",
	"connect/mongodb/internal/client.describe":      "MongoDB",
	"connect/mongodb/internal/sink.lacksValue":      "MongoDB",
	"connect/mysql.isServerIDTaken":                 "MySQL",
	"connect/opensearch.blamesIndex":                "OpenSearch",
	"connect/opensearch.hasVersion":                 "OpenSearch",
	"connect/opensearch.lacksTemplate":              "OpenSearch",
	"connect/postgres.isPgBouncerRefusal":           "PgBouncer",
	"connect/postgres.needsWALLevel":                "PostgreSQL",

	"internal/cli/command.isInvalidResponseSize":  "franz-go",
	"internal/client/errclass.Unlisted":           "franz-go",
	"internal/client/errclass.Unsupported":        "franz-go",
	"internal/client/apply/manifest.syntaxError":  "yaml",
	"internal/client/restclient.isTLSAlert":       "net/http",
	"internal/sys/listener.Write":                 "net/http",
	"internal/node/logincheck.isCertificateAlert": "crypto/tls",
	"internal/restproxy.isUnknownField":           "encoding/json",
	"connect/internal/keystore.mayConcernTLS":     "the drivers of databases",
	"connect/mysql.isTLSMismatch":                 "crypto/tls",
	"connect/mysql.lacksTLS":                      "go-mysql",
	"connect/postgres.lacksTLS":                   "pgx",
}

// outsideProduct lists the packages that may read any message: they test it, or generate code.
const outsideProduct = "internal/test/... compat/... bench/... release/... examples/... internal/kafka/record/gen"

var (
	// messageName matches the names of variables and fields that hold a message.
	messageName = regexp.MustCompile(
		`(?i:message|trace|lasterror|^error|^warning|^failure|^reason|^cause)$|^(What|Fix|Activity)$`)
	// comparedName is messageName for ==. It leaves out the names that enumerations have too.
	comparedName = regexp.MustCompile(`(?i:message|trace|lasterror|^error)$|^What$`)
	// searchName matches the functions of strings and bytes that look for their second argument in the first.
	searchName = regexp.MustCompile(
		`^(strings|bytes)\.(Contains|Count|EqualFold|(Has|Cut|Trim)(Prefix|Suffix)|Cut|(Last)?Index|Replace(All)?|Split\w*)$`)
	// patternMethod matches the methods of a regexp.Regexp or a strings.Replacer that search their only text.
	patternMethod = regexp.MustCompile(`\.(MatchString|Find\w*String\w*|Replace)$`)
	anyWord       = regexp.MustCompile(`\pL\pL`)
	// phrase matches text that is probably part of a message, whatever the name of the text that is searched for it.
	phrase = regexp.MustCompile(`[a-z]+ [a-z]+ [a-z]+`)
)

// A wordingCheck finds the places where a function depends on the words of a message. It goes by names, because the
// tests of this package have no types, and follows a message only through the variables of one function.
type wordingCheck struct {
	pkg       string            // the name of the function's package
	constants map[string]string // the text of the constants, by package name and name, as in "host.Prefix"
	messages  map[string]bool   // the local variables that are derived from a message
	words     map[string]string // the variables that range over a literal, with its text
}

// textOf returns the literal and constant text in an expression.
func (c wordingCheck) textOf(e ast.Expr) (text string) {
	ast.Inspect(e, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BasicLit:
			literal, _ := strconv.Unquote(n.Value) // a number has no text
			text += literal
		case *ast.Ident:
			text += c.constants[c.pkg+"."+n.Name] + c.words[n.Name]
		case *ast.SelectorExpr:
			text += c.constants[types.ExprString(n)] + c.words[types.ExprString(n.X)]
			return false
		}
		return true
	})
	return text
}

// isMessage reports whether an expression is a message, or a part or a variant of one.
func (c wordingCheck) isMessage(e ast.Expr, name *regexp.Regexp) bool {
	switch e := e.(type) {
	case *ast.Ident:
		return c.messages[e.Name] || name.MatchString(e.Name)
	case *ast.SelectorExpr:
		return name.MatchString(e.Sel.Name)
	case *ast.StarExpr:
		return c.isMessage(e.X, name)
	case *ast.SliceExpr:
		return c.isMessage(e.X, name)
	case *ast.CallExpr:
		called := types.ExprString(e.Fun)
		if len(e.Args) == 0 {
			return strings.HasSuffix(called, ".Error")
		}
		printsError := strings.HasPrefix(called, "fmt.Sprint") && types.ExprString(e.Args[len(e.Args)-1]) == "err"
		return printsError || strings.HasPrefix(called, "strings.") && c.isMessage(e.Args[0], name)
	}
	return false
}

// compares reports whether a is a message and b has words.
func (c wordingCheck) compares(a, b ast.Expr) bool {
	return c.isMessage(a, comparedName) && anyWord.MatchString(c.textOf(b))
}

func (c wordingCheck) searches(call *ast.CallExpr) bool {
	called := types.ExprString(call.Fun)
	if searchName.MatchString(called) {
		words := c.textOf(call.Args[1])
		// A name may have a phrase too, and one text of the manual may be derived from another.
		isOtherText := strings.HasSuffix(types.ExprString(call.Args[0]), ".Name") || strings.Contains(called, "Replace")
		direct := wordingCheck{pkg: c.pkg, constants: c.constants} // a table has phrases in its other columns too
		isPhrase := phrase.MatchString(direct.textOf(call.Args[1])) && !isOtherText
		return isPhrase || anyWord.MatchString(words) && c.isMessage(call.Args[0], messageName)
	}
	return len(call.Args) == 1 && patternMethod.MatchString(called) && c.isMessage(call.Args[0], messageName)
}

// matchesIn returns the places where a declaration looks for words in a message.
func (c wordingCheck) matchesIn(decl ast.Decl) (found []token.Pos) {
	c.messages = map[string]bool{}
	c.words = map[string]string{}
	ast.Inspect(decl, func(n ast.Node) bool {
		isMatch := false
		switch n := n.(type) {
		case *ast.AssignStmt:
			for i, left := range n.Lhs {
				if v, ok := left.(*ast.Ident); ok && c.isMessage(n.Rhs[min(i, len(n.Rhs)-1)], comparedName) {
					c.messages[v.Name] = true
				}
			}
		case *ast.RangeStmt:
			if table, isLiteral := n.X.(*ast.CompositeLit); isLiteral && n.Value != nil {
				c.words[types.ExprString(n.Value)] = c.textOf(table)
			}
		case *ast.CallExpr:
			isMatch = c.searches(n)
		case *ast.BinaryExpr:
			isMatch = (n.Op == token.EQL || n.Op == token.NEQ) && (c.compares(n.X, n.Y) || c.compares(n.Y, n.X))
		case *ast.SwitchStmt:
			for _, clause := range n.Body.List {
				isMatch = isMatch || slices.ContainsFunc(clause.(*ast.CaseClause).List, func(e ast.Expr) bool {
					return c.compares(n.Tag, e)
				})
			}
		}
		if isMatch {
			found = append(found, n.Pos())
		}
		return true
	})
	return found
}

// addConstants adds the text of a file's constants, also of those inside functions.
func addConstants(all map[string]string, f *ast.File) {
	ast.Inspect(f, func(n ast.Node) bool {
		if decl, ok := n.(*ast.GenDecl); ok && decl.Tok == token.CONST {
			for _, spec := range decl.Specs {
				spec := spec.(*ast.ValueSpec)
				for i, value := range spec.Values {
					all[f.Name.Name+"."+spec.Names[i].Name] += wordingCheck{}.textOf(value)
				}
			}
		}
		return true
	})
}

func TestNoDecisionDependsOnOttlasOwnWording(t *testing.T) {
	t.Chdir(root)
	fset, pkgs := sources(t)
	pkgs = slices.DeleteFunc(slices.Clone(pkgs), func(p sourcePackage) bool { return matches(outsideProduct, p.dir) })
	constants := map[string]string{}
	for _, p := range pkgs {
		for _, f := range p.files {
			addConstants(constants, f)
		}
	}
	unused := maps.Clone(foreignMessages)
	for _, p := range pkgs {
		for _, f := range p.files {
			for _, decl := range f.Decls {
				name := p.dir
				if function, ok := decl.(*ast.FuncDecl); ok {
					name += "." + function.Name.Name
				}
				for _, at := range (wordingCheck{pkg: f.Name.Name, constants: constants}).matchesIn(decl) {
					delete(unused, name)
					if foreignMessages[name] == "" {
						t.Errorf("%s: %s looks for words in a message; use errors.Is, or for another program's "+
							"message, a function of its own in foreignMessages", fset.Position(at), name)
					}
				}
			}
		}
	}
	for name := range unused {
		t.Errorf("%s reads no message; remove it from foreignMessages", name)
	}
}

func TestWordingRuleRejectsMatchesOfMessages(t *testing.T) {
	for statement, forbidden := range map[string]bool{
		`_ = strings.Contains(err.Error(), "paused")`:                            true,
		`_ = strings.HasPrefix(fmt.Sprint(err), prefix)`:                         true,
		`text := strings.ToLower(err.Error()); _ = strings.Index(text, "stale")`: true,
		`_, _, _ = strings.Cut(*r.ErrorMessage, "gap")`:                          true,
		`_ = strings.Contains(text, "was rolled back")`:                          true,
		`_ = pattern.FindStringSubmatch(status.Trace)`:                           true,
		`for _, s := range []string{"stale"} { _ = strings.Count(message, s) }`:  true,
		`_ = err.Error() == "EOF"`:                                               true,
		`switch e.Message { case "no leader": }`:                                 true,
		`_ = errors.Is(err, errPaused)`:                                          false,
		`_ = strings.ReplaceAll(err.Error(), "\n", "; ")`:                        false,
		`_ = strings.ReplaceAll(err.Error(), secret, "[hidden]")`:                false,
		`_ = err.Error() != logged || e.Message == ""`:                           false,
		`_ = strings.HasPrefix(topic, prefix)`:                                   false,
	} {
		source := `package p; const prefix = "paused: "; func f() { ` + statement + " }"
		f, err := parser.ParseFile(token.NewFileSet(), "p.go", source, 0)
		if err != nil {
			t.Fatal(err)
		}
		c := wordingCheck{pkg: "p", constants: map[string]string{}}
		addConstants(c.constants, f)
		if got := len(c.matchesIn(f.Decls[1])) > 0; got != forbidden {
			t.Errorf("is %q forbidden? got %v, want %v", statement, got, forbidden)
		}
	}
}
