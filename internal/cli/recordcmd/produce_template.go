package recordcmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/text/rawjson"
	"ottla.dev/ottla/internal/text/textfile"
)

// fieldSource is an input item whose fields a template can refer to.
type fieldSource interface {
	// field returns the value of the named field: a string, json.Number, bool, nil, map or slice.
	// It returns a noFieldError if the field does not exist.
	field(name string) (any, error)
}

type noFieldError struct {
	name string
	have string // describes the fields that do exist
}

func (e noFieldError) Error() string {
	return fmt.Sprintf("unknown field {%s}; %s", e.name, e.have)
}

func noField(name string, names []string) error {
	return noFieldError{
		name, "available fields: " + human.OrDash(strings.Join(slices.Sorted(slices.Values(names)), ", ")),
	}
}

// line is an input line as a source of template fields. Its only field is {line}.
type line []byte

func (l line) field(name string) (any, error) {
	if name != "line" {
		return nil, noField(name, []string{"line"})
	}
	return string(l), nil
}

// rowFields exposes the cells of a CSV row as template fields.
type rowFields struct {
	row   textfile.Row
	names []string
}

func (r rowFields) field(name string) (any, error) {
	i := textfile.Match(r.names, name)
	if i < 0 {
		return nil, noField(name, r.names)
	}
	return r.row.Value(i)
}

// verbatim returns the original text of the named CSV cell, unless a flag specifies how to parse
// it.
func (r rowFields) verbatim(name string) (string, bool) {
	if i := textfile.Match(r.names, name); i >= 0 {
		return r.row.Verbatim(i)
	}
	return "", false
}

// jsonFields are the fields of a JSON value.
type jsonFields struct{ text []byte }

func (j *jsonFields) field(name string) (any, error) {
	parsed := datum{j.text, true}.Fields(name)
	if _, ok := parsed.([]any); ok {
		return nil, noFieldError{name, "the value is an array, and --json-array split writes a record for each element"}
	}
	found, err := descend(parsed, name, name)
	if err != nil { // the error lists all fields
		return descend(parseJSON(j.text), name, name)
	}
	return found, nil
}

// descend looks up a dot-separated field path in a parsed JSON value. A field name may itself
// contain dots.
func descend(v any, path, whole string) (found any, err error) {
	object, _ := v.(map[string]any)
	for i, c := range path {
		if c != '.' {
			continue
		}
		if inner, ok := object[path[:i]]; ok {
			if found, err = descend(inner, path[i+1:], whole); err == nil {
				return found, nil
			}
		}
	}
	if found, ok := object[path]; ok {
		return found, nil
	}
	if err == nil {
		err = noField(whole, slices.Collect(maps.Keys(object)))
	}
	return nil, err
}

// template is a layout that is filled with the fields of the input. Unlike in an output layout, a
// missing field is an error. If the layout is JSON, fields are inserted so that the result is valid
// JSON.
type template struct {
	slots []slot
	tail  string
	json  bool
}

// slot is a field reference in a template, together with the literal text before it.
type slot struct {
	before, name string
	inString     bool // the field is inside a JSON string
	member       bool // the field is an entire JSON object member value or array element
	list         bool // the field is a JSON array's entire content, so it may expand to any number of elements
}

// parseTemplate parses a --key or --value layout. It returns nil if the layout is empty.
func parseTemplate(s, input string) *template {
	if s == "" {
		return nil
	}
	isName := func(name string) bool { // column names and JSON field names can be arbitrary text
		return output.IsPlainName(name) ||
			input != "lines" && name != "" && name == strings.TrimSpace(name) && !strings.ContainsAny(name, "{\"\\")
	}
	t := new(template)
	probe := ""
	inString := false
	l := output.ParseLayout(s, isName)
	l[len(l)-1].Text = strings.TrimSuffix(l[len(l)-1].Text, "\n")
	for i, p := range l {
		if p.Path == nil {
			t.tail = p.Text
			probe = probe + p.Text
			unescaped := strings.NewReplacer(`\\`, "", `\"`, "").Replace(p.Text)
			if strings.Count(unescaped, `"`)%2 == 1 {
				inString = !inString
			}
			continue
		}
		before := strings.TrimSpace(t.tail)
		after := ""
		if i+1 < len(l) {
			after = strings.TrimSpace(l[i+1].Text)
		}
		member := !inString && before != "" && strings.LastIndexAny(before, ":[,") == len(before)-1 &&
			strings.IndexAny(after, ",]}") == 0
		list := member && strings.HasSuffix(before, "[") && after[0] == ']'
		t.slots = append(t.slots, slot{t.tail, strings.Join(p.Path, "."), inString, member, list})
		t.tail = ""
		probe = probe + "1"
	}
	probe = strings.TrimSpace(probe)
	t.json = strings.Contains(probe, `"`) && json.Valid([]byte(probe))
	return t
}

func (t *template) isJSON() bool { return t != nil && t.json }

func (t *template) fill(fields fieldSource) ([]byte, error) {
	row, typed := fields.(rowFields)
	out := []byte{}
	for _, s := range t.slots {
		out = append(out, s.before...)
		if typed && (!t.json || !s.member) { // the column type matters only if the field is inserted as a JSON value
			if cell, ok := row.verbatim(s.name); ok {
				if t.json {
					cell = s.asJSON(cell, cell, typed)
				}
				out = append(out, cell...)
				continue
			}
		}
		v, err := fields.field(s.name)
		if _, ok := errors.AsType[noFieldError](err); ok && strings.ContainsAny(s.name, ":='") { // literal text such as {a: 1}, not a field reference
			out = append(out, "{"+s.name+"}"...)
			continue
		}
		if err != nil {
			return nil, err
		}
		text := output.Text(reflect.ValueOf(v))
		if t.json {
			text = s.asJSON(v, text, typed)
		}
		out = append(out, text...)
	}
	return append(out, t.tail...), nil
}

// asJSON formats a field's value for its position in a JSON template. Text that is already valid
// JSON is inserted unchanged, so that {"n": {line}} can produce a number. If typed is set, the
// value comes from a CSV column, and text stays a string unless it is a JSON object, array or
// quoted string.
func (s slot) asJSON(v any, text string, typed bool) string {
	quoted := func() string {
		b, _ := rawjson.Marshal(text) // encoding a string cannot fail
		return string(b)
	}
	_, isString := v.(string)
	switch _, isList := v.([]any); {
	case s.inString:
		q := quoted()
		return q[1 : len(q)-1]
	case !s.member, s.list && json.Valid([]byte("["+text+"]")):
		return text
	case v == nil:
		return "null"
	case isList:
		b, _ := rawjson.Marshal(v) // cannot fail: v was decoded from JSON
		return string(b)
	case isString && (!json.Valid([]byte(text)) || typed && strings.IndexAny(text, `{["`) != 0):
		return quoted()
	}
	return text
}
