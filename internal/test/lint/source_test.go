package lint_test

import (
	"cmp"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// module is the prefix of all import paths in this module.
const module = "ottla.dev/ottla"

// root is the root of the repository. Each test changes to it, not TestMain: Go's test cache would
// miss that change, and watch the wrong files.
const root = "../../.."

func set(words string) map[string]bool {
	m := map[string]bool{}
	for _, w := range strings.Fields(words) {
		m[w] = true
	}
	return m
}

// A sourcePackage holds the parsed non-test files of one directory.
type sourcePackage struct {
	dir   string // slash-separated path from the module root; "." for the root
	files map[string]*ast.File
}

// imports returns the package's import paths, sorted and without duplicates.
func (p sourcePackage) imports() []string {
	all := map[string]bool{}
	for _, f := range p.files {
		for _, spec := range f.Imports {
			all[importPath(spec)] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

func importPath(spec *ast.ImportSpec) string {
	p, _ := strconv.Unquote(spec.Path.Value)
	return p
}

// uses calls yield for every reference in f to an identifier of the package imported as path.
func uses(f *ast.File, path string, yield func(name string, at token.Pos)) {
	local := ""
	for _, spec := range f.Imports {
		if importPath(spec) != path {
			continue
		}
		local = packageName(path)
		if spec.Name != nil {
			local = spec.Name.Name
		}
	}
	if local == "" {
		return
	}
	ast.Inspect(f, func(n ast.Node) bool {
		if sel, ok := n.(*ast.SelectorExpr); ok {
			if x, ok := sel.X.(*ast.Ident); ok && x.Name == local {
				yield(sel.Sel.Name, sel.Pos())
			}
		}
		return true
	})
}

func packageName(p string) string {
	if base := path.Base(p); !strings.HasPrefix(base, "v") || strings.Trim(base, "v0123456789") != "" {
		return base
	}
	return path.Base(path.Dir(p))
}

// sources parses the non-test files of every package in the module, for all supported operating
// systems. All tests share the result, so they must not change it.
func sources(t *testing.T) (*token.FileSet, []sourcePackage) {
	t.Helper()
	if parsed.fset == nil {
		parsed.fset, parsed.pkgs = parseSources(t)
	}
	return parsed.fset, parsed.pkgs
}

// parsed is the result of sources. It needs no lock, because tests that call t.Chdir cannot be parallel.
var parsed struct {
	fset *token.FileSet
	pkgs []sourcePackage
}

func parseSources(t *testing.T) (*token.FileSet, []sourcePackage) {
	t.Helper()
	fset := token.NewFileSet()
	byDir := map[string]sourcePackage{}
	err := filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if name != "." && (skipDir(d.Name()) || ownModule(name)) {
				return filepath.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") || !builds(t, name) {
			return nil
		}
		f, err := parser.ParseFile(fset, name, nil, parser.ParseComments)
		if err != nil {
			return err
		}
		dir := filepath.ToSlash(filepath.Dir(name))
		if byDir[dir].files == nil {
			byDir[dir] = sourcePackage{dir, map[string]*ast.File{}}
		}
		byDir[dir].files[name] = f
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	pkgs := slices.SortedFunc(maps.Values(byDir), func(a, b sourcePackage) int { return cmp.Compare(a.dir, b.dir) })
	return fset, pkgs
}

func skipDir(base string) bool {
	return strings.HasPrefix(base, ".") || strings.HasPrefix(base, "_") || base == "testdata"
}

// ownModule reports whether dir is the root of a separate Go module.
func ownModule(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "go.mod"))
	return err == nil
}

// builds reports whether the file's build constraints match at least one supported operating
// system.
func builds(t *testing.T, name string) bool {
	t.Helper()
	for _, goos := range []string{"linux", "darwin", "windows"} {
		ctx := build.Default
		ctx.GOOS = goos
		ctx.CgoEnabled = false
		ok, err := ctx.MatchFile(filepath.Dir(name), filepath.Base(name))
		if err != nil {
			t.Fatal(err)
		}
		if ok {
			return true
		}
	}
	return false
}

// matches reports whether one of the patterns in list covers pkg.
func matches(list, pkg string) bool {
	return slices.ContainsFunc(strings.Fields(list), func(pat string) bool { return covers(pat, pkg) })
}

func covers(pat, pkg string) bool {
	root, tree := strings.CutSuffix(pat, "/...")
	return pkg == root || tree && strings.HasPrefix(pkg, root+"/")
}
