package output

import (
	"cmp"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"ottla.dev/ottla/internal/text/human"
)

// field describes a struct field that is printed in a table.
type field struct {
	index int
	name  string // the JSON name
	head  string // the column heading
	rows  string // the row prefix in a pipe if the field is a nested table, otherwise ""
}

// uncounted ends the show tag of a nested table that has no column with its number of rows.
const uncounted = ",uncounted"

// fieldsOf returns the fields of struct type t that are printed as a column or as a nested table.
func fieldsOf(t reflect.Type, wide bool) (fields []field) {
	for i := range t.NumField() {
		f := t.Field(i)
		show := f.Tag.Get("show")
		if !f.IsExported() || show == "-" || show == "wide" && !wide {
			continue
		}
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		rows, _ := strings.CutPrefix(strings.TrimSuffix(show, uncounted), "rows=")
		if show == "wide" || show == "if-set" {
			rows = ""
		}
		fields = append(fields, field{i, name, cmp.Or(f.Tag.Get("head"), name), rows})
	}
	return fields
}

// printTables prints items as a single table or, if they have nested tables, prints each item
// followed by its nested tables.
func printTables(w io.Writer, items reflect.Value, wide bool) {
	fields := fieldsOf(items.Type().Elem(), wide)
	if !slices.ContainsFunc(fields, func(f field) bool { return f.rows != "" }) {
		header, lines := table(items, wide)
		Table(w, header, lines)
		return
	}
	plain := slices.ContainsFunc(fields, func(f field) bool { return f.rows == "" })
	first := 0 // of the items that have not been printed
	for i := range items.Len() {
		item := items.Index(i)
		if i < items.Len()-1 && IsTerminal(w) && isOneLine(item, fields) {
			continue
		}
		name := ""
		if plain {
			header, lines := table(items.Slice(first, i+1), wide)
			first = i + 1
			name = lines[len(lines)-1][0]
			printSection(w, fields[0].name, header, lines)
		}
		for _, f := range fields {
			if f.rows == "" {
				continue
			}
			header, lines := table(item.Field(f.index), wide)
			if plain {
				header = append([]string{fields[0].head}, header...)
				for i := range lines {
					lines[i] = append([]string{name}, lines[i]...)
				}
			}
			printSection(w, f.rows, header, lines)
		}
	}
}

// isOneLine reports whether all nested tables of an item are uncounted and empty. Such items share their headings, so
// that the 100 equal tables of a verification take 101 lines and not 300.
func isOneLine(item reflect.Value, fields []field) bool {
	return !slices.ContainsFunc(fields, func(f field) bool {
		isUncounted := strings.HasSuffix(item.Type().Field(f.index).Tag.Get("show"), uncounted)
		return f.rows != "" && (!isUncounted || item.Field(f.index).Len() > 0)
	})
}

// printSection prints one of several tables. In a pipe, each row starts with the table's name.
func printSection(w io.Writer, name string, header []string, lines [][]string) {
	if len(lines) == 0 {
		return
	}
	if IsTerminal(w) {
		Table(w, header, lines)
		fmt.Fprintln(w)
		return
	}
	for i := range lines {
		lines[i] = append([]string{name}, lines[i]...)
	}
	Table(w, header, lines)
}

// table converts a slice of structs to a header and rows of cells. The cell for a nested table
// contains its number of rows.
func table(items reflect.Value, wide bool) (header []string, lines [][]string) {
	fields := slices.DeleteFunc(fieldsOf(items.Type().Elem(), wide), func(f field) bool {
		return isUnset(items, f) || strings.HasSuffix(items.Type().Elem().Field(f.index).Tag.Get("show"), uncounted)
	})
	for _, f := range fields {
		header = append(header, f.head)
	}
	for i := range items.Len() {
		var line []string
		for _, f := range fields {
			v := items.Index(i).Field(f.index)
			cell := Text(v)
			if f.rows != "" {
				cell = strconv.Itoa(v.Len())
			}
			line = append(line, human.OrDash(Escape(cell)))
		}
		lines = append(lines, line)
	}
	return header, lines
}

// isUnset reports whether a field has the tag show:"if-set" and no item has a value for it.
func isUnset(items reflect.Value, f field) bool {
	if items.Type().Elem().Field(f.index).Tag.Get("show") != "if-set" {
		return false
	}
	for i := range items.Len() {
		if !items.Index(i).Field(f.index).IsZero() {
			return false
		}
	}
	return true
}

// Table prints aligned columns with a header on a terminal. In a pipe it prints tab-separated
// columns without a header, for tools such as cut.
func Table(w io.Writer, header []string, lines [][]string) {
	if !IsTerminal(w) {
		for _, l := range lines {
			fmt.Fprintln(w, strings.Join(l, "\t"))
		}
		return
	}
	if len(lines) == 0 {
		return
	}
	head := make([]string, len(header))
	for i, name := range header {
		head[i] = strings.ToUpper(strings.NewReplacer("_per_s", "/s", "_", " ").Replace(name))
	}
	aligned := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	for _, l := range append([][]string{head}, lines...) {
		fmt.Fprintln(aligned, strings.Join(l, "\t"))
	}
	_ = aligned.Flush() // write errors are ignored, as above
}
