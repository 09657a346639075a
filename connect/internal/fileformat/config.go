package fileformat

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/configdef"
	"ottla.dev/ottla/internal/text/textfile"
)

// Def declares the properties that New reads.
func Def() connect.ConfigDef {
	return slices.Concat(grouped("Records", []connect.Property{
		{
			Name: "format", Default: "auto", Values: []string{"auto", "csv", "jsonl", "json", "lines"},
			Doc: "The format of the files. `auto` chooses by the extension: `.csv` and `.tsv`, `.jsonl` and `.ndjson`, or `.json`.",
		},
		CharsetProperty("file.charset"),
		{
			Name: "key.fields",
			Type: connect.PropertyList,
			Doc:  "The column or top-level member whose value is the key. Several form a struct or an object. Without any, the key is null.",
		},
	}...), grouped("CSV", slices.Concat([]connect.Property{
		{
			Name: "csv.delimiter",
			Doc:  "One character, `tab` or `space`. By default a comma, semicolon, tab or vertical bar is detected.",
		},
		{Name: "csv.columns", Type: connect.PropertyList, Doc: "The column names of files that have no header."},
		{
			Name:  "csv.first.line",
			Type:  connect.PropertyInt,
			Check: connect.AtLeast(1),
			Doc: "The number of the line with the header, or with `csv.columns` of the first row. " +
				"By default titles above the header are detected.",
		},
		{
			Name: "csv.column.types",
			Type: connect.PropertyList,
			Doc: "Types by column, such as `id:int64,price:decimal(2),day:date`. Other columns are strings. " +
				"The types are `int8` to `int64`, `float32`, `float64`, `decimal(SCALE)`, `boolean`, `date`, " +
				"`time` and `timestamp`.",
		},
		{Name: "csv.null.values", Type: connect.PropertyList, Doc: "The cells that mean null, such as `NULL,n/a`."},
		{
			Name:   "csv.decimal.mark",
			Values: []string{"point", "comma"},
			Doc:    "Allows numbers with this decimal mark and with thousands separators, such as `1.234,5` for `comma`.",
		},
		{
			Name:    "csv.spaces",
			Default: "auto",
			Values:  []string{"auto", "keep", "trim"},
			Doc:     "The spaces around unquoted cells. `auto` trims them if the header has a space at every delimiter.",
		},
	}, TimeDef("", "Java date patterns, such as `dd.MM.yyyy`, that are tried in order before ISO 8601."))...))
}

// TimeDef declares the properties that NewTimes reads, with the default and the description of the formats.
func TimeDef(formats, doc string) connect.ConfigDef {
	return connect.ConfigDef{
		{Name: "parser.timestamp.date.formats", Type: connect.PropertyList, Default: formats, Doc: doc},
		{
			Name:    "parser.timestamp.timezone",
			Default: "UTC",
			Doc:     "The time zone of timestamps that name none, such as `Europe/Paris`.",
		},
		configdef.Flag(truncateProperty, "false",
			"Whether a time loses its digits beyond milliseconds, and a date its time of day. Otherwise the time has an "+
				"[exact value](../capture-reference.md#exact-values), and the date is an error."),
	}
}

const truncateProperty = "ottla.truncate.times"

// EarlierDefaults returns the earlier defaults of the properties of Def and TimeDef.
func EarlierDefaults() []connect.EarlierDefault {
	hasTimes := func(c connect.Config) bool {
		types := strings.ToLower(c.Original()["csv.column.types"] + c.Original()["value.schema"])
		return strings.Contains(types, "time") || strings.Contains(types, "date")
	}
	return []connect.EarlierDefault{{
		Version: 1, Property: truncateProperty, Value: "true", Applies: hasTimes,
		Risk: "a time loses its digits beyond milliseconds, and a date its time of day",
	}}
}

// CharsetProperty declares a property that names the encoding of files.
func CharsetProperty(name string) connect.Property {
	return connect.Property{
		Name: name,
		Doc: "The encoding, such as `windows-1251`. The default is UTF-8. " +
			"A byte-order mark of UTF-8 or UTF-16 takes precedence.",
		Check: func(value string) error {
			if strings.EqualFold(value, textfile.Binary) {
				return errors.New("the files must be text")
			}
			_, err := textfile.NewLines(nil, textfile.Options{Encoding: EncodingName(value)})
			return err
		},
	}
}

// EncodingName returns the name that package textfile has for a charset of Java.
func EncodingName(charset string) string {
	if strings.EqualFold(charset, "US-ASCII") || strings.EqualFold(charset, "ASCII") {
		return "utf-8"
	}
	return charset
}

// New returns the function that opens a file in the format that the properties of Def describe. Its error is a
// connect.Problem.
func New(c connect.Config) (func(Input) (Reader, error), error) {
	table, err := newTableFormat(c)
	if err != nil {
		return nil, err
	}
	format := c.String("format")
	keys := c.List("key.fields")
	if format == "lines" && len(keys) > 0 {
		return nil, invalid("key.fields", "must not be set with format=lines, because lines have no fields")
	}
	return func(in Input) (Reader, error) {
		kind := format
		if kind == "auto" {
			kind = map[string]string{
				".csv": "csv", ".tsv": "csv", ".jsonl": "jsonl", ".ndjson": "jsonl", ".json": "json",
			}[in.Extension]
		}
		switch kind {
		case "csv":
			return table.open(in)
		case "jsonl":
			return newJSONLines(in, keys)
		case "json":
			return newJSONValues(in, keys)
		case "lines":
			return NewLines(in)
		}
		return nil, fmt.Errorf("unknown format for the extension %q: set the property format", in.Extension)
	}, nil
}

// Remedies returns the properties of Def that resolve each kind of problem with a file.
func Remedies() map[textfile.Remedy]string {
	return map[textfile.Remedy]string{
		textfile.SetSeparator:   "csv.delimiter",
		textfile.SetHeaderLine:  "csv.first.line",
		textfile.SetSpaces:      "csv.spaces",
		textfile.SetDecimalMark: "csv.decimal.mark",
		textfile.SetColumnType:  "csv.column.types, csv.null.values or csv.decimal.mark",
	}
}

func invalid(property, format string, a ...any) error {
	return connect.Problem{Property: property, Message: fmt.Sprintf(format, a...)}
}

func grouped(group string, def ...connect.Property) connect.ConfigDef {
	return configdef.Group(group, def)
}
