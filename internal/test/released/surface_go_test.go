package released_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
)

// publicNames lists the exported names of packages, with their types, fields and methods. A type
// from an internal package is listed under its public alias. If it has no alias, users cannot name
// it, so it is listed under the declaration that exposes it.
func publicNames(packages []*types.Package) surface {
	w := apiWriter{names: map[*types.TypeName]string{}}
	var objects []types.Object
	for _, p := range packages {
		for _, name := range p.Scope().Names() {
			if o := p.Scope().Lookup(name); o.Exported() {
				objects = append(objects, o)
			}
		}
	}
	for _, o := range objects {
		if alias, ok := o.(*types.TypeName); ok && alias.IsAlias() {
			if named, ok := types.Unalias(o.Type()).(*types.Named); ok && hidden(named.Obj()) &&
				w.names[named.Obj()] == "" {
				w.names[named.Obj()] = qualified(o)
			}
		}
	}
	for _, o := range objects {
		w.object(o)
	}
	return w.lines
}

type apiWriter struct {
	lines   surface
	names   map[*types.TypeName]string // public aliases of internal or unexported types
	entered []*types.TypeName          // internal or unexported types that are currently being listed
}

func hidden(o *types.TypeName) bool {
	return o.Pkg() != nil && inModule(o.Pkg().Path()) && (private.MatchString(o.Pkg().Path()) || !o.Exported())
}

func qualified(o types.Object) string {
	if o.Pkg() == nil {
		return o.Name()
	}
	return strings.TrimPrefix(o.Pkg().Path(), "ottla.dev/") + "." + o.Name()
}

func (w *apiWriter) object(o types.Object) {
	name := qualified(o)
	switch o := o.(type) {
	case *types.Const:
		w.item(name, "const", o.Type())
	case *types.Var:
		w.item(name, "var", o.Type())
	case *types.Func:
		w.item(name, "", o.Type())
	case *types.TypeName:
		named, ok := types.Unalias(o.Type()).(*types.Named)
		if ok && (named.Obj() == o || w.names[named.Obj()] == name) {
			w.named(name, named)
		} else {
			w.item(name, "type =", o.Type())
		}
	}
}

func (w *apiWriter) item(name, kind string, t types.Type) {
	w.lines.add("go %s %s", name, strings.TrimSpace(kind+" "+w.text(name, t)))
}

func (w *apiWriter) named(name string, t *types.Named) {
	kind := "type" + w.typeParams(name, t.TypeParams())
	switch under := t.Underlying().(type) {
	case *types.Struct:
		w.lines.add("go %s %s struct", name, kind)
		w.fields(name, under, nil)
	case *types.Interface: // list an interface on one line, because adding a method breaks its implementations
		w.item(name, kind, under)
		return
	default:
		w.item(name, kind, under)
	}
	byValue := types.NewMethodSet(t)
	for m := range types.NewMethodSet(types.NewPointer(t)).Methods() {
		if o := m.Obj(); o.Exported() {
			w.item(name+"."+o.Name(), "method", o.Type())
			if byValue.Lookup(o.Pkg(), o.Name()) != nil {
				w.lines.add("go %s.%s has a value receiver", name, o.Name())
			}
		}
	}
}

// fields lists exported fields, including those promoted from embedded structs.
func (w *apiWriter) fields(name string, s *types.Struct, outer []*types.Struct) {
	for f := range s.Fields() {
		if f.Exported() {
			w.item(name+"."+f.Name(), "field", f.Type())
		}
		inner, ok := deref(f.Type()).Underlying().(*types.Struct)
		if ok && f.Embedded() && !slices.Contains(outer, inner) {
			w.fields(name, inner, append(outer, s))
		}
	}
}

func deref(t types.Type) types.Type {
	if p, ok := types.Unalias(t).(*types.Pointer); ok {
		return p.Elem()
	}
	return t
}

// text formats a type without parameter names and without internal names.
func (w *apiWriter) text(item string, t types.Type) string {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		return w.nameOf(item, t)
	case *types.Pointer:
		return "*" + w.text(item, t.Elem())
	case *types.Slice:
		return "[]" + w.text(item, t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]", t.Len()) + w.text(item, t.Elem())
	case *types.Map:
		return "map[" + w.text(item, t.Key()) + "]" + w.text(item, t.Elem())
	case *types.Chan:
		return map[types.ChanDir]string{
			types.SendRecv: "chan ", types.SendOnly: "chan<- ", types.RecvOnly: "<-chan ",
		}[t.Dir()] +
			w.text(item, t.Elem())
	case *types.Signature:
		text := "func" + w.typeParams(item, t.TypeParams()) + w.tuple(item, t.Params(), t.Variadic())
		if t.Results().Len() == 1 {
			text += " " + w.text(item, t.Results().At(0).Type())
		} else if t.Results().Len() > 1 {
			text += " " + w.tuple(item, t.Results(), false)
		}
		return text
	case *types.Interface:
		if !t.IsMethodSet() {
			return t.String()
		}
		var methods []string
		for m := range t.Methods() {
			if !m.Exported() {
				methods = append(methods, "unexported")
				continue
			}
			methods = append(methods, m.Name()+strings.TrimPrefix(w.text(item, m.Type()), "func"))
		}
		return "interface{" + strings.Join(sorted(methods), "; ") + "}"
	default:
		return t.String()
	}
}

func (w *apiWriter) nameOf(item string, t *types.Named) string {
	o := t.Obj()
	name := w.names[o]
	switch {
	case !hidden(o):
		name = qualified(o)
	case name == "":
		name = "(unnamed)"
		if !slices.Contains(w.entered, o) {
			w.entered = append(w.entered, o)
			w.named(item+"."+name, t)
			w.entered = w.entered[:len(w.entered)-1]
		}
	}
	var args []string
	for arg := range t.TypeArgs().Types() {
		args = append(args, w.text(item, arg))
	}
	return name + bracketed(args)
}

func (w *apiWriter) typeParams(item string, list *types.TypeParamList) string {
	var params []string
	for p := range list.TypeParams() {
		params = append(params, p.Obj().Name()+" "+w.text(item, p.Constraint()))
	}
	return bracketed(params)
}

func bracketed(list []string) string {
	if len(list) == 0 {
		return ""
	}
	return "[" + strings.Join(list, ", ") + "]"
}

func (w *apiWriter) tuple(item string, tuple *types.Tuple, variadic bool) string {
	var list []string
	for v := range tuple.Variables() {
		list = append(list, w.text(item, v.Type()))
	}
	last := len(list) - 1
	if variadic {
		list[last] = "..." + strings.TrimPrefix(list[last], "[]")
	}
	return "(" + strings.Join(list, ", ") + ")"
}

type importerFunc func(string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

func TestInternalTypesAreListedByTheirPublicNames(t *testing.T) {
	compile := func(path, source string, dep *types.Package) *types.Package {
		fset := token.NewFileSet()
		f, err := parser.ParseFile(fset, "x.go", source, 0)
		check(t, err)
		conf := types.Config{Importer: importerFunc(func(string) (*types.Package, error) { return dep, nil })}
		p, err := conf.Check(path, fset, []*ast.File{f}, nil)
		check(t, err)
		return p
	}
	inner := compile(modulePath+"/internal/inner", `package inner
		type base struct{ ID int }
		type Secret struct{ base; Next *Secret; private int }
		func (*Secret) Stats(names ...string) Counts { return Counts{} }
		type Counts struct{ N int64 }`, nil)
	public := compile(modulePath, `package ottla
		import "`+inner.Path()+`"
		type Record = inner.Secret`, inner)
	want := []string{
		"go ottla.Record type struct",
		"go ottla.Record.ID field int",
		"go ottla.Record.Next field *ottla.Record",
		"go ottla.Record.Stats method func(...string) (unnamed)",
		"go ottla.Record.Stats.(unnamed) type struct",
		"go ottla.Record.Stats.(unnamed).N field int64",
	}
	if got := sorted(publicNames([]*types.Package{public})); !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
