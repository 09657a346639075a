package directory

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/configdef"
	"ottla.dev/ottla/connect/internal/fileformat"
)

// spoolDef defines the properties that all SpoolDir connectors have.
func spoolDef() connect.ConfigDef {
	return slices.Concat(commonDef(true), grouped("Files", []connect.Property{
		{
			Name:    "processing.file.extension",
			Default: ".PROCESSING",
			Check: func(suffix string) error {
				if strings.ContainsRune(suffix, filepath.Separator) {
					return errors.New("it must not contain a slash")
				}
				return nil
			},
			Doc: "What is appended to the name of a file for the marker that keeps other connectors from it.",
		},
		configdef.Ignored("cleanup.policy.maintain.relative.path", "Subdirectories of `input.path` are never removed."),
		{Name: "task.partitioner", Ignored: true, Doc: "Files are divided by name."},
		{Name: "batch.size", Type: connect.PropertyInt, Ignored: true, Doc: "Records are passed on as they are read."},
		{Name: "file.buffer.size.bytes", Type: connect.PropertyInt, Ignored: true, Doc: "The buffer has a fixed size."},
	}...))
}

func spoolTextDef() connect.ConfigDef {
	return slices.Concat(spoolDef(), grouped("Records", fileformat.CharsetProperty("file.charset"),
		connect.Property{Name: "timestamp.mode", Ignored: true, Doc: "As in Java, records get the current time."}))
}

func spoolCSVDef() connect.ConfigDef {
	const model = "com.github.jcustenborder.kafka.connect.model."
	character := func(name, code, doc string) connect.Property {
		return connect.Property{
			Name:    name,
			Type:    connect.PropertyInt,
			Default: code,
			Check:   connect.AtLeast(0),
			Doc:     doc,
		}
	}
	return slices.Concat(spoolDef(), grouped("Records", slices.Concat([]connect.Property{
		{Name: "key.schema", Doc: "The schema of the key, as JSON. Its fields are copied from the value."},
		{Name: "value.schema", Doc: "The schema of the value, as JSON."},
		configdef.Flag("schema.generation.enabled", "false",
			"Unless both schemas are set, derives them from each file, with an optional string for each column."),
		{Name: "schema.generation.key.fields", Type: connect.PropertyList, Doc: "The columns of a generated key."},
		{Name: "schema.generation.key.name", Default: model + "Key", Doc: "The name of a generated key schema."},
		{Name: "schema.generation.value.name", Default: model + "Value", Doc: "The name of a generated value schema."},
		{
			Name:    "timestamp.mode",
			Default: "PROCESS_TIME",
			Values:  []string{"FIELD", "FILE_TIME", "PROCESS_TIME"},
			Doc:     "The timestamp of a record: `timestamp.field`, the file's modification time, or the current time.",
		},
		{Name: "timestamp.field", Doc: "A required Timestamp field of `value.schema`."},
	}, fileformat.TimeDef("yyyy-MM-dd'T'HH:mm:ss,yyyy-MM-dd' 'HH:mm:ss",
		"Java date patterns, which are tried in order."))...), grouped("CSV", []connect.Property{
		configdef.Flag("csv.first.row.as.header", "false",
			"Whether the first row has the column names. Otherwise the columns are the fields of `value.schema`, in order."),
		{
			Name:    "csv.skip.lines",
			Type:    connect.PropertyInt,
			Default: "0",
			Check:   connect.AtLeast(0),
			Doc:     "The lines to skip at the start of each file.",
		},
		character("csv.separator.char", "44", "The code of the separator, such as 9 for a tab."),
		character("csv.quote.char", "34", "The code of the quote."),
		character("csv.escape.char", "92",
			"The code of the character that escapes a quote or itself; 0 turns it off. Elsewhere it is kept, "+
				"unless you set this property. Java's connector always drops it."),
		configdef.Flag("csv.rfc.4180.parser.enabled", "false", "Reads RFC 4180, which has no escape character."),
		configdef.Flag("csv.strict.quotes", "false", "Drops the characters outside quotes."),
		configdef.Flag("csv.ignore.leading.whitespace", "true", "Drops the white space before an opening quote."),
		configdef.Flag("csv.ignore.quotations", "false", "Makes separators and line ends count inside quotes."),
		{
			Name:    "csv.null.field.indicator",
			Default: "NEITHER",
			Values:  []string{"NEITHER", "EMPTY_SEPARATORS", "EMPTY_QUOTES", "BOTH"},
			Doc:     "Which empty cells are null: unquoted ones, quoted ones, both or neither.",
		},
		fileformat.CharsetProperty("csv.file.charset"),
		{
			Name:        "csv.keep.carriage.return",
			Type:        connect.PropertyBoolean,
			Default:     "false",
			Unsupported: "CR LF is always a line end",
			Doc:         "Keeps carriage returns.",
		},
		{Name: "csv.verify.reader", Ignored: true, Doc: "It concerns Java's reader."},
		configdef.Ignored("csv.case.sensitive.field.names", "As in Java, column names must match the fields exactly."),
	}...))
}

// spoolHeaders returns the function that makes SpoolDir's headers. Its file.offset starts at first.
func spoolHeaders(first int64) func(*file, fileformat.Entry) []connect.Header {
	text := &connect.Schema{Type: connect.TypeString}
	number := &connect.Schema{Type: connect.TypeInt64}
	timestamp := connect.TimestampSchema()
	var last *file
	var headers []connect.Header
	return func(f *file, e fileformat.Entry) []connect.Header {
		if f != last {
			path := filepath.Join(f.input, f.name)
			name := filepath.Base(path)
			last = f
			headers = []connect.Header{
				{Name: "file.name", Schema: text, Value: name},
				{
					Name:   "file.name.without.extension",
					Schema: text,
					Value:  strings.TrimSuffix(name, filepath.Ext(name)),
				},
				{Name: "file.path", Schema: text, Value: path},
				{Name: "file.parent.dir.name", Schema: text, Value: filepath.Base(filepath.Dir(path))},
				{Name: "file.length", Schema: number, Value: f.size},
				{Name: "file.offset", Schema: number},
				{Name: "file.last.modified", Schema: timestamp, Value: time.UnixMilli(f.modified / 1e6).UTC()},
				{Name: "file.relative.path", Schema: text, Value: f.name},
			}
		}
		own := slices.Clone(headers)
		own[5].Value = e.Number - 1 + first
		return own
	}
}

// spoolSettings parses the properties of spoolDef.
func spoolSettings(c connect.Config, charset string) (*settings, error) {
	s, err := commonSettings(c, charset)
	if err == nil {
		s.markerSuffix = c.String("processing.file.extension")
	}
	return s, err
}

// spoolText returns the parser of the config of the JSON or the line connector.
func spoolText(
	open func(fileformat.Input) (fileformat.Reader, error), firstOffset int64,
) func(connect.Config) (*settings, error) {
	return func(c connect.Config) (*settings, error) {
		s, err := spoolSettings(c, "file.charset")
		if err == nil {
			s.open = open
			s.headers = spoolHeaders(firstOffset)
			s.restarts = true
		}
		return s, err
	}
}

func spoolCSVSettings(c connect.Config) (*settings, error) {
	s, err := spoolSettings(c, "csv.file.charset")
	if err != nil {
		return nil, err
	}
	s.adopts = true
	f := &spoolFormat{config: c, dialect: newDialect(c), header: c.Bool("csv.first.row.as.header"), stamp: -1}
	if d := f.dialect; d.separator == d.quote || d.escape == d.quote || d.escape == d.separator {
		return nil, invalid("csv.separator.char", "the separator, quote and escape characters must differ")
	}
	if f.times, err = fileformat.NewTimes(c); err != nil {
		return nil, err
	}
	for property, schema := range map[string]**connect.Schema{"key.schema": &f.key, "value.schema": &f.value} {
		if text := c.String(property); text != "" {
			if *schema, err = parseSpoolSchema(text); err != nil {
				return nil, invalid(property, "%v", err)
			}
		}
	}
	if f.generate = f.key == nil || f.value == nil; f.generate && !c.Bool("schema.generation.enabled") {
		return nil, invalid("value.schema",
			"key.schema and value.schema must both be set, unless schema.generation.enabled is true")
	}
	for i := 0; !f.generate && i < len(f.key.Fields); i++ {
		k := f.key.Fields[i]
		if j := f.value.Index(k.Name); j < 0 || f.value.Fields[j].Schema.Type != k.Schema.Type {
			return nil, invalid("key.schema", "field %q must also be in value.schema, with the same type", k.Name)
		}
	}
	if c.String("timestamp.mode") == "FIELD" {
		if !f.generate {
			f.stamp = f.value.Index(c.String("timestamp.field"))
		}
		if f.stamp < 0 || f.value.Fields[f.stamp].Schema.Name != connect.TimestampName ||
			f.value.Fields[f.stamp].Schema.Optional {
			return nil, invalid("timestamp.field",
				"must name a field of value.schema that is a Timestamp and is not optional")
		}
	}
	s.open = f.open
	s.headers = spoolHeaders(1)
	return s, nil
}

// spoolSchema is the JSON form of a schema in SpoolDir's config.
type spoolSchema struct {
	Name, Doc, Type string
	IsOptional      bool
	Version         int
	DefaultValue    json.RawMessage
	Parameters      map[string]any
	FieldSchemas    json.RawMessage
}

func (j spoolSchema) schema() *connect.Schema {
	s := &connect.Schema{
		Type: fileformat.TypeNamed(j.Type), Name: j.Name, Doc: j.Doc, Optional: j.IsOptional, Version: j.Version,
	}
	for _, name := range slices.Sorted(maps.Keys(j.Parameters)) {
		s.Parameters = append(s.Parameters, connect.Parameter{Name: name, Value: fmt.Sprint(j.Parameters[name])})
	}
	return s
}

func parseSpoolSchema(text string) (*connect.Schema, error) {
	var top spoolSchema
	var fields map[string]spoolSchema
	if err := json.Unmarshal([]byte(text), &top); err != nil {
		return nil, fmt.Errorf("invalid JSON: %w", err)
	}
	s := top.schema()
	parsed, _ := convert.ParseJSON(top.FieldSchemas) // for the order; Unmarshal reports errors
	order, ok := parsed.(connect.Map)
	if !ok || s.Type != connect.TypeStruct {
		return nil, errors.New(`it must have "type": "STRUCT" and the object "fieldSchemas"`)
	}
	if err := json.Unmarshal(top.FieldSchemas, &fields); err != nil {
		return nil, fmt.Errorf("invalid fieldSchemas: %w", err)
	}
	for _, e := range order {
		name := e.Key.(string)
		field, err := fields[name].field()
		if err != nil {
			return nil, fmt.Errorf("field %q: %w", name, err)
		}
		s.Fields = append(s.Fields, connect.Field{Name: name, Schema: field})
	}
	return s, nil
}

func (j spoolSchema) field() (s *connect.Schema, err error) {
	s = j.schema()
	want := map[string]connect.Type{
		connect.DecimalName:   connect.TypeBytes,
		connect.DateName:      connect.TypeInt32,
		connect.TimeName:      connect.TypeInt32,
		connect.TimestampName: connect.TypeInt64,
	}[s.Name]
	_, scaleErr := strconv.ParseInt(s.Parameter("scale"), 10, 8)
	switch text := string(j.DefaultValue); {
	case want != 0 && s.Type != want:
		return nil, fmt.Errorf("%s must have the type %s", s.Name, want)
	case want == 0 && (s.Type == 0 || s.Type > connect.TypeString):
		return nil, fmt.Errorf("the type %q is not supported in CSV", j.Type)
	case s.Name == connect.DecimalName && scaleErr != nil:
		return nil, errors.New(`a Decimal needs the parameter "scale", up to 127`)
	case text == "", text == "null":
	case want != 0:
		return nil, errors.New("a default of a logical type is not supported")
	case s.Type == connect.TypeString, s.Type == connect.TypeBoolean:
		if s.Default, err = convert.ParseJSON(j.DefaultValue); convert.TypeOf(s.Default) != s.Type {
			return nil, errors.New("the default does not match the type")
		}
	default:
		s.Default, err = fileformat.ParseNumber(s, text)
	}
	return s, err
}
