package output

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/text/rawjson"
	"ottla.dev/ottla/internal/text/yamltext"
)

// Format is the value of the -o flag. The zero value is the text format.
type Format struct {
	kind   string // text (or ""), wide, json, yaml or layout
	layout Layout
}

// Set parses the value of the -o flag. Together with String and Type, it implements pflag.Value.
func (f *Format) Set(word string) error {
	switch {
	case slices.Contains([]string{"text", "wide", "json", "yaml"}, word):
		f.kind = word
	case strings.Contains(word, "{"):
		f.kind = "layout"
		f.layout = parseLayout(word)
	default:
		return errors.New("expected text, wide, json, yaml, or a layout with field names in braces")
	}
	return nil
}

func (f *Format) String() string {
	return cmp.Or(f.kind, "text")
}

func (*Format) Type() string { return "form" }

// IsText reports whether the format is a human-readable table (text or wide).
func (f *Format) IsText() bool { return f.kind == "" || f.kind == "text" || f.kind == "wide" }

// Print writes items, which must be a slice of structs, to w.
func (f *Format) Print(w io.Writer, items any) error {
	all := reflect.ValueOf(items)
	if f.IsText() {
		if all.Len() == 0 && IsTerminal(w) {
			fmt.Fprintln(w, "none")
			return nil
		}
		printTables(w, all, f.kind == "wide")
		return nil
	}
	if err := f.layout.check(all.Type().Elem()); err != nil {
		return err
	}
	var line []byte
	for i := range all.Len() {
		var err error
		if line, err = f.Append(line[:0], all.Index(i)); err != nil {
			return err
		}
		if _, err := w.Write(line); err != nil {
			return err
		}
	}
	return nil
}

// PrintPartial prints the items of a partial result and returns err. If err is not nil and there
// are no items, it prints nothing.
func (f *Format) PrintPartial(w io.Writer, items any, err error) error {
	if err != nil && reflect.ValueOf(items).Len() == 0 {
		return err
	}
	return errors.Join(f.Print(w, items), err)
}

// Append appends one item to dst in a machine-readable format: a JSON line, a YAML list element, or
// a layout.
func (f *Format) Append(dst []byte, item reflect.Value) ([]byte, error) {
	if f.kind == "layout" {
		return f.layout.append(dst, item), nil
	}
	object, err := rawjson.Marshal(item.Interface())
	if err != nil {
		return nil, fmt.Errorf("BUG: cannot encode %s as JSON: %w", item.Type(), err)
	}
	if f.kind == "yaml" {
		list, err := yamltext.FromJSON(json.NewDecoder(strings.NewReader("[" + string(object) + "]")))
		if err != nil {
			return nil, err
		}
		return yamltext.Append(dst, list)
	}
	return append(append(dst, object...), '\n'), nil
}

// Check returns an *UnknownFieldError if the format is a layout that names a field that items
// of type t do not have. Print checks this too; a long-running command calls Check first.
func (f *Format) Check(t reflect.Type) error { return f.layout.check(t) }
