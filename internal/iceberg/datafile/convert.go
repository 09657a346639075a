package datafile

import (
	"errors"
	"fmt"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/format"

	"ottla.dev/ottla/internal/data/twos"
	"ottla.dev/ottla/internal/iceberg"
)

// A converter appends a Parquet value that is not null.
type converter func(row Row, v *parquet.Value) (Row, error)

const (
	julianDayOfEpoch = 2_440_588
	microsPerDay     = int64(24 * time.Hour / time.Microsecond)
)

// converterFor returns nil if a column of type from cannot be read as to.
func converterFor(to *iceberg.Type, from parquet.Type) converter {
	physical := from.Kind()
	switch kind := to.Kind; {
	case kind == iceberg.Decimal:
		return decimalConverter(to, from)
	case kind == iceberg.Time, kind == iceberg.Timestamp, kind == iceberg.TimestampTz:
		return timeConverter(from)
	case kind == iceberg.Boolean && physical == parquet.Boolean:
		return func(row Row, v *parquet.Value) (Row, error) { return row.AppendBool(v.Boolean()), nil }
	case (kind == iceberg.Int || kind == iceberg.Date) && physical == parquet.Int32:
		return func(row Row, v *parquet.Value) (Row, error) { return row.AppendInt(v.Int32()), nil }
	case kind == iceberg.Long && (physical == parquet.Int32 || physical == parquet.Int64):
		integer := integerReader(from)
		return func(row Row, v *parquet.Value) (Row, error) { return row.AppendLong(integer(v)), nil }
	case kind == iceberg.Float && physical == parquet.Float:
		return func(row Row, v *parquet.Value) (Row, error) { return row.AppendFloat(v.Float()), nil }
	case kind == iceberg.Double && physical == parquet.Float:
		return func(row Row, v *parquet.Value) (Row, error) { return row.AppendDouble(float64(v.Float())), nil }
	case kind == iceberg.Double && physical == parquet.Double:
		return func(row Row, v *parquet.Value) (Row, error) { return row.AppendDouble(v.Double()), nil }
	case (kind == iceberg.String || kind == iceberg.Binary) && hasBytes(from):
		return func(row Row, v *parquet.Value) (Row, error) { return row.AppendBinary(v.ByteArray()), nil }
	case (kind == iceberg.UUID || kind == iceberg.Fixed) && hasBytes(from):
		return fixedConverter(width(to))
	}
	return nil
}

func hasBytes(t parquet.Type) bool {
	return t.Kind() == parquet.ByteArray || t.Kind() == parquet.FixedLenByteArray
}

func logicalType(t parquet.Type) format.LogicalTypeValue {
	if logical := t.LogicalType(); logical != nil {
		return logical.Value
	}
	return nil
}

// integerReader returns the function that widens the values of an INT32 or INT64 column.
func integerReader(from parquet.Type) func(*parquet.Value) int64 {
	if from.Kind() == parquet.Int64 {
		return func(v *parquet.Value) int64 { return v.Int64() }
	}
	if logical, ok := logicalType(from).(*format.IntType); ok && !logical.IsSigned {
		return func(v *parquet.Value) int64 { return int64(v.Uint32()) }
	}
	return func(v *parquet.Value) int64 { return int64(v.Int32()) }
}

func fixedConverter(length int) converter {
	return func(row Row, v *parquet.Value) (Row, error) {
		value := v.ByteArray()
		if len(value) != length {
			return nil, fmt.Errorf("a value has %d bytes, but its column has %d", len(value), length)
		}
		return append(row, value...), nil
	}
}

func decimalConverter(to *iceberg.Type, from parquet.Type) converter {
	logical, ok := logicalType(from).(*format.DecimalType)
	if !ok || int(logical.Scale) != to.Scale || int(logical.Precision) > to.Precision {
		return nil
	}
	if !hasBytes(from) {
		integer := integerReader(from)
		return func(row Row, v *parquet.Value) (Row, error) { return twos.Append128(row, integer(v)), nil }
	}
	return func(row Row, v *parquet.Value) (Row, error) {
		value := v.ByteArray()
		if len(value) > decimalBytes {
			return nil, fmt.Errorf("a decimal has %d bytes, and the limit is %d", len(value), decimalBytes)
		}
		return twos.AppendExtended(row, value, decimalBytes), nil
	}
}

// timeConverter also reads the units that files imported from Hive or Spark can have.
func timeConverter(from parquet.Type) converter {
	if from.Kind() == parquet.Int96 {
		return convertInt96
	}
	if from.Kind() != parquet.Int32 && from.Kind() != parquet.Int64 {
		return nil
	}
	var unit time.Duration
	switch logical := logicalType(from).(type) {
	case *format.TimestampType:
		unit = logical.Unit.Value.Duration()
	case *format.TimeType:
		unit = logical.Unit.Value.Duration()
	default:
		return nil
	}
	integer := integerReader(from)
	if unit == time.Nanosecond {
		return func(row Row, v *parquet.Value) (Row, error) { return appendNanos(row, 0, integer(v)) }
	}
	factor := unit.Microseconds()
	return func(row Row, v *parquet.Value) (Row, error) { return row.AppendLong(integer(v) * factor), nil }
}

// convertInt96 reads the nanoseconds of a day, followed by the Julian day.
func convertInt96(row Row, v *parquet.Value) (Row, error) {
	words := v.Int96()
	nanos := int64(words[1])<<32 | int64(words[0])
	return appendNanos(row, int64(int32(words[2]))-julianDayOfEpoch, nanos)
}

func appendNanos(row Row, days, nanos int64) (Row, error) {
	if nanos%int64(time.Microsecond) != 0 {
		return nil, errors.New("a time has nanoseconds, which a column of microseconds would lose")
	}
	return row.AppendLong(days*microsPerDay + nanos/int64(time.Microsecond)), nil
}
