package mysql

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/exact"
)

// This file maps MySQL's column types to Connect schemas, following Debezium, and converts values to them.
//
// A value can arrive in three forms. The DECIMAL 1.50 is packed digits in a row event, text in a snapshot's result, and
// perhaps the literal 1.5 in a column's default. All three must yield the same Connect value, so each column has a
// single converter, a field. Its entry points are stored (rows.go), queried (snapshot_rows.go) and parseDefault, which
// share methods such as integer and decimal.

// kind is a group of column types that are converted alike.
type kind int8

// The three kinds that field.integer converts come first, which field.queried relies on.
const (
	kindInteger kind = iota
	kindYear
	kindBits
	kindFloat
	kindDecimal
	kindDate
	kindTime
	kindDateTime
	kindTimestamp
	kindText
	kindEnum
	kindSet
	kindJSON
	kindBinary
	kindPoint
	kindGeometry
	kindVector
	kindAddress // UUID, INET4 and INET6 of MariaDB
)

// typeMapper holds the properties that choose the types of fields.
type typeMapper struct {
	decimals, binaries, times string
	preciseUnsigned, adjust   bool
	placeholder               []byte
	acceptsWrapped            bool // the user has chosen that BIGINT UNSIGNED wraps around
	carriesExact              bool // see cdc.CarriesExact
}

func newTypeMapper(cfg connect.Config) (typeMapper, error) {
	placeholder, err := change.ParsePlaceholder(cfg.String("unavailable.value.placeholder"))
	return typeMapper{
		decimals:        cfg.String("decimal.handling.mode"),
		binaries:        cfg.String("binary.handling.mode"),
		times:           cfg.String("time.precision.mode"),
		preciseUnsigned: cfg.String("bigint.unsigned.handling.mode") == "precise",
		adjust:          cfg.Bool("enable.time.adjuster"),
		placeholder:     []byte(placeholder.Text),
		acceptsWrapped:  cfg.IsSet("bigint.unsigned.handling.mode"),
		carriesExact:    cdc.CarriesExact(cfg),
	}, err
}

// field converts the values of a column, from the binary log, a query or a default.
type field struct {
	*typeMapper
	column   *ddl.Column
	schema   *connect.Schema
	kind     kind
	unsigned bool
	used     bool // the column is in the record's key or value
	inKey    bool
	labels   []string                  // of an ENUM or SET
	lookUp   func(int) (string, error) // resolves an ambiguous label (enum_labels.go); nil if the column has none
	decode   decoder                   // of text in the column's character set

	table    cdc.TableID
	warnings *cdc.Warnings // nil without a task
	// exactOnly is set in the copy that a snapshot's reading goroutine uses. Only the task's goroutine may add
	// warnings, so the copy returns errInexact instead of approximating a value.
	exactOnly bool
}

// errInexact marks the error of a value that has an approximation, which the configuration does not accept.
var errInexact = errors.New("inexact value")

// warning returns a warning that the records do not hold the column's values exactly. It is stored in the offset.
func (f *field) warning(problem string) cdc.Warning {
	return cdc.Warning{
		Fault:   cdc.ChangedValues,
		Table:   f.table,
		Column:  f.column.Name,
		Message: fmt.Sprintf("column %s.%s: %s", f.table, f.column.Name, problem),
	}
}

// approximate is called before a value is replaced with an approximation. If the configuration allows that, it adds a
// warning and returns nil.
func (f *field) approximate(cause error) error {
	if f.exactOnly {
		return errInexact
	}
	if f.warnings == nil {
		return nil
	}
	if err := f.warnings.Accept(f.warning(cause.Error()), cause); err != nil {
		return fmt.Errorf("%w: %w", errInexact, err)
	}
	return nil
}

func (m *typeMapper) newField(c *ddl.Column) *field {
	f := &field{typeMapper: m, column: c, unsigned: strings.Contains(c.Type, "UNSIGNED")}
	f.kind, f.schema = f.describe()
	f.schema.Optional = c.Optional
	if c.Default != nil {
		f.schema.Default = f.parseDefault(*c.Default)
	}
	return f
}

func plain(t connect.Type) *connect.Schema { return &connect.Schema{Type: t} }

// describe returns the kind and the schema of the column.
func (f *field) describe() (kind, *connect.Schema) {
	c := f.column
	// These types share their JDBC type with other types, so they are recognized by name.
	switch c.Base() {
	case "YEAR":
		return kindYear, cdc.Semantic(connect.TypeInt32, "time.Year")
	case "ENUM":
		return kindEnum, cdc.Enum(f.readLabels())
	case "SET":
		return kindSet, cdc.Semantic(connect.TypeString, "data.EnumSet",
			connect.Parameter{Name: "allowed", Value: f.readLabels()})
	case "JSON":
		return kindJSON, cdc.Semantic(connect.TypeString, "data.Json")
	case "UUID", "INET4", "INET6":
		return kindAddress, addressSchema(c.Base())
	case "VECTOR":
		s := cdc.Semantic(connect.TypeArray, "data.FloatVector")
		s.Value = plain(connect.TypeFloat32)
		return kindVector, s
	case "POINT":
		s := cdc.Struct(
			"io.debezium.data.geometry.Point",
			cdc.Required("x", connect.TypeFloat64),
			cdc.Required("y", connect.TypeFloat64),
			cdc.Optional("wkb", connect.TypeBytes),
			cdc.Optional("srid", connect.TypeInt32),
		)
		s.Doc = "Geometry (POINT)"
		return kindPoint, s
	}
	switch c.JDBCType {
	case ddl.Other: // only the spatial types are left
		return kindGeometry, cdc.Geometry()
	case ddl.Date, ddl.Time, ddl.DateTime, ddl.Timestamp:
		return f.describeTemporal()
	case ddl.Char, ddl.VarChar, ddl.NChar, ddl.NVarChar:
		if !strings.EqualFold(c.Charset, "binary") {
			f.decode = decoderOf(c.Charset)
			return kindText, plain(connect.TypeString)
		}
		fallthrough // text in the character set binary is bytes
	case ddl.Binary, ddl.VarBinary, ddl.Blob:
		if f.binaries != "bytes" {
			return kindBinary, plain(connect.TypeString)
		}
		return kindBinary, plain(connect.TypeBytes)
	}
	return f.describeNumber()
}

func (f *field) describeNumber() (kind, *connect.Schema) {
	c := f.column
	switch c.JDBCType {
	case ddl.Boolean:
		return kindInteger, plain(connect.TypeBoolean)
	case ddl.Bit:
		if c.Length > 1 {
			return kindBits, cdc.Semantic(connect.TypeBytes, "data.Bits",
				connect.Parameter{Name: "length", Value: strconv.Itoa(c.Length)})
		}
		return kindBits, plain(connect.TypeBoolean)
	case ddl.Float, ddl.Real, ddl.Double:
		// FLOAT(p) is single precision up to 24 bits. As in Debezium, FLOAT(M,D) becomes a float64.
		if c.Base() == "FLOAT" && c.Scale < 0 && c.Length <= 24 {
			return kindFloat, plain(connect.TypeFloat32)
		}
		return kindFloat, plain(connect.TypeFloat64)
	case ddl.Decimal, ddl.Numeric:
		switch f.decimals {
		case "double":
			return kindDecimal, plain(connect.TypeFloat64)
		case "string":
			return kindDecimal, plain(connect.TypeString)
		}
		return kindDecimal, decimalSchema(c.Length, max(c.Scale, 0))
	}
	t := connect.TypeInt64
	switch c.JDBCType {
	case ddl.TinyInt:
		t = connect.TypeInt8
	case ddl.SmallInt:
		t = connect.TypeInt16
	case ddl.Integer:
		t = connect.TypeInt32
	}
	// An unsigned type needs the next wider signed type, except for MEDIUMINT, whose 24 bits fit into an int32.
	switch base := c.Base(); {
	case !f.unsigned, base == "MEDIUMINT", base == "MIDDLEINT", base == "INT3":
	case t != connect.TypeInt64:
		t++ // the next wider type
	case f.preciseUnsigned:
		return kindInteger, decimalSchema(20, 0)
	}
	return kindInteger, plain(t)
}

func decimalSchema(precision, scale int) *connect.Schema {
	s := connect.DecimalSchema(scale)
	s.Parameters = append(s.Parameters, connect.Parameter{
		Name:  "connect.decimal.precision",
		Value: strconv.Itoa(precision),
	})
	return s
}

// readLabels decodes the labels, and returns them as the schema's parameter "allowed" lists them.
func (f *field) readLabels() string {
	var allowed []string
	escape := strings.NewReplacer(`\'`, `'`, `''`, `'`, `\`, `\\`, `,`, `\,`)
	for _, literal := range f.column.Labels {
		// The server removes trailing spaces from labels.
		f.labels = append(f.labels, strings.TrimRight(ddl.Unquote(literal), " "))
		if len(literal) >= 2 && literal[0] == literal[len(literal)-1] && strings.ContainsAny(literal[:1], `'"`) {
			literal = literal[1 : len(literal)-1]
		}
		allowed = append(allowed, escape.Replace(literal))
	}
	return strings.Join(allowed, ",")
}

var errWrapped = errors.New("a BIGINT UNSIGNED from 2^63 on is negative as an int64; set " +
	"bigint.unsigned.handling.mode=precise to keep it, or long to accept that")

// rowInteger converts an integer of a row. Unlike integer, it notices a BIGINT UNSIGNED that overflows an int64.
func (f *field) rowInteger(n int64) (any, error) {
	wrapped := n < 0 && f.unsigned && f.kind == kindInteger && f.schema.Type == connect.TypeInt64
	if wrapped && !f.acceptsWrapped {
		if f.carriesExact { // also in a key, because no other value has this stand-in
			return wrappedInteger(n), nil
		}
		if err := f.approximate(errWrapped); err != nil {
			return nil, err
		}
	}
	return f.integer(n), nil
}

// integer converts an integer, a year or bits. An unsigned 64-bit value arrives wrapped.
func (f *field) integer(n int64) any {
	switch {
	case f.kind == kindYear:
		return int32(f.year(int(n)))
	case f.schema.Type == connect.TypeBytes && f.kind == kindBits:
		return binary.LittleEndian.AppendUint64(nil, uint64(n))[:(min(f.column.Length, 64)+7)/8]
	}
	switch f.schema.Type {
	case connect.TypeBoolean:
		return n != 0
	case connect.TypeInt8:
		return int8(n)
	case connect.TypeInt16:
		return int16(n)
	case connect.TypeInt32:
		return int32(n)
	case connect.TypeBytes:
		return connect.Decimal{Unscaled: new(big.Int).SetUint64(uint64(n))}
	default:
		return n
	}
}

func (f *field) float(x float64) any {
	if f.schema.Type == connect.TypeFloat32 {
		return float32(x)
	}
	return x
}

// selection returns the item of a SELECT list that reads the column.
func (f *field) selection() string {
	name := ddl.Quote(f.column.Name)
	// The server prints only six digits of a FLOAT, so different rows could get the same key. Adding 0e0 makes it a
	// DOUBLE. A REAL may really be a FLOAT in a stored definition, such as one of Debezium.
	if f.column.JDBCType == ddl.Float || f.column.JDBCType == ddl.Real {
		return name + " + 0e0 AS " + name
	}
	return name
}

// decimal converts the text of a number that has the column's scale.
func (f *field) decimal(text string) (any, error) {
	if f.schema.Type == connect.TypeFloat64 {
		return strconv.ParseFloat(text, 64)
	}
	d, err := connect.ParseDecimal(text)
	if err != nil {
		return nil, err
	}
	if f.schema.Type == connect.TypeString {
		return d.String(), nil
	}
	d, exact := d.Rescale(max(f.column.Scale, 0))
	if !exact {
		return nil, errors.New("the number has more digits than the known definition of the column")
	}
	return d, nil
}

// binary converts bytes, which it does not retain.
func (f *field) binary(b []byte) any {
	if text, isText := cdc.BinaryText(f.binaries, b); isText {
		return text
	}
	return append([]byte{}, b...)
}

// structured converts a geometry or vector, which the log and queries have in the same form.
func (f *field) structured(b []byte) (any, error) {
	if f.kind == kindVector {
		elements := make([]any, len(b)/4)
		for i := range elements {
			elements[i] = math.Float32frombits(binary.LittleEndian.Uint32(b[4*i:]))
		}
		return elements, nil
	}
	// A geometry is a spatial reference ID followed by well-known binary (WKB). The WKB of a point has a byte for the
	// byte order, four bytes for the type, and two doubles.
	const (
		sridBytes  = 4
		pointBytes = 21
	)
	if len(b) <= sridBytes || f.kind == kindPoint && len(b) != sridBytes+pointBytes {
		return nil, errors.New("invalid geometry")
	}
	var srid any
	if n := int32(binary.LittleEndian.Uint32(b)); n != 0 {
		srid = n
	}
	wkb := bytes.Clone(b[sridBytes:])
	if f.kind == kindGeometry {
		return &connect.Struct{Schema: f.schema, Values: []any{wkb, srid, nil}}, nil
	}
	x := math.Float64frombits(binary.LittleEndian.Uint64(wkb[5:]))
	y := math.Float64frombits(binary.LittleEndian.Uint64(wkb[13:]))
	return &connect.Struct{Schema: f.schema, Values: []any{x, y, wkb, srid}}, nil
}

// text converts a value that a query returned as a string.
func (f *field) text(b []byte) (any, error) {
	switch f.kind {
	case kindText, kindEnum, kindSet, kindJSON, kindAddress:
		return decodeUTF8(b), nil
	case kindBinary:
		return f.binary(b), nil
	case kindPoint, kindGeometry, kindVector:
		return f.structured(b)
	case kindBits:
		return f.integer(int64(bigEndian(b))), nil
	case kindDecimal:
		return f.decimal(string(b))
	case kindTime:
		micros, err := parseDuration(string(b))
		if err != nil {
			return nil, err
		}
		return f.duration(micros)
	case kindDate, kindDateTime, kindTimestamp:
		c, err := parseCivil(string(b))
		if err != nil {
			return nil, err
		}
		return f.civil(c)
	default:
		return f.number(string(b))
	}
}

// number converts the text of a number to an integer or floating-point type.
func (f *field) number(text string) (any, error) {
	if f.kind == kindFloat {
		x, err := strconv.ParseFloat(text, 64)
		return f.float(x), err
	}
	if n, err := strconv.ParseUint(text, 10, 64); err == nil {
		return f.integer(int64(n)), nil
	}
	d, err := connect.ParseDecimal(text)
	if err != nil {
		return nil, fmt.Errorf("the value is not a number, although the column is %s", f.column.Type)
	}
	return f.integer(round(d, 0).Unscaled.Int64()), nil
}

// round rounds half away from zero.
func round(d connect.Decimal, scale int) connect.Decimal {
	rounded := exact.New(d.Unscaled, d.Scale).Round(scale, exact.HalfAwayFromZero)
	return connect.Decimal{Unscaled: rounded.Unscaled(), Scale: rounded.Scale()}
}

// parseDefault converts the literal of a column's default. It returns nil if the literal cannot be converted.
func (f *field) parseDefault(text string) any {
	if f.kind == kindText || f.kind == kindEnum || f.kind == kindSet || f.kind == kindJSON || f.kind == kindBinary {
		value, _ := f.text([]byte(text)) // never fails
		return value
	}
	switch text = strings.TrimSpace(text); strings.ToLower(text) {
	case "true":
		text = "1"
	case "false":
		text = "0"
	}
	var value any
	var err error
	switch f.kind {
	case kindBits:
		var n uint64
		n, err = strconv.ParseUint(text, 2, 64)
		value = f.integer(int64(n))
	case kindDecimal:
		// The literal can have more digits than the column, and the server rounds it.
		var d connect.Decimal
		if d, err = connect.ParseDecimal(text); err == nil {
			value, err = f.decimal(round(d, max(f.column.Scale, 0)).String())
		}
	case kindDate, kindDateTime, kindTimestamp:
		// An invalid date, and CURRENT_TIMESTAMP in a TIMESTAMP column, count as the zero date.
		if value, err = f.text([]byte(text)); err != nil || f.kind == kindTimestamp && text == ddl.Now {
			value, err = f.civil(civil{})
		} else if c, _ := parseCivil(text); f.kind == kindTimestamp && !c.isZero() {
			value = f.timestamp(c.time(), f.column.Length)
		}
	case kindPoint, kindGeometry, kindVector:
	default:
		value, err = f.text([]byte(text))
	}
	if err != nil {
		return nil
	}
	return exactvalue.StandIn(value)
}

func bigEndian(b []byte) (n uint64) {
	for _, x := range b {
		n = n<<8 | uint64(x)
	}
	return n
}
