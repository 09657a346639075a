package s3

import (
	"cmp"
	"fmt"
	"io"
	"math/big"
	"slices"
	"time"

	"github.com/parquet-go/parquet-go"
	footer "github.com/parquet-go/parquet-go/format"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/twos"
)

// This file chooses the logical types of Parquet columns. The stored values are those of the Avro encoding, except
// for a decimal that is too long for query engines, which becomes text.

const (
	typesProperty = "ottla.parquet.types"
	// maxEngineDigits is the precision of the widest decimal of DuckDB, Spark and Trino. DuckDB reads a wider one as
	// a float, and often as the wrong one.
	maxEngineDigits = 38
	// maxShortDecimal is a length in bytes up to which no decimal exceeds maxEngineDigits.
	maxShortDecimal = 15
)

// A narrowing is a column whose logical type cannot hold every value of its Avro type. It applies to an object only if
// all of the object's values fit.
type narrowing struct {
	column int
	fits   func(parquet.Value) bool
}

// logicalType returns the node of the next column, given the node of its physical type.
func (t *table) logicalType(a *format.Avro, physical parquet.Node) (parquet.Node, error) {
	unit := parquet.Millisecond
	if a.Props.String(widenedAttribute) != "" {
		unit = parquet.Microsecond
	}
	switch cmp.Or(a.Props.String(widenedAttribute), a.Props.String("logicalType")) {
	case "date":
		return parquet.Date(), nil
	case "time-millis":
		return parquet.Time(unit), nil
	case "timestamp-millis":
		return parquet.Timestamp(unit), nil
	case "decimal":
		return t.decimal(a.Props.Int("scale"), a.Props.Int("precision"))
	}
	if !t.forEngines {
		return physical, nil
	}
	// Debezium's timestamps are those of columns without a time zone.
	switch a.Type + " " + cmp.Or(a.Props.String("logicalType"), a.Props.String("connect.name")) {
	case "long timestamp-micros":
		return parquet.Timestamp(parquet.Microsecond), nil
	case "long timestamp-nanos":
		return parquet.Timestamp(parquet.Nanosecond), nil
	case "int io.debezium.time.Date":
		return parquet.Date(), nil
	case "long io.debezium.time.Timestamp", "long local-timestamp-millis":
		return parquet.TimestampAdjusted(parquet.Millisecond, false), nil
	case "long io.debezium.time.MicroTimestamp", "long local-timestamp-micros":
		return parquet.TimestampAdjusted(parquet.Microsecond, false), nil
	case "long io.debezium.time.NanoTimestamp", "long local-timestamp-nanos":
		return parquet.TimestampAdjusted(parquet.Nanosecond, false), nil
	case "int io.debezium.time.Time":
		return t.timeOfDay(parquet.Millisecond, physical), nil
	case "long io.debezium.time.MicroTime", "long time-micros":
		return t.timeOfDay(parquet.Microsecond, physical), nil
	case "long io.debezium.time.NanoTime":
		return t.timeOfDay(parquet.Nanosecond, physical), nil
	}
	return physical, nil
}

// narrows reports whether the next column may get a type that holds only the values that fit.
func (t *table) narrows(fits func(parquet.Value) bool) bool {
	if !t.forEngines || slices.Contains(t.wide, len(t.columns)) {
		return false
	}
	t.narrowings = append(t.narrowings, narrowing{len(t.columns), fits})
	return true
}

// timeOfDay keeps integers for an object with a TIME of MySQL that is negative or longer than a day.
func (t *table) timeOfDay(unit parquet.TimeUnit, physical parquet.Node) parquet.Node {
	day := int64(24 * time.Hour / unit.Duration())
	if t.narrows(func(v parquet.Value) bool { return v.Int64() >= 0 && v.Int64() <= day }) {
		return parquet.TimeAdjusted(unit, false)
	}
	return physical
}

func (t *table) decimal(scale, precision int) (parquet.Node, error) {
	if scale < 0 || precision < max(scale, 1) {
		return nil, fmt.Errorf("a decimal of precision %d and scale %d cannot be written as Parquet", precision, scale)
	}
	limit := new(big.Int).Exp(big.NewInt(10), big.NewInt(maxEngineDigits), nil)
	fits := func(v parquet.Value) bool {
		return len(v.ByteArray()) <= maxShortDecimal || twos.Decode(v.ByteArray()).CmpAbs(limit) < 0
	}
	switch {
	case precision <= maxEngineDigits, !t.forEngines:
		return parquet.Decimal(scale, precision, parquet.ByteArrayType), nil
	case scale <= maxEngineDigits && t.narrows(fits):
		return parquet.Decimal(scale, maxEngineDigits, parquet.ByteArrayType), nil
	}
	return parquet.String(), nil
}

func isString(t *footer.LogicalType) bool {
	_, ok := t.Value.(*footer.StringType)
	return ok
}

// decimalText converts the unscaled values that read returns to text.
func decimalText(read func() parquet.Value, scale int) func() parquet.Value {
	return func() parquet.Value {
		return parquet.ByteArrayValue([]byte(connect.DecimalFromBytes(read().ByteArray(), scale).String()))
	}
}

// wideColumns returns the columns whose narrowing does not fit all records.
func (t *table) wideColumns(records io.Reader) (wide []int, _ error) {
	err := t.eachBlock(records, func(int) error {
		for _, n := range t.narrowings {
			exceeds := func(v parquet.Value) bool { return !v.IsNull() && !n.fits(v) }
			if !slices.Contains(wide, n.column) && slices.ContainsFunc(t.columns[n.column], exceeds) {
				wide = append(wide, n.column)
			}
		}
		return nil
	})
	return wide, err
}
