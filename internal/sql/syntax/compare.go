package syntax

import (
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// Definition returns a text that is equal for two CREATE statements if they differ after the name only in spaces,
// comments and the case of reserved words. The case of other words is kept, because it may be that of a column.
func (s Statement) Definition() string {
	tokens, _, _ := lex(s.Source[s.Name.End:s.End]) // the statement has been parsed
	var words []string
	for _, t := range tokens {
		switch {
		case t.kind == endToken:
		case t.kind == wordToken && slices.Contains(reserved, t.key):
			words = append(words, t.key)
		case t.kind == stringToken:
			words = append(words, "text"+strconv.Quote(t.text))
		case t.kind == quotedToken:
			words = append(words, strconv.Quote(t.text))
		default:
			words = append(words, t.text)
		}
	}
	return strings.Join(words, " ")
}

// WithOption returns the text of a CREATE MATERIALIZED VIEW with a further, last option, such as "partitions = 1".
func (s Statement) WithOption(option string) string {
	if n := len(s.Options); n > 0 {
		end := s.Options[n-1].Value.End
		return s.Source[s.Start:end] + ", " + option + s.Source[end:s.End]
	}
	return s.Source[s.Start:s.optionsAt] + "WITH (" + option + ") " + s.Source[s.optionsAt:s.End]
}

// Tables returns the sorted names that the statement's query has in FROM, at any depth. They include those that WITH
// defines, because such a name may also be that of a topic which its own definition reads.
func (s Statement) Tables() []string {
	var tables []string
	walk(reflect.ValueOf(s.Query), func(node any) {
		if table, ok := node.(Table); ok && table.Kind == Topic {
			tables = append(tables, table.Name.Text)
		}
	})
	slices.Sort(tables)
	return slices.Compact(tables)
}

// walk calls visit for each struct of a tree. Reflection keeps it complete when the tree gets a new kind of node.
func walk(v reflect.Value, visit func(node any)) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		walk(v.Elem(), visit)
	case reflect.Slice:
		for i := range v.Len() {
			walk(v.Index(i), visit)
		}
	case reflect.Struct:
		visit(v.Interface())
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				walk(v.Field(i), visit)
			}
		}
	}
}
