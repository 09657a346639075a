package fileformat

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/text/textfile"
)

// tableFormat is how Ottla's own connector reads CSV.
type tableFormat struct {
	options textfile.TableOptions
	typed   []connect.Field // the declared columns
	keys    []string
	times   Times

	// The schemas of the last file. Converters cache their work by a schema's address.
	value, key *connect.Schema
}

func newTableFormat(c connect.Config) (_ *tableFormat, err error) {
	t := &tableFormat{keys: c.List("key.fields"), options: textfile.TableOptions{
		Separator:   c.String("csv.delimiter"),
		HeaderLine:  int(c.Int("csv.first.line")),
		Names:       c.List("csv.columns"),
		KeepBadRows: true,
		Nulls:       c.List("csv.null.values"),
		DecimalMark: map[string]rune{"point": '.', "comma": ','}[c.String("csv.decimal.mark")],
		KeepSpaces:  c.String("csv.spaces") == "keep",
		TrimSpaces:  c.String("csv.spaces") == "trim",
		Types:       map[string]textfile.Type{textfile.AllColumns: textfile.Text},
	}}
	switch raw := c.Original()["csv.delimiter"]; {
	case raw == "\t", raw == `\t`, strings.EqualFold(t.options.Separator, "tab"):
		t.options.Separator = "\t"
	case raw == " ", strings.EqualFold(t.options.Separator, "space"):
		t.options.Separator = " "
	}
	if _, err := textfile.NewTable(nil, t.options); err != nil {
		return nil, invalid("csv.delimiter", "%v", err)
	}
	names := t.options.Names
	if len(slices.Compact(slices.Sorted(slices.Values(names)))) != len(names) {
		return nil, invalid("csv.columns", "a name is repeated")
	}
	for _, declaration := range c.List("csv.column.types") {
		i := strings.LastIndexByte(declaration, ':')
		name := strings.TrimSpace(declaration[:max(i, 0)])
		schema := namedSchema(strings.TrimSpace(declaration[i+1:]))
		if name == "" || schema == nil {
			return nil, invalid("csv.column.types",
				"invalid element %q: expected NAME:TYPE with one of string, boolean, int8, int16, int32, int64, "+
					"float32, float64, decimal(SCALE), date, time and timestamp", declaration)
		}
		if names != nil && textfile.Match(names, name) < 0 {
			return nil, invalid("csv.column.types", "%q is not in csv.columns", name)
		}
		t.typed = append(t.typed, connect.Field{Name: name, Schema: schema})
		t.options.Types[name] = cellType(schema)
	}
	for _, name := range t.keys {
		if names != nil && textfile.Match(names, name) < 0 {
			return nil, invalid("key.fields", "%q is not in csv.columns", name)
		}
	}
	t.times, err = NewTimes(c)
	return t, err
}

// namedSchema returns the optional schema of a type in csv.column.types, or nil.
func namedSchema(name string) *connect.Schema {
	name = strings.ToLower(name)
	if digits, ok := strings.CutPrefix(name, "decimal("); ok {
		if scale, err := strconv.ParseUint(strings.TrimSuffix(digits, ")"), 10, 8); err == nil {
			return connect.DecimalSchema(int(scale)).AsOptional()
		}
	}
	s := map[string]*connect.Schema{
		"date": connect.DateSchema(), "time": connect.TimeSchema(), "timestamp": connect.TimestampSchema(),
	}[name]
	if s != nil {
		return s.AsOptional()
	}
	if t := TypeNamed(name); t != 0 && t <= connect.TypeString {
		return &connect.Schema{Type: t, Optional: true}
	}
	return nil
}

func cellType(s *connect.Schema) textfile.Type {
	switch {
	case s.Type == connect.TypeBoolean:
		return textfile.Boolean
	case s.Type == connect.TypeString, IsTemporal(s):
		return textfile.Text
	}
	return textfile.Number
}

// table reads one CSV file.
type table struct {
	*tableFormat
	rows    *textfile.Table
	row     textfile.Row
	last    Entry
	keyFrom []int // the columns of the key
	started bool
}

func (t *tableFormat) open(in Input) (Reader, error) {
	options := t.options
	options.Options = in.Options
	rows, err := textfile.NewTable(in, options)
	return &table{tableFormat: t, rows: rows}, err
}

func (t *table) Next() (_ Entry, err error) {
	if t.row, err = t.rows.Next(); err != nil {
		return Entry{}, err
	}
	if !t.started {
		if err := t.start(); err != nil {
			return Entry{}, err
		}
	}
	t.last = Entry{Number: t.last.Number + 1, Line: t.row.Line, Parts: t.last.Parts[:0], Bad: t.row.Err}
	for i := 0; t.row.Err == nil && i < len(t.value.Fields); i++ {
		cell, _ := t.row.Verbatim(i)
		t.last.Parts = append(t.last.Parts, cell)
	}
	return t.last, nil
}

// start derives the schemas from the columns. A column that the config names gets that spelling.
func (t *table) start() error {
	t.started = true
	value := &connect.Schema{Type: connect.TypeStruct}
	key := &connect.Schema{Type: connect.TypeStruct}
	var names []string
	for _, c := range t.rows.Columns() {
		names = append(names, c.Name)
		value.Fields = append(value.Fields, connect.Field{
			Name:   c.Name,
			Schema: &connect.Schema{Type: connect.TypeString, Optional: true},
		})
	}
	for _, f := range t.typed {
		if i := textfile.Match(names, f.Name); i >= 0 { // the table has checked it
			value.Fields[i] = f
		}
	}
	for _, name := range t.keys {
		i := textfile.Match(names, name)
		if i < 0 {
			return fmt.Errorf("missing column %q, which key.fields names; the columns are %.300s",
				name, strings.Join(names, ", "))
		}
		value.Fields[i].Name = name
		t.keyFrom = append(t.keyFrom, i)
		key.Fields = append(key.Fields, value.Fields[i])
	}
	if !value.Equal(t.value) {
		t.value = value
		t.key = key
	}
	return nil
}

func (t *table) Record(r *connect.Record) error {
	value := connect.NewStruct(t.value)
	for i, f := range t.value.Fields {
		v, err := t.row.Value(i)
		if err != nil {
			return t.mismatch(i)
		}
		switch cell := v.(type) {
		case json.Number:
			if v, err = ParseNumber(f.Schema, string(cell)); err != nil {
				err = fmt.Errorf("%w; change the column's type in csv.column.types", err)
			}
		case string:
			if IsTemporal(f.Schema) {
				v = nil
				if strings.TrimSpace(cell) != "" {
					v, err = t.times.Parse(f.Schema, strings.TrimSpace(cell))
				}
			}
		}
		value.Values[i] = v
		if err != nil {
			return fmt.Errorf("column %q: %w", f.Name, err)
		}
	}
	r.ValueSchema = t.value
	r.Value = value
	if len(t.keyFrom) == 1 {
		r.KeySchema = t.key.Fields[0].Schema
		r.Key = value.Values[t.keyFrom[0]]
	} else if t.keyFrom != nil {
		key := connect.NewStruct(t.key)
		for i, column := range t.keyFrom {
			key.Values[i] = value.Values[column]
		}
		r.KeySchema = t.key
		r.Key = key
	}
	return DetachTimes(r, value)
}

// mismatch explains a cell of the current row that is not the number or boolean that was declared.
func (t *table) mismatch(column int) error {
	f := t.value.Fields[column]
	cell, _ := t.row.Verbatim(column)
	expected := "a number such as 1234.5"
	fix := ""
	switch mark := t.options.DecimalMark; {
	case f.Schema.Type == connect.TypeBoolean:
		expected = "true or false"
	case mark == ',':
		expected = "a number such as 1.234,5 (csv.decimal.mark is comma)"
	case mark == '.':
		expected = "a number such as 1,234.5 (csv.decimal.mark is point)"
	case strings.ContainsAny(cell, "0123456789"):
		expected += ", without thousands separators"
		fix = "set csv.decimal.mark=point to read 1,234.5 or csv.decimal.mark=comma to read 1.234,5; otherwise "
	}
	return fmt.Errorf(
		"column %q: invalid value %.40q: expected %s; %sadd the value to csv.null.values, or change the column's type in csv.column.types",
		f.Name, cell, expected, fix)
}
