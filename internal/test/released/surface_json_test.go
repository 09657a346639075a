package released_test

import (
	"go/ast"
	"go/types"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// A shape is the set of JSON keys of a struct type. One run of a command does not print all of its
// keys: some are optional, and some are inside empty lists. Each printed object is therefore
// matched to its struct type by its keys, and the struct type supplies the missing keys.
type shape struct {
	required, all []string // top-level keys of the object
	paths         []string // all keys including nested ones, such as members[].host
}

// shapes returns the shapes of the structs in all packages that have json tags.
func (m *module) shapes() (shapes []shape) {
	for path, files := range m.files {
		// Package quorum prints nothing, but its struct for the quorum-state file would match that of ottla dump.
		if !slices.ContainsFunc(files, hasJSONTags) || strings.HasSuffix(path, "/internal/metadata/quorum") {
			continue
		}
		conf := types.Config{Importer: m.types, IgnoreFuncBodies: true}
		p, err := conf.Check(path, m.fset, files, nil)
		check(m.t, err)
		for _, name := range p.Scope().Names() {
			o, isType := p.Scope().Lookup(name).(*types.TypeName)
			if !isType {
				continue
			}
			if s, ok := o.Type().Underlying().(*types.Struct); ok {
				sh := shape{paths: jsonPaths("", s, nil)}
				for _, f := range jsonFields(s) {
					sh.all = append(sh.all, f.key)
					if !f.optional {
						sh.required = append(sh.required, f.key)
					}
				}
				shapes = append(shapes, sh)
			}
		}
	}
	return shapes
}

func hasJSONTags(f *ast.File) bool {
	for n := range ast.Preorder(f) {
		if field, ok := n.(*ast.Field); ok && field.Tag != nil && strings.Contains(field.Tag.Value, `json:"`) {
			return true
		}
	}
	return false
}

type jsonField struct {
	key      string
	optional bool
	typ      types.Type
}

// jsonFields returns the fields that encoding/json writes.
func jsonFields(s *types.Struct) (fields []jsonField) {
	for i := range s.NumFields() {
		f := s.Field(i)
		key, options, _ := strings.Cut(reflect.StructTag(s.Tag(i)).Get("json"), ",")
		inner, isStruct := deref(f.Type()).Underlying().(*types.Struct)
		switch {
		case f.Embedded() && isStruct && key == "":
			fields = append(fields, jsonFields(inner)...)
		case f.Exported() && key != "-":
			if key == "" {
				key = f.Name()
			}
			fields = append(fields, jsonField{key, strings.Contains(options, "omit"), f.Type()})
		}
	}
	return fields
}

func jsonPaths(prefix string, t types.Type, outer []types.Type) (paths []string) {
	t = deref(t)
	methods := types.NewMethodSet(types.NewPointer(t))
	if methods.Lookup(nil, "MarshalJSON") != nil || methods.Lookup(nil, "MarshalText") != nil ||
		slices.Contains(outer, t) {
		return nil
	}
	outer = append(outer, t)
	switch t := t.Underlying().(type) {
	case *types.Slice:
		return jsonPaths(prefix+"[]", t.Elem(), outer)
	case *types.Map:
		return jsonPaths(prefix+".*", t.Elem(), outer)
	case *types.Struct:
		for _, f := range jsonFields(t) {
			path := strings.TrimPrefix(prefix+"."+f.key, ".")
			paths = append(append(paths, path), jsonPaths(path, f.typ, outer)...)
		}
	}
	return paths
}

// keysOf returns the keys of a printed JSON object, together with the keys that are common to all
// struct types that match the object.
func keysOf(object map[string]any, shapes []shape) []string {
	printed := slices.Collect(maps.Keys(object))
	common, matched := commonPaths(printed, shapes)
	if !matched { // the dump command adds the keys "file" and "is" to each struct that it prints
		common, _ = commonPaths(difference(printed, []string{"file", "is"}), shapes)
	}
	for key, value := range object {
		if inner, ok := value.(map[string]any); ok && inner["hex"] != nil { // binary data is encoded by its own MarshalJSON method, so no struct has the key "hex"
			printed = append(printed, key+".hex")
		}
	}
	return append(printed, common...)
}

func commonPaths(keys []string, shapes []shape) (common []string, matched bool) {
	for _, sh := range shapes {
		switch {
		case !isSubset(sh.required, keys) || !isSubset(keys, sh.all):
		case matched:
			common = difference(common, difference(common, sh.paths))
		default:
			common = sh.paths
			matched = true
		}
	}
	return common, matched
}

// isSubset reports whether every element of a is in b. Unlike difference, it allocates nothing, which matters because
// each printed object is compared with every struct type.
func isSubset(a, b []string) bool {
	return !slices.ContainsFunc(a, func(s string) bool { return !slices.Contains(b, s) })
}
