package output

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Layout is a parsed output template: text with field names in braces, such as '{topic}\t{lag}'.
//
// A dot selects a nested field, as in {members.client}; for a list, the field of each element is
// printed, separated by commas. Braces that do not enclose a field name are literal text, so JSON
// needs no escaping: '{"id": {id}}'. The escapes \n, \t, \r, \0 and \\ have their usual meanings,
// \{ is a literal brace, and a trailing \c suppresses the final newline.
type Layout []Token

// Token is one element of a Layout: a field reference if Path is not nil, otherwise literal text.
type Token struct {
	Text string
	Path []string
}

func parseLayout(s string) Layout { return ParseLayout(s, isFieldName) }

// isFieldName reports whether name is a field reference. After the first dot it accepts any
// character except {, " and :, because nested names can come from record data, as in {value.Order
// ID}.
func isFieldName(name string) bool {
	first, rest, _ := strings.Cut(name, ".")
	return IsPlainName(name) || IsPlainName(first) && !strings.ContainsAny(rest, `{":`)
}

// IsPlainName reports whether name is not empty and has only ASCII letters, digits, '_', '-' and '.'.
func IsPlainName(name string) bool {
	return name != "" && !strings.ContainsFunc(name, notInName)
}

// ParseLayout parses a layout. isName reports whether the text between two braces is a field name.
func ParseLayout(s string, isName func(string) bool) (l Layout) {
	var text strings.Builder
	flush := func() {
		if text.Len() > 0 {
			l = append(l, Token{Text: text.String()})
			text.Reset()
		}
	}
	for i := 0; i < len(s); i++ {
		switch {
		case s[i] == '\\' && i+1 < len(s):
			i++
			if s[i] == 'c' && i == len(s)-1 {
				flush()
				return l
			}
			if at := strings.IndexByte("ntr0", s[i]); at >= 0 {
				text.WriteByte("\n\t\r\x00"[at])
			} else {
				text.WriteByte(s[i])
			}
		case s[i] == '{':
			name, _, closed := strings.Cut(s[i+1:], "}")
			if !closed || !isName(name) {
				text.WriteByte('{')
				continue
			}
			flush()
			l = append(l, Token{Path: strings.Split(name, ".")})
			i += len(name) + 1
		default:
			text.WriteByte(s[i])
		}
	}
	text.WriteByte('\n')
	flush()
	return l
}

func notInName(r rune) bool {
	return r != '_' && r != '-' && r != '.' && (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z')
}

// check returns an *UnknownFieldError if the layout names a field that type t does not have.
func (l Layout) check(t reflect.Type) error {
	for _, p := range l {
		if p.Path != nil {
			if err := checkPath(t, p.Path); err != nil {
				return err
			}
		}
	}
	return nil
}

func checkPath(t reflect.Type, path []string) error {
	for len(path) > 0 {
		if t.Implements(reflect.TypeFor[dynamicValue]()) {
			return nil
		}
		switch t.Kind() {
		case reflect.Pointer, reflect.Slice:
			t = t.Elem()
			continue
		case reflect.Struct:
		default:
			return nil // map keys are only known at run time
		}
		names := make(map[string]reflect.Type)
		for i := range t.NumField() {
			if name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ","); name != "" && name != "-" {
				names[name] = t.Field(i).Type
			}
		}
		next, ok := names[path[0]]
		if !ok {
			return &UnknownFieldError{path[0], slices.Sorted(maps.Keys(names))}
		}
		t = next
		path = path[1:]
	}
	return nil
}

// dynamicValue is a value whose fields are only known at run time. Fields may omit those that a path, whose names
// are joined by dots, does not need.
type dynamicValue interface{ Fields(path string) any }

func (l Layout) append(dst []byte, item reflect.Value) []byte {
	for _, p := range l {
		if p.Path == nil {
			dst = append(dst, p.Text...)
		} else {
			text, _ := lookup(item, p.Path)
			dst = append(dst, text...)
		}
	}
	return dst
}

// Missing returns those of the fields that item does not have. It reuses the slice.
func Missing(fields [][]string, item reflect.Value) [][]string {
	return slices.DeleteFunc(fields, func(path []string) bool {
		_, found := lookup(item, path)
		return found
	})
}

// NestedFields returns the paths of the layout's nested fields, which Check cannot verify if they
// depend on the data.
func (f *Format) NestedFields() (paths [][]string) {
	for _, p := range f.layout {
		if len(p.Path) > 1 && !slices.ContainsFunc(paths, func(q []string) bool { return slices.Equal(p.Path, q) }) {
			paths = append(paths, p.Path)
		}
	}
	return paths
}

// lookup returns the field of v at path as text, and whether there is such a field.
func lookup(v reflect.Value, path []string) (text string, found bool) {
	if len(path) == 0 || !v.IsValid() {
		return Text(v), len(path) == 0
	}
	if v.CanInterface() {
		if o, ok := v.Interface().(dynamicValue); ok {
			return lookup(reflect.ValueOf(o.Fields(strings.Join(path, "."))), path)
		}
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return lookup(v.Elem(), path)
	case reflect.Slice:
		parts := make([]string, v.Len())
		for i := range parts {
			var ok bool
			parts[i], ok = lookup(v.Index(i), path)
			found = found || ok
		}
		return strings.Join(parts, ","), found
	case reflect.Map:
		for n := range path { // a key may contain dots
			if field := v.MapIndex(reflect.ValueOf(strings.Join(path[:n+1], "."))); field.IsValid() {
				return lookup(field, path[n+1:])
			}
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if name, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("json"), ","); name == path[0] {
				return lookup(v.Field(i), path[1:])
			}
		}
	}
	return "", false
}

// UnknownFieldError reports that a layout names a field that the printed items do not have.
type UnknownFieldError struct {
	Name      string
	Available []string
}

func (e *UnknownFieldError) Error() string {
	return fmt.Sprintf("unknown field {%s}; available fields: %s", e.Name, strings.Join(e.Available, ", "))
}
