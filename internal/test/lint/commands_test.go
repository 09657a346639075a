package lint_test

import (
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A package of the product needs a test command in its package comment if it has more than smallPackage lines
// of source, and more than sourcePerTestLine lines of source for each line of its own tests.
const (
	smallPackage      = 150
	sourcePerTestLine = 4
)

// notProduct lists the packages that need no test command.
const notProduct = "bench/... compat/... examples/... internal/test/..."

// testedInPlace lists the packages whose short tests are their main tests. Every other package's commands must
// name another package.
const testedInPlace = "connect/datagen connect/iceberg/smt internal/kafka/record/gen"

// commandsIntroduction starts the last paragraph of a package comment. Each line after it is one command.
const commandsIntroduction = "To run the main tests of this package:\n\n"

var (
	// testCommand matches a line of that paragraph. Its groups are the packages and the -run pattern.
	testCommand = regexp.MustCompile(`^\t(?:go test|\./test|\./test full)((?: \./\S+)+)(?: -run (\w+|'[^']+'))?$`)
	runsProgram = regexp.MustCompile(`\btestbed\.(?:Core)?Ottla\(`)
)

func TestPackageCommentsNameTheirTests(t *testing.T) {
	t.Chdir(root)
	fset, pkgs := sources(t)
	index := newTestIndex(t, pkgs)
	for _, p := range pkgs {
		lines := 0
		comment := ""
		for _, f := range p.files {
			lines += fset.File(f.Pos()).LineCount()
			comment += f.Doc.Text()
		}
		_, commands, found := strings.Cut(comment, commandsIntroduction)
		hasFewTests := lines > smallPackage && lines > sourcePerTestLine*index.tests[p.dir].lines
		switch {
		case found:
			index.checkCommands(t, p.dir, commands)
		case hasFewTests && !matches(notProduct, p.dir):
			t.Errorf("%s has few tests of its own; end its package comment with:\n%s\tgo test ./PACKAGE...",
				p.dir, commandsIntroduction)
		}
	}
}

// packageTests summarizes the test files of one directory.
type packageTests struct {
	lines       int
	names       []string // of the test functions
	imports     []string
	runsProgram bool
}

// A testIndex holds, by directory, the imports of each package's source and a summary of its tests.
type testIndex struct {
	imports map[string][]string
	tests   map[string]packageTests
}

func newTestIndex(t *testing.T, pkgs []sourcePackage) testIndex {
	t.Helper()
	index := testIndex{imports: map[string][]string{}, tests: map[string]packageTests{}}
	for _, p := range pkgs {
		index.imports[p.dir] = p.imports()
	}
	for name, text := range textFiles(t) {
		if !strings.HasSuffix(name, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		dir := filepath.ToSlash(filepath.Dir(name))
		tests := index.tests[dir]
		tests.lines += strings.Count(text, "\n")
		tests.runsProgram = tests.runsProgram || strings.Contains(text, "Ottla(") && runsProgram.MatchString(text)
		for _, spec := range f.Imports {
			tests.imports = append(tests.imports, importPath(spec))
		}
		for line := range strings.Lines(text) {
			if strings.HasPrefix(line, "func Test") && !strings.HasPrefix(line, "func TestMain(") {
				function, _, _ := strings.Cut(strings.TrimPrefix(line, "func "), "(")
				tests.names = append(tests.names, function)
			}
		}
		index.tests[dir] = tests
	}
	return index
}

// checkCommands checks the lines that follow commandsIntroduction in the comment of the package pkg.
func (x testIndex) checkCommands(t *testing.T, pkg, commands string) {
	t.Helper()
	namesOthers := false
	for line := range strings.SplitSeq(strings.TrimSuffix(commands, "\n"), "\n") {
		m := testCommand.FindStringSubmatch(line)
		if m == nil {
			t.Errorf("%s: only test commands may end the package comment, not %q", pkg, line)
			continue
		}
		pattern, err := regexp.Compile(strings.Trim(m[2], "'"))
		if err != nil {
			t.Errorf("%s: %v", pkg, err)
			continue
		}
		for argument := range strings.FieldsSeq(m[1]) {
			dir := path.Clean(argument)
			namesOthers = namesOthers || dir != pkg
			switch names := x.tests[dir].names; {
			case len(names) == 0:
				t.Errorf("%s: the package comment names %s, which has no tests", pkg, argument)
			case !slices.ContainsFunc(names, pattern.MatchString):
				t.Errorf("%s: the package comment's -run %s matches no test in %s", pkg, m[2], argument)
			case !x.reachedBy(dir)[pkg]:
				t.Errorf("%s: the tests in %s neither import the package nor run a program with it", pkg, argument)
			}
		}
	}
	if !namesOthers && !matches(testedInPlace, pkg) {
		t.Errorf("%s: the package comment names no tests in another package", pkg)
	}
}

// reachedBy returns the directories of the packages that the tests in dir link, or run in the ottla program.
func (x testIndex) reachedBy(dir string) map[string]bool {
	reached := map[string]bool{}
	pending := append([]string{path.Join(module, dir)}, x.tests[dir].imports...)
	if x.tests[dir].runsProgram {
		pending = append(pending, module+"/cmd/ottla")
	}
	for i := 0; i < len(pending); i++ {
		rest, isOurs := strings.CutPrefix(pending[i], module)
		if dep := path.Join(".", rest); isOurs && !reached[dep] {
			reached[dep] = true
			pending = append(pending, x.imports[dep]...)
		}
	}
	return reached
}
