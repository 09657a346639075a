package iceberg

import (
	"fmt"
	"math"
	"math/big"
	"strings"
	"time"

	"ottla.dev/ottla/connect/iceberg/internal/rows"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// A partitionCheck rejects values that fit their column, but overflow in the table's partition transform. For example,
// truncate(10) rounds the lowest int32 down to a number that no int32 holds, and hour() of an infinite timestamp
// exceeds 32 bits. Readers would skip the file of such a row, or the whole commit would fail. The check runs when a
// record is encoded, so that only this record is rejected.
type partitionCheck struct {
	field    iceberg.PartitionField
	source   iceberg.Field
	accessor *datafile.Accessor
	fits     func(value any) bool
}

// partitionRange returns the test for the values of a source column, or nil if all of them fit.
func partitionRange(transform iceberg.Transform, source iceberg.Type) func(value any) bool {
	if transform == "hour" {
		limit := math.MaxInt32 * time.Hour.Microseconds()
		return func(value any) bool {
			micros, _ := value.(int64)
			return -limit <= micros && micros <= limit
		}
	}
	truncate, err := transform.Bind(source)
	// The other transforms cannot overflow. newLayout has already rejected a transform that does not fit its column.
	if err != nil || !strings.HasPrefix(string(transform), "truncate") {
		return nil
	}
	switch source.Kind {
	case iceberg.Int, iceberg.Long:
		// Truncation rounds down, so a greater result has wrapped around.
		return func(value any) bool { return iceberg.Compare(truncate(value), value) <= 0 }
	case iceberg.Decimal:
		// Rounding a negative number down can add a digit: -99 becomes -100.
		limit := rows.DecimalLimit(source.Precision)
		return func(value any) bool {
			truncated, _ := truncate(value).(*big.Int)
			return truncated.CmpAbs(limit) < 0
		}
	}
	return nil
}

func (l *layout) checkPartition(row datafile.Row) error {
	for _, check := range l.checks {
		if value := check.accessor.Value(row); value != nil && !check.fits(value) {
			return badRecord(fmt.Errorf(
				"field %q of type %s is out of range for the partition field %s, which is its %s",
				check.source.Name, check.source.Type, check.field.Name, check.field.Transform))
		}
	}
	return nil
}
