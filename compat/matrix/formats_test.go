package matrix_test

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	ct "ottla.dev/ottla/internal/test/changetest"
)

// A format is the encoding of a topic's keys and values.
type format struct {
	name, converter string
	schemaType      string // in the registry
	// hasSchema is set if a reader can find the columns, and hasTypes if also Debezium's dates and times.
	hasSchema, hasTypes bool
}

const (
	jsonConverter   = "org.apache.kafka.connect.json.JsonConverter"
	stringConverter = "org.apache.kafka.connect.storage.StringConverter"
	bytesConverter  = "org.apache.kafka.connect.converters.ByteArrayConverter"
	viewConverter   = "ottla.connect.sqlview.ViewConverter"
)

var (
	connectJSON = format{"connect-json", jsonConverter, "", true, true}
	bareJSON    = format{"json", jsonConverter, "", false, false}
	avro        = format{"avro", "io.confluent.connect.avro.AvroConverter", "AVRO", true, true}
	protobuf    = format{"protobuf", "io.confluent.connect.protobuf.ProtobufConverter", "PROTOBUF", true, false}
	jsonSchema  = format{"json-schema", "io.confluent.connect.json.JsonSchemaConverter", "JSON", true, true}

	connectFormats = []format{connectJSON, bareJSON, avro, protobuf, jsonSchema}
	// clientFormats are those of the writers that are not connectors.
	clientFormats = []format{bareJSON, avro, protobuf, jsonSchema}
)

// converters returns the properties with which a connector writes or reads a format.
func (b *bed) converters(f format) settings {
	s := settings{}
	for _, role := range []string{"key.converter", "value.converter"} {
		switch f {
		case connectJSON: // the worker's default
		case bareJSON:
			s[role] = f.converter
			s[role+".schemas.enable"] = "false"
		default:
			s[role] = f.converter
			s[role+".schema.registry.url"] = "http://" + b.at.Registry
		}
	}
	return s
}

var textConverters = settings{"key.converter": stringConverter, "value.converter": stringConverter}

func isNotFinite(kind ct.Kind, text string, _ bool) bool {
	return kind != ct.Text && slices.Contains([]string{ct.NaN, ct.Infinity, ct.NegativeInfinity}, text)
}

// limitations returns the kinds and values for which a client's schema in this format has no type.
func (f format) limitations(steps ...ct.Step) ct.Limitations {
	l := ct.Limitations{Steps: steps}
	switch f {
	case avro:
		l.Kinds = []ct.Kind{ct.Numeric, ct.Interval, ct.JSON}
	case protobuf:
		l.Kinds = []ct.Kind{ct.Decimal, ct.Numeric, ct.Date, ct.Time, ct.Timestamp, ct.Interval, ct.JSON}
		l.Value = func(kind ct.Kind, text string, isNull bool) bool {
			return kind == ct.Texts && (isNull || strings.Contains(text, "null"))
		}
	case jsonSchema:
		l.Kinds = []ct.Kind{ct.Bytes, ct.JSON}
		l.Value = isNotFinite
	default:
		l.Kinds = []ct.Kind{ct.Bytes}
		l.Value = isNotFinite
	}
	return l
}

func quote(value any) string {
	text, _ := json.Marshal(value) // the tests pass only values of JSON
	return string(text)
}

// avroTypes has the schema of each kind, and its name in a union.
var avroTypes = map[ct.Kind][2]string{
	ct.Bool:    {`"boolean"`, "boolean"},
	ct.Int32:   {`"int"`, "int"},
	ct.Int64:   {`"long"`, "long"},
	ct.Float32: {`"float"`, "float"},
	ct.Float64: {`"double"`, "double"},
	ct.Decimal: {
		fmt.Sprintf(`{"type":"bytes","logicalType":"decimal","precision":%d,"scale":%d}`,
			ct.DecimalDigits, ct.DecimalScale), "bytes",
	},
	ct.Text:      {`"string"`, "string"},
	ct.Bytes:     {`"bytes"`, "bytes"},
	ct.Date:      {`{"type":"int","logicalType":"date"}`, "int"},
	ct.Time:      {`{"type":"long","logicalType":"time-micros"}`, "long"},
	ct.Timestamp: {`{"type":"long","logicalType":"local-timestamp-micros"}`, "long"},
	ct.Instant:   {`{"type":"long","logicalType":"timestamp-micros"}`, "long"},
	ct.UUID:      {`{"type":"string","logicalType":"uuid"}`, "string"},
	ct.Texts:     {`{"type":"array","items":["null","string"]}`, "array"},
}

var protobufTypes = map[ct.Kind]string{
	ct.Bool: "optional bool", ct.Int32: "optional int32", ct.Int64: "optional int64", ct.Float32: "optional float",
	ct.Float64: "optional double", ct.Text: "optional string", ct.Bytes: "optional bytes", ct.UUID: "optional string",
	ct.Instant: "google.protobuf.Timestamp", ct.Texts: "repeated string",
}

func jsonSchemaType(kind ct.Kind) string {
	switch kind {
	case ct.Bool:
		return `{"type":["null","boolean"]}`
	case ct.Int32, ct.Int64:
		return `{"type":["null","integer"]}`
	case ct.Float32, ct.Float64, ct.Decimal, ct.Numeric:
		return `{"type":["null","number"]}`
	case ct.Texts:
		return `{"type":["null","array"],"items":{"type":["null","string"]}}`
	default:
		return `{"type":["null","string"]}`
	}
}

// schema returns the schema that a user would write for some columns. The first column is the ID.
func (f format) schema(name string, columns []ct.Column) string {
	var fields []string
	for i, c := range columns[1:] {
		switch f {
		case avro:
			fields = append(fields,
				fmt.Sprintf(`,{"name":%q,"type":["null",%s],"default":null}`, c.Name, avroTypes[c.Kind][0]))
		case protobuf:
			fields = append(fields, fmt.Sprintf("%s %s = %d;", protobufTypes[c.Kind], c.Name, i+2))
		default:
			fields = append(fields, fmt.Sprintf(",%q:%s", c.Name, jsonSchemaType(c.Kind)))
		}
	}
	return fmt.Sprintf(map[format]string{
		avro:       `{"type":"record","name":%q,"fields":[{"name":"id","type":"int"}%s]}`,
		protobuf:   `syntax = "proto3"; import "google/protobuf/timestamp.proto"; message %s {int32 id = 1; %s}`,
		jsonSchema: `{"title":%q,"type":"object","required":["id"],"properties":{"id":{"type":"integer"}%s}}`,
	}[f], name, strings.Join(fields, ""))
}

// A speller returns the JSON of a value that is not NULL.
type speller func(c ct.Column, text string) string

func (spell speller) object(columns []ct.Column, row ct.Row) string {
	var members []string
	for _, c := range columns {
		value := "null"
		if text, has := row[c.Name]; has {
			value = spell(c, text)
		}
		members = append(members, quote(c.Name)+":"+value)
	}
	return "{" + strings.Join(members, ",") + "}"
}

func bytesOf(digits string) []byte {
	data, _ := hex.DecodeString(digits) // the tables have valid digits
	return data
}

// spellJSON is also Protobuf's mapping to JSON, for the kinds that it has.
func spellJSON(c ct.Column, text string) string {
	switch c.Kind {
	case ct.Bytes:
		return quote(base64.StdEncoding.EncodeToString(bytesOf(text)))
	case ct.Bool, ct.Int32, ct.Int64, ct.Float32, ct.Float64, ct.Decimal, ct.Numeric, ct.JSON, ct.Texts:
		if !isNotFinite(c.Kind, text, false) {
			return text
		}
	default:
	}
	return quote(text)
}

// spellAvro writes the JSON encoding of Avro's specification, except that a decimal is a number.
func spellAvro(c ct.Column, text string) string {
	moment, _ := parseTime(text)
	value := spellJSON(c, text)
	switch c.Kind {
	case ct.Bytes:
		var characters []rune
		for _, b := range bytesOf(text) {
			characters = append(characters, rune(b))
		}
		value = quote(string(characters))
	case ct.Date:
		value = fmt.Sprint(moment.Unix() / (24 * 60 * 60))
	case ct.Time, ct.Timestamp, ct.Instant:
		value = fmt.Sprint(moment.UnixMicro())
	case ct.Texts:
		elements := parseJSON(text).([]any)
		for i, element := range elements {
			if element != nil {
				elements[i] = object{"string": element}
			}
		}
		value = quote(elements)
	default:
	}
	if c.Name == ct.ID {
		return value
	}
	return fmt.Sprintf("{%q:%s}", avroTypes[c.Kind][1], value)
}

// csvOf returns a file with a header. NULL is an empty cell.
func csvOf(columns []ct.Column, rows []ct.Row) string {
	var file strings.Builder
	header := ct.Row{}
	for _, c := range columns {
		header[c.Name] = c.Name
	}
	for _, row := range append([]ct.Row{header}, rows...) {
		var cells []string
		for _, c := range columns {
			cell := row[c.Name]
			if strings.ContainsAny(cell, ",\"\n") {
				cell = `"` + strings.ReplaceAll(cell, `"`, `""`) + `"`
			}
			cells = append(cells, cell)
		}
		file.WriteString(strings.Join(cells, ",") + "\n")
	}
	return file.String()
}

// csvLimitations apply to every CSV file, in which an empty text cannot be told from NULL.
func csvLimitations(steps []ct.Step, kinds ...ct.Kind) ct.Limitations {
	return ct.Limitations{
		Kinds: append(kinds, ct.Bytes, ct.JSON, ct.Texts),
		Steps: steps,
		Value: func(kind ct.Kind, text string, isNull bool) bool {
			isNumber := slices.Contains([]ct.Kind{ct.Int32, ct.Int64, ct.Float32, ct.Float64, ct.Decimal}, kind)
			return isNull && !isNumber || isNotFinite(kind, text, isNull)
		},
	}
}
