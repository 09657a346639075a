package recordcmd

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/text/textfile"
)

// inputFlags holds the flags that control how standard input is parsed into records.
type inputFlags struct {
	registry         registryCoding
	input, separator string
	key, value       string // layouts; "" keeps the key or value of the input
	keyAs, valueAs   string
	null             string
	nulls            bool // --null is set, possibly to ""
	encoding         string
	arrays           string
	csv              csvFlags

	live bool // the input is a pipe or a terminal, which may pause

	parquet *parquetFile
}

// csvFlags holds the flags that override the auto-detected CSV settings.
type csvFlags struct {
	types, nulls []string
	headerLine   int
	decimalMark  string
	keepSpaces   bool
	trimSpaces   bool
}

// lookAheadWait limits how long the first record from a pipe or terminal is delayed while more
// input is read to detect its format.
const lookAheadWait = 500 * time.Millisecond

// An input returns the next record and the fields that layouts can refer to. It returns io.EOF at
// the end.
type input func() (r *kgo.Record, fields fieldSource, err error)

// newInput returns a function that reads the next record and applies the layouts and serialization
// formats to it.
func newInput(h command.Host, f inputFlags) (func() (*kgo.Record, error), error) {
	keyAs, err := newCoding(h, "key-as", f.keyAs, f.registry)
	if err != nil {
		return nil, err
	}
	valueAs, err := newCoding(h, "value-as", f.valueAs, f.registry)
	if err != nil {
		return nil, err
	}
	key := parseTemplate(f.key, f.input)
	value := parseTemplate(f.value, f.input)
	next, err := f.open(h, valueAs, keyAs.isText() || valueAs.isText() || key.isJSON() || value.isJSON())
	if err != nil {
		return nil, command.UsageError(err)
	}
	if f.input == "json" && value == nil && valueAs.kind == "json" {
		valueAs = coding{} // the reader has validated the value
	}
	return func() (*kgo.Record, error) {
		r, fields, err := next()
		if err != nil {
			return nil, withRemedy(err)
		}
		if f.nulls && string(r.Value) == f.null && f.input != "csv" { // in CSV, --null applies only to the result of --value
			r.Value = nil
		}
		if key != nil {
			if r.Key, err = key.fill(fields); err != nil {
				return nil, fmt.Errorf("--key: %w", withRemedy(err))
			}
		}
		if value != nil && r.Value != nil {
			if r.Value, err = value.fill(fields); err != nil {
				return nil, fmt.Errorf("--value: %w", withRemedy(err))
			}
		}
		if f.nulls && string(r.Value) == f.null && value != nil {
			r.Value = nil
		}
		if r.Key, err = keyAs.write(r.Key); err != nil {
			return nil, fmt.Errorf("invalid key: %w", err)
		}
		if r.Value, err = valueAs.write(r.Value); err != nil {
			return nil, fmt.Errorf("invalid value: %w", err)
		}
		return r, nil
	}, nil
}

// withRemedy adds a hint to an input error or warning, naming the flag that resolves it.
func withRemedy(err error) error {
	var p *textfile.Problem
	if !errors.As(err, &p) || p.Remedy == textfile.NoRemedy {
		return err
	}
	return fmt.Errorf("%w; %s", err, map[textfile.Remedy]string{
		textfile.SetEncoding:   "--encoding specifies the encoding, such as windows-1252 or utf-16le",
		textfile.SetSeparator:  "--separator specifies the separator",
		textfile.SetHeaderLine: "--header-line specifies the line with the column names",
		textfile.SetColumnType: fmt.Sprintf(
			"use --column-type '%s=TYPE' to set the type (text, number or boolean), or --null-cell to specify the text that means null",
			p.Column),
		textfile.SetDecimalMark: "use --decimal-mark ',' to read numbers such as 1.234,5, " +
			"or --decimal-mark '.' to read numbers such as 1,234.5",
		textfile.SetArrays: "--json-array split writes a record for each element, " +
			"and --json-array keep writes the whole array as one record",
		textfile.SetSpaces: "--keep-spaces keeps the spaces, and --trim-spaces removes them without this warning",
		textfile.SetBinary: "--encoding binary splits the input at each newline (LF) and leaves the bytes unchanged",
	}[p.Remedy])
}

// isRegularFile reports whether in is a file on disk, which never pauses.
func isRegularFile(in io.Reader) bool {
	f, ok := in.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode().IsRegular()
}

// open returns the reader for the input format. If text is set, lines must be valid text, because
// they become JSON.
func (f *inputFlags) open(h command.Host, valueAs coding, text bool) (input, error) {
	o := textfile.Options{Encoding: f.encoding, Warn: func(err error) { h.Warn("%v", withRemedy(err)) }}
	if f.live {
		o.Wait = lookAheadWait
	}
	separator := strings.ReplaceAll(f.separator, `\t`, "\t")
	arrays, ok := map[string]textfile.Arrays{
		"auto": textfile.AutoArrays, "split": textfile.SplitArrays, "keep": textfile.KeepArrays,
	}[cmp.Or(f.arrays, "auto")]
	switch c := f.csv; {
	case !ok:
		return nil, fmt.Errorf("invalid --json-array %q: expected auto, split or keep", f.arrays)
	case f.input != "csv" &&
		(c.types != nil || c.nulls != nil || c.headerLine != 0 || c.decimalMark != "" || c.keepSpaces || c.trimSpaces):
		return nil, errors.New(
			"--column-type, --null-cell, --header-line, --decimal-mark, --keep-spaces and --trim-spaces need --input csv")
	case c.keepSpaces && c.trimSpaces:
		return nil, errors.New("--keep-spaces and --trim-spaces are mutually exclusive")
	}
	if f.input != "parquet" && f.encoding != "binary" {
		h.In = &parquetGuard{Reader: h.In}
	}
	switch f.input {
	case "parquet":
		if h.Services == nil {
			return nil, errors.New(
				"--input parquet: this binary was built without Parquet (-tags core); use the full build")
		}
		if f.encoding != "" || separator != "" {
			return nil, errors.New("--encoding and --separator do not apply to --input parquet; --key chooses the key")
		}
		return f.parquet.rows(h), nil
	case "lines":
		o.KeepInvalid = !text
		in, err := textfile.NewLines(h.In, o)
		return lines(in, separator), err
	case "json":
		if arrays == textfile.AutoArrays && valueAs.kind == "schema" && valueAs.fields == nil && f.value == "" {
			arrays = textfile.KeepArrays // the schema describes an array
		}
		in, err := textfile.NewValues(h.In, o, arrays)
		return jsonValues(in), err
	case "records":
		in, err := textfile.NewValues(h.In, o, arrays)
		return records(in), err
	case "csv":
		if utf8.RuneCountInString(separator) > 1 {
			return nil, fmt.Errorf("invalid --separator %q: a CSV separator must be one character", f.separator)
		}
		table, err := f.csv.options()
		if err != nil {
			return nil, err
		}
		table.Options = o
		table.Separator = separator
		if f.value == "" {
			table.Schema = valueAs.fields
		}
		in, err := textfile.NewTable(h.In, table)
		return rows(in, f.value == ""), err
	}
	return nil, fmt.Errorf("invalid --input %q: expected lines, json, csv, parquet or records", f.input)
}

func (c *csvFlags) options() (o textfile.TableOptions, err error) {
	o = textfile.TableOptions{
		HeaderLine: c.headerLine,
		Nulls:      c.nulls,
		KeepSpaces: c.keepSpaces,
		TrimSpaces: c.trimSpaces,
		Types:      map[string]textfile.Type{},
	}
	switch c.decimalMark {
	case "":
	case ".", ",":
		o.DecimalMark = rune(c.decimalMark[0])
	default:
		return o, fmt.Errorf("invalid --decimal-mark %q: expected a period ('.') or a comma (',')", c.decimalMark)
	}
	if c.headerLine < 0 {
		return o, fmt.Errorf("invalid --header-line %d: line numbers start at 1", c.headerLine)
	}
	for _, word := range c.types {
		column := textfile.AllColumns
		name := word
		if i := strings.LastIndexByte(word, '='); i >= 0 {
			column = word[:i]
			name = word[i+1:]
		}
		if o.Types[column], err = textfile.ParseType(name); err != nil {
			return o, fmt.Errorf("--column-type: %w", err)
		}
	}
	return o, nil
}

func lines(in *textfile.Lines, separator string) input {
	return func() (*kgo.Record, fieldSource, error) {
		for {
			text, err := in.Next()
			if err != nil {
				return nil, nil, err
			}
			r := &kgo.Record{Value: text}
			ok := true
			if separator != "" {
				r.Key, r.Value, ok = bytes.Cut(text, []byte(separator))
			}
			switch {
			case ok:
				return r, line(text), nil
			case len(bytes.TrimSpace(text)) > 0: // a blank line has neither key nor value
				return nil, nil, fmt.Errorf("missing separator %q between key and value", separator)
			}
		}
	}
}

func jsonValues(in *textfile.Values) input {
	return func() (*kgo.Record, fieldSource, error) {
		text, err := in.Next()
		return &kgo.Record{Value: text}, &jsonFields{text: text}, err
	}
}

// rows returns an input with one record per CSV row. If object is set, the value is the row as a
// JSON object.
func rows(in *textfile.Table, object bool) input {
	var names []string
	size := 0 // size of the previous object, as a capacity hint
	return func() (*kgo.Record, fieldSource, error) {
		row, err := in.Next()
		if err != nil {
			return nil, nil, err
		}
		for _, c := range in.Columns()[len(names):] {
			names = append(names, c.Name)
		}
		value := make([]byte, 0, min(size, 1<<10))
		if object {
			value, err = row.AppendJSON(value)
			size = len(value)
		}
		return &kgo.Record{Value: value}, rowFields{row, names}, err
	}
}
