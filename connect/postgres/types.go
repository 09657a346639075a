package postgres

import (
	"encoding/hex"
	"errors"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
)

// This file maps PostgreSQL types to Connect schemas and decoders. Snapshots and the stream both deliver values as
// text, so one decoder per type serves both. The mapping follows Debezium, including its quirks, because existing
// consumers and registered schemas depend on it.

const (
	unknownsProperty       = "include.unknown.datatypes"
	unknownsAsTextProperty = "ottla.unknown.datatypes.as.text"
	verbatimProperty       = "ottla.verbatim.values"
)

// decoder converts PostgreSQL's text of a value. It does not retain the text, and its errors do not
// contain it.
type decoder func(text []byte) (any, error)

// codec maps a PostgreSQL type to Connect. The zero value stands for an unsupported type.
type codec struct {
	schema *connect.Schema
	decode decoder
	zero   any // for a required column that an old key lacks
	// unavailable stands for a TOASTed value that was not sent. If it is nil, zero is used in a
	// required column.
	unavailable any
}

// earlierUnknowns keeps the schemas of the topics from which columns of unknown types were left out.
func earlierUnknowns() connect.EarlierDefault {
	return connect.EarlierDefault{
		Version:  1,
		Property: unknownsAsTextProperty,
		Value:    "false",
		Applies:  func(cfg connect.Config) bool { return !cfg.IsSet(unknownsProperty) },
		Risk:     "records lack the columns of types that Debezium does not know, such as composite types",
	}
}

// typeMapper has the properties that decide how types are mapped.
type typeMapper struct {
	decimals, binaries, times         string
	hstoreMap, intervalText, unknowns bool
	unknownsAsText                    bool
	statesUnknowns                    bool // the user has chosen what becomes of unknown types
	carriesExact                      bool // see cdc.CarriesExact
	verbatim                          bool // values keep what Debezium's forms of them drop
	keepsMonths                       bool // approximating an interval's months is reported, unless the user chose the mode
	moneyScale                        int
	placeholder, placeholderUUID      string
	function, literal, constant       *regexp.Regexp // in default expressions
}

func newTypeMapper(cfg connect.Config) (typeMapper, error) {
	placeholder, err := change.ParsePlaceholder(cfg.String("unavailable.value.placeholder"))
	asText := cfg.Bool(unknownsAsTextProperty) && (cfg.IsSet(unknownsAsTextProperty) || !cfg.IsSet(unknownsProperty))
	return typeMapper{
		decimals:        cfg.String("decimal.handling.mode"),
		binaries:        cfg.String("binary.handling.mode"),
		times:           cfg.String("time.precision.mode"),
		hstoreMap:       cfg.String("hstore.handling.mode") == "map",
		intervalText:    cfg.String("interval.handling.mode") == "string",
		keepsMonths:     !cfg.IsSet("interval.handling.mode"),
		unknowns:        cfg.Bool(unknownsProperty) && !asText,
		unknownsAsText:  asText,
		statesUnknowns:  cfg.IsSet(unknownsAsTextProperty),
		carriesExact:    cdc.CarriesExact(cfg),
		verbatim:        cfg.Bool(verbatimProperty),
		moneyScale:      int(cfg.Int("money.fraction.digits")),
		placeholder:     placeholder.Text,
		placeholderUUID: placeholder.UUID,
		function:        regexp.MustCompile(`(?i)^\(?[\w.]+\(.*\)|^(current_(timestamp|time|date)|localtime|localtimestamp)$`),
		literal:         regexp.MustCompile(`'((?:[^']|'')*)'`),
		constant:        regexp.MustCompile(`^(?:B?'(?:[^']|'')*'|[-+.\de]+|true|false)(?:::(?:[\pL\w .,()]|"[^"]*")+)*$`),
	}, err
}

// resolve returns the type and modifier behind a domain.
func (t *dataType) resolve(typmod int) (*dataType, int) {
	for t.base != nil {
		if typmod < 0 {
			typmod = t.typmod
		}
		t = t.base
	}
	return t, typmod
}

// column returns a column's description for the record schema, and its decoder. The schema is nil if the type is not
// supported.
func (m typeMapper) column(a attribute, declared *dataType, streamed bool) (cdc.Column, column) {
	typ, typmod := declared.resolve(a.typmod)
	d := cdc.Column{Name: a.name, TypeName: declared.name}
	// The serial types exist in the catalog only as integers whose default is a sequence.
	serial := map[string]string{"int2": "smallserial", "int4": "serial", "int8": "bigserial"}[d.TypeName]
	if serial != "" && strings.HasPrefix(a.expression, "nextval(") {
		d.TypeName = serial
	}
	d.Length, d.Scale = size(typ, typmod, streamed)
	c := m.codec(typ, typmod)
	var test lossTest
	if c.schema == nil && m.unknownsAsText { // an array stays one text, which PostgreSQL accepts for its type
		c = m.text(plain(connect.TypeString))
		d.Extra = !m.statesUnknowns
	} else if m.carriesExact {
		test = m.lossTest(typ, typmod)
	}
	if c.schema == nil {
		return d, column{}
	}
	d.Schema = c.schema.Clone()
	d.Character = c.schema.Type == connect.TypeString &&
		(typ.enum || slices.Contains([]string{"text", "varchar", "bpchar", "char", "name", "citext"}, typ.name))
	d.Schema.Optional = !a.notNull
	d.Schema.Default = m.defaultValue(a.expression, declared, c)
	d.ComputedDefault = !m.constant.MatchString(a.expression)
	result := column{decode: test.withExactValues(c.decode), required: a.notNull, unavailable: c.unavailable}
	result.carriesExact = m.carriesExact
	result.lacksPlaceholder = c.unavailable == nil
	// A required field needs a value even if the server sends none, as for the non-key columns of a deleted row.
	if a.notNull {
		if result.missing = d.Schema.Default; result.missing == nil {
			result.missing = c.zero
		}
		if result.unavailable == nil {
			result.unavailable = c.zero
		}
	}
	if typ.enum {
		result.labels = map[string]bool{}
		for _, label := range slices.Concat(typ.labels, a.labels) {
			result.labels[label] = true
		}
	}
	return d, result
}

func (m typeMapper) codec(typ *dataType, typmod int) codec {
	typ, typmod = typ.resolve(typmod)
	var c codec
	switch {
	case typ.enum:
		return m.text(cdc.Enum(strings.Join(typ.labels, ",")))
	case typ.element != nil:
		return m.array(typ.element, typmod)
	case typ.builtin:
		c = m.builtin(typ.name, typmod)
	default:
		c = m.extension(typ.name)
	}
	if c.schema == nil && m.unknowns {
		c = m.bytea()
		c.decode = func(text []byte) (any, error) { return m.binary(append([]byte{}, text...)), nil }
	}
	return c
}

func plain(t connect.Type) *connect.Schema { return &connect.Schema{Type: t} }

func (m typeMapper) builtin(name string, typmod int) codec {
	switch name {
	case "bool":
		return codec{
			schema: plain(connect.TypeBoolean),
			zero:   false,
			decode: func(text []byte) (any, error) { return len(text) > 0 && text[0] == 't', nil },
		}
	case "int2":
		return integer[int16](connect.TypeInt16)
	case "int4":
		return integer[int32](connect.TypeInt32)
	case "int8", "oid":
		return integer[int64](connect.TypeInt64)
	case "float4":
		return float[float32](connect.TypeFloat32, 32)
	case "float8":
		return float[float64](connect.TypeFloat64, 64)
	case "numeric":
		return m.numeric(typmod)
	case "money":
		return m.money()
	case "text", "varchar", "bpchar", "char", "name", "inet", "cidr", "macaddr", "macaddr8", "int4range", "int8range",
		"numrange", "tsrange", "tstzrange", "daterange":
		return m.text(plain(connect.TypeString))
	case "uuid", "json", "jsonb", "xml", "tsvector":
		// The names are data.Uuid, data.Json and so on. jsonb also maps to data.Json.
		return m.text(cdc.Semantic(connect.TypeString,
			"data."+strings.ToUpper(name[:1])+strings.TrimSuffix(name[1:], "b")))
	case "bytea":
		return m.bytea()
	case "bit", "varbit":
		if name == "varbit" && m.verbatim { // as a number, B'0010' would equal B'10'
			return m.text(plain(connect.TypeString))
		}
		return bits(typmod)
	case "date", "time", "timetz", "timestamp", "timestamptz", "interval":
		return m.temporal(name, typmod)
	}
	return shape(name)
}

func (m typeMapper) extension(name string) codec {
	switch name {
	case "citext", "isbn":
		return m.text(plain(connect.TypeString))
	case "ltree":
		return m.text(cdc.Semantic(connect.TypeString, "data.Ltree"))
	case "hstore":
		return m.hstore()
	case "geometry", "geography":
		return postGIS(name)
	case "vector":
		return vector("data.DoubleVector", float[float64](connect.TypeFloat64, 64))
	case "halfvec":
		return vector("data.FloatVector", float[float32](connect.TypeFloat32, 32))
	}
	// Any other type is unknown. That includes pgvector's sparsevec, which Debezium supports.
	return codec{}
}

func (m typeMapper) text(schema *connect.Schema) codec {
	return codec{schema, func(text []byte) (any, error) { return string(text), nil }, "", m.placeholder}
}

func invalid(typ string) error { return errors.New("invalid text of a value of type " + typ) }

func integer[T int16 | int32 | int64](t connect.Type) codec {
	return codec{schema: plain(t), zero: T(0), decode: func(text []byte) (any, error) {
		n, err := strconv.ParseInt(string(text), 10, 64)
		if err != nil || int64(T(n)) != n {
			return nil, invalid("integer")
		}
		return T(n), nil
	}}
}

func float[T float32 | float64](t connect.Type, bits int) codec {
	return codec{schema: plain(t), zero: T(0), decode: func(text []byte) (any, error) {
		f, err := strconv.ParseFloat(string(text), bits)
		if err != nil && !errors.Is(err, strconv.ErrRange) {
			return nil, invalid("float")
		}
		return T(f), nil
	}}
}

func (m typeMapper) binaryType() connect.Type {
	if m.binaries == "bytes" {
		return connect.TypeBytes
	}
	return connect.TypeString
}

// binary applies binary.handling.mode. It may retain b.
func (m typeMapper) binary(b []byte) any {
	if text, isText := cdc.BinaryText(m.binaries, b); isText {
		return text
	}
	return b
}

func (m typeMapper) bytea() codec {
	c := codec{
		schema:      plain(m.binaryType()),
		zero:        m.binary([]byte{}),
		unavailable: m.placeholder,
		decode: func(text []byte) (any, error) {
			digits := text[min(2, len(text)):] // after \x
			b, err := hex.AppendDecode(make([]byte, 0, len(digits)/2), digits)
			if err != nil {
				return nil, invalid("bytea")
			}
			return m.binary(b), nil
		},
	}
	if m.binaries == "bytes" {
		c.unavailable = []byte(m.placeholder)
	}
	return c
}

// bits maps a bit string to a little-endian number without high zero bytes.
func bits(length int) codec {
	if length == 1 {
		return codec{
			schema: plain(connect.TypeBoolean),
			zero:   false,
			decode: func(text []byte) (any, error) { return string(text) == "1", nil },
		}
	}
	if length < 0 {
		length = math.MaxInt32
	}
	schema := cdc.Semantic(connect.TypeBytes, "data.Bits",
		connect.Parameter{Name: "length", Value: strconv.Itoa(length)})
	return codec{schema: schema, zero: []byte{}, decode: func(text []byte) (any, error) {
		for len(text) > 0 && text[0] == '0' {
			text = text[1:]
		}
		b := make([]byte, (len(text)+7)/8)
		for i := range text {
			b[i/8] |= text[len(text)-1-i] & 1 << (i % 8)
		}
		return b, nil
	}}
}

// defaultValue returns the schema default for a column's default expression, or nil. Like Debezium,
// it takes the first literal of an expression, and a zero value for a function call.
func (m typeMapper) defaultValue(expression string, typ *dataType, c codec) any {
	// These are the types that get a schema default, each with the text that replaces a function call such as now().
	generated, ok := map[string]string{
		"bool": "false", "int2": "0", "int4": "0", "int8": "0", "float4": "0", "float8": "0", "numeric": "0.0",
		"bit": "00", "varbit": "0",
		"text": "", "varchar": "", "bpchar": "", "xml": "", "json": "{}", "jsonb": "{}",
		"uuid": "00000000-0000-0000-0000-000000000000",
		"date": "1970-01-01", "time": "00:00:00", "timestamp": "1970-01-01 00:00:00",
		"timestamptz": "1970-01-01 00:00:00+00", "interval": "00:00:00",
	}[typ.name]
	if expression == "" || strings.HasPrefix(expression, "NULL::") || c.schema.Type == connect.TypeStruct ||
		!(ok && typ.builtin || typ.enum && expression[0] == '\'') {
		return nil
	}
	if m.function.MatchString(expression) {
		expression = generated
	} else if match := m.literal.FindStringSubmatch(expression); match != nil {
		expression = strings.ReplaceAll(match[1], "''", "'")
	}
	value, err := c.decode([]byte(expression))
	if err != nil && !errors.Is(err, errMonths) && !errors.Is(err, errBounds) {
		return nil
	}
	return value
}

// size returns the length and scale of a column as PostgreSQL's JDBC driver reports them, or -1.
func size(typ *dataType, typmod int, streamed bool) (length, scale int) {
	if typ.element != nil {
		typ, typmod = typ.element.resolve(typmod)
	}
	length, ok := map[string]int{
		"bool": 1, "char": 1, "int2": 5, "int4": 10, "oid": 10, "int8": 19, "float4": 8, "float8": 17, "date": 13,
		"interval": 49,
	}[typ.name]
	switch name := typ.name; {
	case name == "float4" || name == "float8":
		scale = length
	case name == "interval":
		scale = fractionDigits(typmod)
	case ok:
	case name == "numeric" && typmod < 0:
		scale = -1
		// Debezium reports different sizes for an unconstrained numeric in snapshots and in the stream.
		if streamed {
			length = 131089
			scale = 0
		}
	case name == "numeric":
		length, scale = numericSize(typmod)
	case typ.builtin && strings.HasPrefix(name, "time"):
		length = map[string]int{"time": 8, "timetz": 14, "timestamp": 22, "timestamptz": 28}[name]
		scale = fractionDigits(typmod)
		if scale > 0 {
			length += 1 + max(scale, 2)
		}
	case typmod >= 0 && (name == "varchar" || name == "bpchar"):
		length = typmod - 4 // the modifier includes a 4-byte header
	case typmod >= 0 && (name == "bit" || name == "varbit"):
		length = typmod
	default:
		length = math.MaxInt32
	}
	return length, scale
}
