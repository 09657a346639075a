package rows

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/internal/logical"
	"ottla.dev/ottla/connect/internal/reshape"
	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// These encoders write booleans, numbers, strings and bytes. A value need not have its column's type, as long as the
// conversion is exact: a long column takes "12" and 3.0, but rejects 3.5 and 1e19. Rounding or cutting a value would
// silently make the table differ from the topic.

const (
	uuidBytes = 16
	// maxNumberText and maxNumberScale bound the work for a number that a string spells out.
	maxNumberText  = 1000
	maxNumberScale = 2000
)

// The reasons for which a value of a suitable type does not fit.
const (
	outOfRange  = "the value is out of range"
	wouldRound  = "the value would be rounded"
	notANumber  = "the value is not a finite number"
	invalidText = "the text does not have the type's format"
)

// bindPrimitive selects the encoder for the column's type once, instead of for each value.
func (c *Column) bindPrimitive() {
	switch t := c.field.Type; t.Kind {
	case iceberg.Boolean:
		c.appendValue = (*Column).appendBoolean
	case iceberg.Int, iceberg.Long:
		c.appendValue = (*Column).appendInteger
	case iceberg.Float, iceberg.Double:
		c.appendValue = (*Column).appendFloat
	case iceberg.Decimal:
		c.appendValue = (*Column).appendDecimal
		c.limit = DecimalLimit(t.Precision)
	case iceberg.String:
		c.appendValue = (*Column).appendString
	case iceberg.Binary, iceberg.Fixed, iceberg.UUID:
		c.appendValue = (*Column).appendBytes
	case iceberg.Date:
		c.appendValue = (*Column).appendDate
	case iceberg.Time:
		c.appendValue = (*Column).appendTime
	case iceberg.Timestamp, iceberg.TimestampTz:
		c.appendValue = (*Column).appendTimestamp
	default:
		c.appendValue = (*Column).appendUnsupported
	}
}

// DecimalLimit returns the lowest unscaled magnitude that has too many digits.
func DecimalLimit(precision int) *big.Int { return exact.Pow10(precision) }

func (c *Column) appendUnsupported(_ datafile.Row, schema *connect.Schema, value any) (datafile.Row, error) {
	return nil, c.mismatch(schema, value, "the sink does not support that type")
}

func (c *Column) appendBoolean(row datafile.Row, schema *connect.Schema, value any) (datafile.Row, error) {
	switch v := value.(type) {
	case bool:
		return row.AppendBool(v), nil
	case string:
		isTrue := strings.EqualFold(v, "true")
		if !isTrue && !strings.EqualFold(v, "false") {
			return nil, c.mismatch(schema, value, invalidText)
		}
		return row.AppendBool(isTrue), nil
	}
	return nil, c.mismatch(schema, value, "")
}

// variableDecimal returns the number in Debezium's struct for a decimal without a fixed scale.
func variableDecimal(v *connect.Struct) (_ connect.Decimal, ok bool) {
	scale, hasScale := v.Get("scale").(int32)
	unscaled, hasValue := v.Get("value").([]byte)
	if v.Schema.Name != debeziumDecimal || !hasScale || !hasValue || max(scale, -scale) > connect.MaxDecimalExponent {
		return connect.Decimal{}, false
	}
	return connect.DecimalFromBytes(unscaled, int(scale)), true
}

// number returns a number of any type, or its text, as a decimal. A floating-point number counts as the shortest
// decimal that identifies it, so that 19.99 from a JSON document fits a decimal with scale 2.
func (c *Column) number(schema *connect.Schema, value any) (connect.Decimal, error) {
	if n, isInteger := reshape.Int64(value); isInteger {
		return connect.Decimal{Unscaled: big.NewInt(n)}, nil
	}
	var text string
	switch v := value.(type) {
	case connect.Decimal:
		return v, nil
	case float64:
		text = strconv.FormatFloat(v, 'e', -1, 64)
	case float32:
		text = strconv.FormatFloat(float64(v), 'e', -1, 32)
	case string:
		text = v
	case time.Time:
		// A time counts as Connect's number of days or milliseconds, which cannot hold a finer fraction.
		n, err := convert.TimeNumber(schema, v)
		if err != nil || v.Nanosecond()%int(time.Millisecond) != 0 {
			return connect.Decimal{}, c.mismatch(schema, value, wouldRound)
		}
		return connect.Decimal{Unscaled: big.NewInt(n)}, nil
	case *connect.Struct:
		if d, ok := variableDecimal(v); ok {
			return d, nil
		}
		return connect.Decimal{}, c.mismatch(schema, value, "")
	case connect.Map:
		if text = wrappedNumber(v); text == "" {
			return connect.Decimal{}, c.mismatch(schema, value, "")
		}
	default:
		return connect.Decimal{}, c.mismatch(schema, value, "")
	}
	if len(text) > maxNumberText {
		return connect.Decimal{}, c.mismatch(schema, value, notANumber)
	}
	d, err := connect.ParseDecimal(text)
	if err != nil {
		return connect.Decimal{}, c.mismatch(schema, value, notANumber)
	}
	if max(d.Scale, -d.Scale) > maxNumberScale {
		return connect.Decimal{}, c.mismatch(schema, value, outOfRange)
	}
	return d, nil
}

// wrappedNumber returns the digits in an object of MongoDB's Extended JSON, or "". A field of its documents can be 1 in
// one record, and {"$numberLong":"5000000000"} in the next.
func wrappedNumber(object connect.Map) (text string) {
	if len(object) == 1 {
		switch object[0].Key {
		case "$numberInt", "$numberLong", "$numberDouble", "$numberDecimal":
			text, _ = object[0].Value.(string)
		}
	}
	return text
}

// unscaled returns a number times ten to the power of scale, which must be whole.
func (c *Column) unscaled(schema *connect.Schema, value any, scale int) (*big.Int, error) {
	d, err := c.number(schema, value)
	if err != nil {
		return nil, err
	}
	d, exact := d.Rescale(scale)
	if !exact {
		return nil, c.mismatch(schema, value, wouldRound)
	}
	return d.Unscaled, nil
}

func (c *Column) appendInteger(row datafile.Row, schema *connect.Schema, value any) (datafile.Row, error) {
	n, isInteger := reshape.Int64(value)
	if !isInteger {
		whole, err := c.unscaled(schema, value, 0)
		if err == nil && !whole.IsInt64() {
			err = c.mismatch(schema, value, outOfRange)
		}
		if err != nil {
			return nil, c.suggestDouble(err, schema, value)
		}
		n = whole.Int64()
	}
	if c.field.Type.Kind == iceberg.Long {
		return row.AppendLong(n), nil
	}
	if n < math.MinInt32 || n > math.MaxInt32 {
		return nil, c.mismatch(schema, value, outOfRange)
	}
	return row.AppendInt(int32(n)), nil
}

// A FractionError reports a schemaless number, such as 12.5, that does not fit a long column but would fit a double.
// The caller can resolve it by replacing the column.
type FractionError struct {
	error
	FieldID int
}

// suggestDouble wraps mismatch in a FractionError if a double column would resolve it.
func (c *Column) suggestDouble(mismatch error, schema *connect.Schema, value any) error {
	f, isFloat := value.(float64)
	if d, isDecimal := value.(connect.Decimal); isDecimal {
		f, isFloat = c.rules.asDouble(d)
	}
	isFinite := isFloat && !math.IsNaN(f) && !math.IsInf(f, 0)
	// Only a long can be the sink's guess for a schemaless JSON number. Any other integer column, and any field with a
	// schema, has a declared type.
	if schema != nil || !isFinite || c.field.Type.Kind != iceberg.Long {
		return mismatch
	}
	return FractionError{mismatch, c.field.ID}
}

func (c *Column) appendDecimal(row datafile.Row, schema *connect.Schema, value any) (datafile.Row, error) {
	unscaled, err := c.unscaled(schema, value, c.field.Type.Scale)
	if err != nil {
		return nil, err
	}
	if unscaled.CmpAbs(c.limit) >= 0 {
		return nil, c.mismatch(schema, value, outOfRange+"; "+useString+" or a wider decimal")
	}
	return row.AppendDecimal(unscaled), nil
}

func (c *Column) appendFloat(row datafile.Row, schema *connect.Schema, value any) (datafile.Row, error) {
	bits := 64
	if c.field.Type.Kind == iceberg.Float {
		bits = 32
	}
	if d, isDecimal := value.(connect.Decimal); isDecimal && schema == nil {
		if f, isDouble := c.rules.asDouble(d); isDouble {
			value = f
		}
	}
	f, exact := binaryFloat(value, bits)
	if !exact {
		var err error
		if f, err = c.nearestFloat(schema, value, bits); err != nil {
			return nil, err
		}
	}
	if bits == 32 {
		return row.AppendFloat(float32(f)), nil
	}
	return row.AppendDouble(f), nil
}

// asDouble returns the double that a decimal without a schema stands for, if any. C and other languages print a double
// with 17 digits, as in 0.10000000000000001, and a JSON converter reads such a number as a decimal to keep its digits.
func (r Rules) asDouble(d connect.Decimal) (f float64, isDouble bool) {
	const fractionDigits = 16
	f, err := strconv.ParseFloat(d.String(), 64)
	if err != nil {
		return 0, false
	}
	// The converter reads a double's shortest form as a double, so such a decimal has come from a declared type.
	return f, !printsAs(f, -1, 64, d) && (r.RoundUntyped || printsAs(f, fractionDigits, 64, d))
}

// printsAs reports whether a finite number has the value d when it is printed with a precision of strconv.FormatFloat.
func printsAs(f float64, precision, bits int, d connect.Decimal) bool {
	printed, _ := connect.ParseDecimal(strconv.FormatFloat(f, 'e', precision, bits))
	printed, exact := printed.Rescale(d.Scale)
	return exact && printed.Unscaled.Cmp(d.Unscaled) == 0
}

// binaryFloat converts a value to a floating-point number of 32 or 64 bits, and reports whether the result is exact.
func binaryFloat(value any, bits int) (f float64, exact bool) {
	switch v := value.(type) {
	case float64:
		f = v
	case float32:
		f = float64(v)
	case string:
		// Only NaN and the infinities are accepted here. nearestFloat checks the digits of any other text.
		parsed, err := strconv.ParseFloat(v, bits)
		return parsed, err == nil && (math.IsNaN(parsed) || math.IsInf(parsed, 0))
	default:
		n, isInteger := reshape.Int64(value)
		f = float64(n)
		// MaxInt64 rounds up to 2^63, which cannot be converted back for the comparison.
		if !isInteger || f >= math.MaxInt64 || int64(f) != n {
			return 0, false
		}
	}
	// NaN is not equal to itself, and so needs its own test.
	return f, bits == 64 || float64(float32(f)) == f || math.IsNaN(f)
}

// nearestFloat converts a number such as 0.1, which has no exact binary form. It accepts the nearest floating-point
// number if readers print that with the same digits.
func (c *Column) nearestFloat(schema *connect.Schema, value any, bits int) (float64, error) {
	d, err := c.number(schema, value)
	if err != nil {
		return 0, err
	}
	f, err := strconv.ParseFloat(d.String(), bits)
	if err != nil {
		return 0, c.mismatch(schema, value, outOfRange)
	}
	_, isDecimal := value.(connect.Decimal)
	switch {
	case printsAs(f, -1, bits, d):
	case isDecimal && schema == nil && bits == 64:
		return 0, c.mismatch(schema, value, wouldRound+"; "+useString+" or a decimal, or set "+badrecord.AcceptInexact)
	default:
		return 0, c.mismatch(schema, value, wouldRound)
	}
	return f, nil
}

func (c *Column) appendString(row datafile.Row, schema *connect.Schema, value any) (datafile.Row, error) {
	text, isString := value.(string)
	if !isString {
		var err error
		if text, err = c.textOf(schema, value); err != nil {
			return nil, err
		}
	}
	// A single invalid string would make the whole file unreadable for DuckDB and Arrow.
	if !utf8.ValidString(text) {
		return nil, c.mismatch(schema, value, "the text is not valid UTF-8")
	}
	return row.AppendString(text), nil
}

// textOf returns any value as text, and an object or an array as JSON. A string column must take every type, because a
// field of MongoDB's documents gets such a column if its first value is null.
func (c *Column) textOf(schema *connect.Schema, value any) (string, error) {
	// The column also gets exact values, such as "1 mon" or "infinity", beside which a count of units has no meaning.
	if IsDebeziumTime(SchemaName(schema)) && !c.rules.AcceptStandIns {
		if text, isTime := logical.TimeText(schema, value); isTime {
			return text, nil
		}
	}
	switch v := value.(type) {
	case bool, int8, int16, int32, int64, float32, float64:
		return convert.ToString(v), nil
	case connect.Decimal:
		return v.String(), nil
	case time.Time:
		return v.UTC().Format(timeLayout(schema)), nil
	case []byte:
		return base64.StdEncoding.EncodeToString(v), nil
	case *connect.Struct:
		if d, ok := variableDecimal(v); ok {
			return d.String(), nil
		}
	// Maps, arrays and the other structs are encoded as JSON below.
	case connect.Map, []any:
	default:
		return "", c.mismatch(schema, value, "")
	}
	if c.json == nil {
		c.json = &convert.JSONEncoder{NumericDecimals: true, KeepNulls: true}
	}
	text, err := c.json.Append(nil, schema, value)
	if err != nil {
		return "", c.mismatch(schema, value, err.Error())
	}
	return string(text), nil
}

// timeLayout returns the form of ISO 8601 for one of Connect's time types.
func timeLayout(schema *connect.Schema) string {
	switch SchemaName(schema) {
	case connect.DateName:
		return time.DateOnly
	case connect.TimeName:
		return "15:04:05.999999999"
	}
	return time.RFC3339Nano
}

func (c *Column) appendBytes(row datafile.Row, schema *connect.Schema, value any) (datafile.Row, error) {
	t := &c.field.Type
	var data []byte
	switch v := value.(type) {
	case []byte:
		data = v
	// JSON has no type for bytes, so a schemaless record has them in base64, or a UUID in its usual notation.
	case string:
		var err error
		if t.Kind == iceberg.UUID {
			data, err = hex.DecodeString(strings.ReplaceAll(v, "-", ""))
		} else {
			data, err = base64.StdEncoding.DecodeString(v)
		}
		if err != nil {
			return nil, c.mismatch(schema, value, invalidText)
		}
	default:
		return nil, c.mismatch(schema, value, "")
	}
	if t.Kind == iceberg.Binary {
		return row.AppendBinary(data), nil
	}
	length := t.Length
	if t.Kind == iceberg.UUID {
		length = uuidBytes
	}
	if len(data) != length {
		return nil, c.mismatch(schema, value, fmt.Sprintf("the value has %d bytes", len(data)))
	}
	// A value of fixed length needs no length prefix in the row.
	return append(row, data...), nil
}
