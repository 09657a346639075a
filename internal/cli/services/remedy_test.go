package services_test

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/services"
	"ottla.dev/ottla/internal/cli/sqlcmd"
	"ottla.dev/ottla/internal/cli/streamscmd"
	"ottla.dev/ottla/internal/text/finding"
)

// A user pastes the command of a fix during an outage, so a renamed flag must fail a test and not that user. The tests
// in this file read the source, which finds also the fixes that no other test provokes.

var (
	// checkPackages matches the packages whose only job is to make findings.
	checkPackages = regexp.MustCompile(
		`internal/(client/(health|explain|aclcheck)|kafka/(configcheck|condition)|host/workcheck)/`)
	quotedCommand = regexp.MustCompile("`ottla ([^`]*)`")
	formatVerb    = regexp.MustCompile(`%(\[\d\])?[a-z]`)
	placeholder   = regexp.MustCompile(`\b[A-Z]+\b`)
)

func TestEveryRemedyIsAValidCommand(t *testing.T) {
	calls := 0
	forEachDeclaration(t, func(fset *token.FileSet, d ast.Decl) {
		for n := range ast.Preorder(d) {
			call, isCall := n.(*ast.CallExpr)
			if !isCall || selectorName(call.Fun) != "finding.Ottla" {
				continue
			}
			calls++
			format, isLiteral := stringLiteral(call.Args[0])
			if !isLiteral {
				t.Errorf("%s: the format must be a string literal", fset.Position(n.Pos()))
			} else if err := parseRemedy(format, len(call.Args)-1); err != nil {
				t.Errorf("%s: ottla %s: %v", fset.Position(n.Pos()), format, err)
			}
		}
	})
	if calls < 100 {
		t.Errorf("found only %d calls of finding.Ottla", calls)
	}
}

func TestWrongRemediesAreRejected(t *testing.T) {
	for _, format := range []string{
		"topics", "topic descrbe", "topic", "topic create", "cluster health now", "cluster health --evrything",
		"topic alter TOPIC --partitions", "doctor --for soon", "topic create %s", "top --clients --metrics URL",
	} {
		if parseRemedy(format, 0) == nil {
			t.Errorf("ottla %s is accepted", format)
		}
	}
}

func TestNoFindingHasACommandInItsText(t *testing.T) {
	forEachDeclaration(t, func(fset *token.FileSet, d ast.Decl) {
		if !checkPackages.MatchString(filepath.ToSlash(fset.Position(d.Pos()).Filename)) && !usesFindings(d) {
			return
		}
		for n := range ast.Preorder(d) {
			if text, _ := stringLiteral(n); strings.Contains(text, "`ottla ") {
				t.Errorf("%s: build this command with finding.Ottla", fset.Position(n.Pos()))
			}
		}
	})
}

// An error or a help text may name a command without its arguments, so only the names are checked.
func TestOtherMessagesNameCommandsAndFlagsThatExist(t *testing.T) {
	root := commandLine()
	forEachDeclaration(t, func(fset *token.FileSet, d ast.Decl) {
		ast.Inspect(d, func(n ast.Node) bool {
			matches := quotedCommand.FindAllStringSubmatch(concatenation(n), -1)
			for _, m := range matches {
				if err := checkNames(root, strings.Fields(formatVerb.ReplaceAllString(m[1], "%s"))); err != nil {
					t.Errorf("%s: %s: %v", fset.Position(n.Pos()), m[0], err)
				}
			}
			return len(matches) == 0
		})
	})
}

func commandLine() *cobra.Command {
	return cli.Tree(command.Host{Services: services.New(convert.Plugins), SQL: sqlcmd.New, Streams: streamscmd.New})
}

// parseRemedy does all that the program does with a command before it runs it. Each value and placeholder is 1, which
// is valid as a name and as a number.
func parseRemedy(format string, values int) error {
	if verbs := strings.Count(format, "%"); verbs != values {
		return fmt.Errorf("the format has %d verbs for %d values", verbs, values)
	}
	args := finding.Ottla(placeholder.ReplaceAllString(strings.NewReplacer("%s", "1", "%d", "1").Replace(format), "1"))
	if slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, "%") }) {
		return errors.New("the format has a verb other than %s and %d")
	}
	cmd, rest, err := commandLine().Find(args) // a new tree, because flags keep their values
	if err != nil {
		return err
	}
	if isGroup(cmd) {
		return fmt.Errorf("no subcommand of %s matches", cmd.CommandPath())
	}
	if err := cmd.ParseFlags(rest); err != nil {
		return err
	}
	return errors.Join(cmd.ValidateArgs(cmd.Flags().Args()), cmd.ValidateRequiredFlags(), cmd.ValidateFlagGroups())
}

// isGroup reports whether cmd has no work but to list its subcommands. `ottla backup`, for one, has both.
func isGroup(cmd *cobra.Command) bool {
	return cmd.HasSubCommands() && cmd.Use == cmd.Name() && cmd.ValidateArgs([]string{"unknown"}) == nil
}

// checkNames checks the names of the command and its flags. The word %s may stand for anything, even a subcommand.
func checkNames(root *cobra.Command, words []string) error {
	if len(words) > 0 && strings.HasPrefix(words[0], "kafka-") { // Kafka's scripts have a parser of their own
		return nil
	}
	cmd, rest, err := root.Find(words)
	switch {
	case err != nil:
		return err
	case isGroup(cmd) && len(rest) > 0 && strings.Contains(rest[0], "%s"):
		return nil
	case isGroup(cmd) && len(rest) > 0 && !strings.HasPrefix(rest[0], "-"):
		return fmt.Errorf("%s has no subcommand %s", cmd.CommandPath(), rest[0])
	}
	cmd.InitDefaultHelpFlag()
	for _, word := range rest {
		name, isFlag := strings.CutPrefix(word, "--")
		name, _, _ = strings.Cut(name, "=")
		if name = strings.TrimSuffix(name, "%s"); isFlag && name != "" && cmd.Flag(name) == nil {
			return fmt.Errorf("%s has no flag --%s", cmd.CommandPath(), name)
		}
	}
	return nil
}

// forEachDeclaration calls visit for each top-level declaration of the product's source.
func forEachDeclaration(t *testing.T, visit func(*token.FileSet, ast.Decl)) {
	t.Helper()
	fset := token.NewFileSet()
	walk := func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}
		f, err := parser.ParseFile(fset, name, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, d := range f.Decls {
			visit(fset, d)
		}
		return nil
	}
	for _, dir := range []string{"internal", "connect", "streams"} {
		if err := filepath.WalkDir(filepath.Join("..", "..", "..", dir), walk); err != nil {
			t.Fatal(err)
		}
	}
}

// usesFindings reports whether a declaration names Fix, Remedy, or anything of the packages finding and condition.
func usesFindings(d ast.Decl) bool {
	for n := range ast.Preorder(d) {
		pkg, name, _ := strings.Cut(selectorName(n), ".")
		if (pkg == "finding" || pkg == "condition") && token.IsExported(name) {
			return true
		}
		if id, ok := n.(*ast.Ident); ok && (id.Name == "Fix" || id.Name == "Remedy") {
			return true
		}
	}
	return false
}

// selectorName returns "x.y" if n is that expression, and otherwise "".
func selectorName(n ast.Node) string {
	if s, ok := n.(*ast.SelectorExpr); ok {
		if x, ok := s.X.(*ast.Ident); ok {
			return x.Name + "." + s.Sel.Name
		}
	}
	return ""
}

func stringLiteral(n ast.Node) (text string, ok bool) {
	literal, ok := n.(*ast.BasicLit)
	if !ok || literal.Kind != token.STRING {
		return "", false
	}
	text, err := strconv.Unquote(literal.Value)
	return text, err == nil
}

// concatenation returns the text of a sum of strings, with %s for each operand that is not a literal.
func concatenation(n ast.Node) string {
	if sum, ok := n.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
		return concatenation(sum.X) + concatenation(sum.Y)
	}
	if text, ok := stringLiteral(n); ok {
		return text
	}
	return "%s"
}
