package directory

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/fileformat"
	"ottla.dev/ottla/internal/text/textfile"
)

// spoolFormat is how the SpoolDir CSV connector reads files.
type spoolFormat struct {
	config           connect.Config
	dialect          dialect
	times            fileformat.Times
	header, generate bool
	key, value       *connect.Schema // if they are generated: those of the last file
	stamp            int             // the field with the record's timestamp, or -1
}

// spoolRows reads one file.
type spoolRows struct {
	*spoolFormat
	in       fileformat.Input
	lines    *textfile.Lines
	line     int   // the number of lines read
	before   int   // the lines that do not count in an offset
	fields   []int // of the value, by column; -1 for a column that is not used
	columns  int   // the cells that a row may have
	keyFrom  []int // the fields of the value that form the key
	row      row
	fileTime time.Time
}

func (f *spoolFormat) open(in fileformat.Input) (fileformat.Reader, error) {
	lines, err := textfile.NewLines(in, in.Options)
	if err != nil {
		return nil, err
	}
	r := &spoolRows{spoolFormat: f, in: in, lines: lines, before: int(f.config.Int("csv.skip.lines"))}
	if f.config.String("timestamp.mode") == "FILE_TIME" {
		r.fileTime = time.UnixMilli(in.Modified / 1e6)
	}
	return r, nil
}

// readRow reads the next row that is not an empty line, and returns the number of its first line.
func (r *spoolRows) readRow() (first int, _ error) {
	r.row = row{cells: r.row.cells[:0], null: r.row.null[:0]}
	for size := 0; ; {
		text, err := r.lines.Next()
		if errors.Is(err, io.EOF) && first > 0 {
			return 0, fmt.Errorf("line %d has a quote that is never closed", first)
		} else if err != nil {
			return 0, err
		}
		r.line++
		if first == 0 {
			// In a table of one column, a blank line is a cell.
			blank := len(text) == 0 || r.dialect.separator != ' ' && len(bytes.Trim(text, " ")) == 0
			if r.fields == nil && r.line <= r.before || blank && len(r.fields) != 1 {
				continue
			}
			first = r.line
		}
		if size += len(text); size > r.in.Options.MaxRecord {
			return 0, fmt.Errorf("line %d starts a row of more than %d bytes: close its quote, or raise max.line.bytes",
				first, r.in.Options.MaxRecord)
		}
		if r.dialect.scan(&r.row, []rune(string(text))) {
			return first, nil
		}
	}
}

func (r *spoolRows) Next() (fileformat.Entry, error) {
	first, err := r.readRow()
	if err == nil && r.fields == nil {
		if err = r.start(); err == nil && r.header {
			r.before++
			first, err = r.readRow()
		}
	}
	e := fileformat.Entry{Number: int64(r.line - r.before), Line: first, Parts: r.row.cells}
	misfit := len(r.row.cells) < len(r.fields) || r.hasCellsBeyond(r.columns)
	if r.dialect.keepsEscape && r.row.escaped && (r.row.keptEscape || r.row.doubled || misfit) {
		e.Bad = errors.New("ambiguous backslashes: they may be escapes or text; " +
			"set csv.escape.char=0 to keep them all, or csv.escape.char=92 to drop them")
	}
	return e, err
}

// start matches the columns with the fields, given the first row.
func (r *spoolRows) start() error {
	var names []string
	switch {
	case r.header:
		names = r.row.cells
	case r.generate:
		for i := range r.row.cells {
			names = append(names, fmt.Sprintf("column%02d", i+1))
		}
	default:
		for _, f := range r.value.Fields {
			names = append(names, f.Name)
		}
	}
	if len(names) > textfile.MaxColumns {
		return fmt.Errorf("too many columns: the limit is %d", textfile.MaxColumns)
	}
	if r.generate {
		r.generateSchemas(names)
	}
	r.fields = []int{}
	for _, name := range names {
		r.fields = append(r.fields, r.value.Index(name))
	}
	// Without a header, only the first row shows whether the schema leaves out the last columns on purpose.
	r.columns = max(len(names), len(r.row.cells))
	if r.hasCellsBeyond(len(names)) {
		r.in.Options.Warn(fmt.Errorf("the first row has %d cells, and value.schema has fields for only the first %d",
			r.columns, len(names)))
	}
	for i, f := range r.value.Fields {
		if slices.Contains(r.fields, i) {
			continue
		}
		missing := fmt.Errorf("missing column %q of value.schema; the columns are %.300s",
			f.Name, strings.Join(names, ", "))
		if !f.Schema.Optional && f.Schema.Default == nil {
			return missing
		}
		r.in.Options.Warn(missing)
	}
	for _, f := range r.key.Fields {
		r.keyFrom = append(r.keyFrom, r.value.Index(f.Name))
	}
	return nil
}

func (r *spoolRows) generateSchemas(names []string) {
	key := &connect.Schema{Type: connect.TypeStruct, Name: r.config.String("schema.generation.key.name")}
	value := &connect.Schema{Type: connect.TypeStruct, Name: r.config.String("schema.generation.value.name")}
	text := &connect.Schema{Type: connect.TypeString, Optional: true}
	for _, name := range names {
		if value.Index(name) >= 0 {
			r.in.Options.Warn(fmt.Errorf("duplicate column %.40q: only the last one is used", name))
		} else {
			value.Fields = append(value.Fields, connect.Field{Name: name, Schema: text})
		}
	}
	for _, name := range r.config.List("schema.generation.key.fields") {
		if value.Index(name) < 0 {
			r.in.Options.Warn(fmt.Errorf("missing column %q of schema.generation.key.fields: the key is without it",
				name))
		} else {
			key.Fields = append(key.Fields, connect.Field{Name: name, Schema: text})
		}
	}
	if !value.Equal(r.value) || !key.Equal(r.key) {
		r.key = key
		r.value = value
	}
}

func (r *spoolRows) Record(out *connect.Record) (err error) {
	if len(r.row.cells) < len(r.fields) {
		return fmt.Errorf("too few cells: the row has %d, and there are %d columns", len(r.row.cells), len(r.fields))
	}
	if r.hasCellsBeyond(r.columns) {
		return fmt.Errorf("too many cells: the row has %d, and there are %d columns; quote cells with a separator",
			len(r.row.cells), r.columns)
	}
	key := connect.NewStruct(r.key)
	value := connect.NewStruct(r.value)
	for column, i := range r.fields {
		if i < 0 {
			continue
		}
		value.Values[i], err = r.cell(r.value.Fields[i].Schema, r.row.cells[column], r.row.null[column])
		if err != nil {
			return fmt.Errorf("column %q: %w", r.value.Fields[i].Name, err)
		}
	}
	for i, from := range r.keyFrom {
		key.Values[i] = value.Values[from]
	}
	out.Timestamp = r.fileTime
	if r.stamp >= 0 {
		out.Timestamp, _ = exactvalue.StandIn(value.Values[r.stamp]).(time.Time) // the field is required
	}
	out.KeySchema = r.key
	out.Key = key
	out.ValueSchema = r.value
	out.Value = value
	return fileformat.DetachTimes(out, value)
}

// hasCellsBeyond reports whether the row has text after its first n cells. A trailing separator is none.
func (r *spoolRows) hasCellsBeyond(n int) bool {
	rest := r.row.cells[min(n, len(r.row.cells)):]
	return slices.ContainsFunc(rest, func(cell string) bool { return strings.TrimSpace(cell) != "" })
}

func (r *spoolRows) cell(s *connect.Schema, text string, null bool) (any, error) {
	switch {
	case !null && s.Type == connect.TypeString:
		return text, nil
	case text == "" && s.Optional:
		return nil, nil //nolint:nilnil // null
	case text == "":
		return nil, errors.New("the cell is empty, but the field is not optional")
	case s.Type == connect.TypeBoolean:
		return fileformat.ParseBoolean(strings.TrimSpace(text))
	case fileformat.IsTemporal(s):
		return r.times.Parse(s, strings.TrimSpace(text))
	}
	return fileformat.ParseNumber(s, strings.TrimSpace(text))
}
