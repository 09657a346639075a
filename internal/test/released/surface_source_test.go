package released_test

import (
	"encoding/json"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const modulePath = "ottla.dev/ottla"

// private matches the packages of the module that other modules cannot or should not import.
var private = regexp.MustCompile(`/internal(/|$)|^` + regexp.QuoteMeta(modulePath) + `/(bench|cmd|compat|test)(/|$)`)

// module describes the released code: the ottla command, the public packages and their
// dependencies.
type module struct {
	t      *testing.T
	fset   *token.FileSet
	public []string               // import paths of the public packages
	files  map[string][]*ast.File // parsed files of this module's packages, by import path
	types  types.Importer
}

func loadModule(t *testing.T) *module {
	t.Helper()
	m := &module{t: t, fset: token.NewFileSet(), files: map[string][]*ast.File{}}
	all, err := output(root, "go", "list", "-find", "-f", `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`,
		"./...")
	check(t, err)
	m.public = slices.DeleteFunc(strings.Fields(all), private.MatchString)

	args := slices.Concat(
		[]string{"list", "-deps", "-export", "-json=ImportPath,Dir,GoFiles,Export"},
		buildFlags(),
		m.public,
		[]string{"./cmd/ottla"},
	)
	listed, err := output(root, "go", args...)
	check(t, err)
	exports := map[string]string{}
	for dec := json.NewDecoder(strings.NewReader(listed)); dec.More(); {
		var p struct {
			ImportPath, Dir, Export string
			GoFiles                 []string
		}
		check(t, dec.Decode(&p))
		exports[p.ImportPath] = p.Export
		if !inModule(p.ImportPath) {
			continue
		}
		// Go's test cache then notices a new file or package. The root has .git, which changes all the time;
		// the test binary links its package.
		if p.ImportPath != modulePath {
			_, err := os.ReadDir(p.Dir)
			check(t, err)
		}
		for _, name := range p.GoFiles {
			f, err := parser.ParseFile(m.fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			check(t, err)
			m.files[p.ImportPath] = append(m.files[p.ImportPath], f)
		}
	}
	m.types = importer.ForCompiler(m.fset, "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(exports[path])
	})
	return m
}

func inModule(path string) bool { return strings.HasPrefix(path+"/", modulePath+"/") }

// buildFlags returns the flags of this test binary, so that go list finds its packages in
// the build cache.
func buildFlags() (flags []string) {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "-trimpath" || s.Key == "-race" {
				flags = append(flags, s.Key+"="+s.Value)
			}
		}
	}
	return flags
}

// only returns the packages in and below the directories that a pattern matches.
func (m *module) only(dirs string) *module { return m.filter(dirs, true) }

// without returns the packages that only does not return.
func (m *module) without(dirs string) *module { return m.filter(dirs, false) }

func (m *module) filter(dirs string, keep bool) *module {
	re := regexp.MustCompile(`^` + regexp.QuoteMeta(modulePath) + `/(` + dirs + `)(/|$)`)
	part := *m
	part.files = maps.Clone(m.files)
	maps.DeleteFunc(part.files, func(path string, _ []*ast.File) bool { return re.MatchString(path) != keep })
	return &part
}

// constants returns the values of the constant string expressions in one package.
func (m *module) constants(dir string) (found []string) {
	path := modulePath + "/" + dir
	info := types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
	_, err := (&types.Config{Importer: m.types}).Check(path, m.fset, m.files[path], &info)
	check(m.t, err)
	for _, e := range info.Types {
		if e.Value != nil && e.Value.Kind() == constant.String {
			found = append(found, constant.StringVal(e.Value))
		}
	}
	return sorted(found)
}

func (m *module) inspect(visit func(ast.Node)) {
	for _, files := range m.files {
		for _, f := range files {
			for n := range ast.Preorder(f) {
				visit(n)
			}
		}
	}
}

func stringLiteral(n ast.Node) string {
	lit, ok := n.(*ast.BasicLit)
	if !ok || lit.Kind != token.STRING {
		return ""
	}
	s, _ := strconv.Unquote(lit.Value) // cannot fail, because the Go parser has accepted the literal
	return s
}

// literals returns the string literals that match a pattern.
func (m *module) literals(pattern string) (found []string) {
	re := regexp.MustCompile(pattern)
	m.inspect(func(n ast.Node) {
		if s := stringLiteral(n); s != "" && re.MatchString(s) {
			found = append(found, s)
		}
	})
	return sorted(found)
}

// firstArguments returns the string literals that are passed as the first argument to functions
// with the given names.
func (m *module) firstArguments(names ...string) (found []string) {
	m.inspect(func(n ast.Node) {
		call, ok := n.(*ast.CallExpr)
		if !ok || len(call.Args) == 0 {
			return
		}
		if sel, ok := call.Fun.(*ast.SelectorExpr); ok && slices.Contains(names, sel.Sel.Name) &&
			stringLiteral(call.Args[0]) != "" {
			found = append(found, stringLiteral(call.Args[0]))
		}
	})
	return sorted(found)
}

func (m *module) addEnvironment(s *surface) {
	for _, name := range slices.Concat(
		m.literals(`^OTTLA_[A-Z0-9_]*[A-Z0-9]$`), m.firstArguments("Getenv", "LookupEnv"),
	) {
		s.add("env %s", name)
	}
}

func (m *module) addPublicNames(s *surface) {
	var packages []*types.Package
	for _, path := range m.public {
		p, err := m.types.Import(path)
		check(m.t, err)
		packages = append(packages, p)
	}
	*s = append(*s, publicNames(packages)...)
}
