package lint_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const variablesPage = "docs/internals/test-variables.md"

// testTools lists the directories in which every file belongs to the tests or the benchmarks.
const testTools = ".ci bench/... compat/... internal/test/... tools/..."

// standardVariable matches the variables of the operating system, Bash, Go and PostgreSQL's clients.
var standardVariable = regexp.MustCompile(`^(?:PATH|HOME|USER|TMPDIR|PWD|LANG|LC_\w+|XDG_\w+|` +
	`BASH\w*|EUID|IFS|OSTYPE|PIPESTATUS|PPID|RANDOM|REPLY|SECONDS|UID|GO[A-Z0-9]+|CGO_\w+|PG[A-Z]+)$`)

// readByLibraries lists the variables on the page that only a dependency reads.
var readByLibraries = set("RAPID_CHECKS")

var (
	quotedVariable = regexp.MustCompile("`([A-Z][A-Z0-9_]+)`")
	// A name in the manual must have an underscore, so that a placeholder such as FILE is no variable.
	manualVariable  = regexp.MustCompile(`\b[A-Z][A-Z0-9]*_[A-Z0-9_]+\b`)
	shellScript     = regexp.MustCompile(`^#!.*sh\b`)
	shellExpansion  = regexp.MustCompile(`\$\{?([A-Z][A-Z0-9_]+)\b(:?[-+=?])?`)
	shellAssignment = regexp.MustCompile(`\b([A-Z][A-Z0-9_]+)=`)
	// lookupInOtherLanguages matches a read in JavaScript, Python, Java or Rust.
	lookupInOtherLanguages = regexp.MustCompile(
		`(?:process\.env|environ(?:\.get)?|getenv|env::var(?:_os)?)(?:\.|[\[(]["'])([A-Z][A-Z0-9_]+)`)
)

func TestThePageOfTestVariablesMatchesTheCode(t *testing.T) {
	t.Chdir(root)
	files := textFiles(t)
	listed := map[string]bool{}
	for _, m := range quotedVariable.FindAllStringSubmatch(read(t, variablesPage), -1) {
		listed[m[1]] = true
	}
	inManual := manualVariables(files)
	readers := variableReaders(t, files)
	for _, name := range slices.Sorted(maps.Keys(readers)) {
		if !listed[name] && !inManual[name] && !standardVariable.MatchString(name) {
			t.Errorf("%s reads %s; add the variable to %s, or use a constant", readers[name], name, variablesPage)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(listed)) {
		if readers[name] == "" && !readByLibraries[name] && !standardVariable.MatchString(name) {
			t.Errorf("%s lists %s, which no test or script reads", variablesPage, name)
		}
	}
}

// manualVariables returns the names in docs/users that can be variables of the product.
func manualVariables(files map[string]string) map[string]bool {
	names := map[string]bool{}
	for page, text := range files {
		if strings.HasPrefix(filepath.ToSlash(page), "docs/users/") {
			for _, name := range manualVariable.FindAllString(text, -1) {
				names[name] = true
			}
		}
	}
	return names
}

// variableReaders maps each variable that a test or a test script reads to one file that reads it.
func variableReaders(t *testing.T, files map[string]string) map[string]string {
	t.Helper()
	readers := map[string]string{}
	scripts := map[string]string{}
	goFiles := map[string]map[string]string{} // by directory
	for name, text := range files {
		name = filepath.ToSlash(name)
		dir := path.Dir(name)
		switch ext := path.Ext(name); {
		case !isTestFile(name):
		case ext == ".go":
			if goFiles[dir] == nil {
				goFiles[dir] = map[string]string{}
			}
			goFiles[dir][name] = text
		case ext == ".sh" || shellScript.MatchString(text):
			scripts[name] = text
		case slices.Contains([]string{".js", ".mjs", ".py", ".java", ".rs"}, ext):
			for _, m := range lookupInOtherLanguages.FindAllStringSubmatch(text, -1) {
				readers[m[1]] = name
			}
		}
	}
	maps.Copy(readers, shellReaders(scripts))
	for _, texts := range goFiles {
		maps.Copy(readers, goReaders(t, texts))
	}
	return readers
}

func isTestFile(name string) bool {
	return name == "test" || strings.HasSuffix(name, "_test.go") || strings.Contains(name, "/testdata/") ||
		matches(testTools, path.Dir(name))
}

// shellReaders is variableReaders for shell scripts. A script reads a variable from the environment if it
// expands the variable with a default, as in ${NAME:-1}, or if no script assigns the variable.
func shellReaders(scripts map[string]string) map[string]string {
	assigned := map[string]bool{}
	for _, text := range scripts {
		for _, m := range shellAssignment.FindAllStringSubmatch(text, -1) {
			assigned[m[1]] = true
		}
	}
	readers := map[string]string{}
	for name, text := range scripts {
		for _, m := range shellExpansion.FindAllStringSubmatch(text, -1) {
			if hasDefault := m[2] != "" && strings.HasPrefix(m[0], "${"); hasDefault || !assigned[m[1]] {
				readers[m[1]] = name
			}
		}
	}
	return readers
}

// goReaders is variableReaders for the Go files of one directory. It finds a name that is a literal or a
// constant, in a call of os.Getenv, of os.LookupEnv, or of a function that passes its parameter to them.
func goReaders(t *testing.T, texts map[string]string) map[string]string {
	t.Helper()
	hasLookup := func(text string) bool {
		return strings.Contains(text, "os.Getenv(") || strings.Contains(text, "os.LookupEnv(")
	}
	if !slices.ContainsFunc(slices.Collect(maps.Values(texts)), hasLookup) {
		return nil
	}
	l := lookups{constants: map[string]ast.Expr{}, wrappers: map[string]int{}}
	files := map[string]*ast.File{}
	for name, text := range texts {
		f, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files[name] = f
		ast.Inspect(f, l.declare)
	}
	readers := map[string]string{}
	for name, f := range files {
		for _, argument := range l.arguments(f) {
			if id, ok := argument.(*ast.Ident); ok {
				argument = l.constants[id.Name]
			}
			if literal, ok := argument.(*ast.BasicLit); ok && literal.Kind == token.STRING {
				variable, _ := strconv.Unquote(literal.Value)
				readers[variable] = name
			}
		}
	}
	return readers
}

// lookups holds the declarations through which a Go package reads environment variables.
type lookups struct {
	constants map[string]ast.Expr
	wrappers  map[string]int // by function, the index of the parameter that names a variable
}

// declare records a node that is a constant or a wrapper. It is a callback for ast.Inspect.
func (l lookups) declare(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.GenDecl:
		for _, spec := range n.Specs {
			if spec, ok := spec.(*ast.ValueSpec); ok && n.Tok == token.CONST && len(spec.Values) == 1 {
				l.constants[spec.Names[0].Name] = spec.Values[0]
			}
		}
	case *ast.FuncDecl:
		var parameters []string
		for _, field := range n.Type.Params.List {
			for _, id := range field.Names {
				parameters = append(parameters, id.Name)
			}
		}
		for _, argument := range (lookups{}).arguments(n) {
			if id, ok := argument.(*ast.Ident); ok && slices.Contains(parameters, id.Name) {
				l.wrappers[n.Name.Name] = slices.Index(parameters, id.Name)
			}
		}
	}
	return true
}

// arguments returns the expressions below a node that name a variable in a call of package os or of a wrapper.
func (l lookups) arguments(node ast.Node) (found []ast.Expr) {
	for n := range ast.Preorder(node) {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			continue
		}
		switch fun := call.Fun.(type) {
		case *ast.Ident:
			if i, ok := l.wrappers[fun.Name]; ok && i < len(call.Args) {
				found = append(found, call.Args[i])
			}
		case *ast.SelectorExpr:
			x, ok := fun.X.(*ast.Ident)
			if ok && x.Name == "os" && (fun.Sel.Name == "Getenv" || fun.Sel.Name == "LookupEnv") {
				found = append(found, call.Args[0])
			}
		}
	}
	return found
}
