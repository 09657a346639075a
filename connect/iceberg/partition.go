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

// A partitionCheck finds the values whose partition value would overflow. Readers would skip the file of
// such a row, or its commit would fail.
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
	if err != nil || !strings.HasPrefix(string(transform), "truncate") {
		return nil
	}
	switch source.Kind {
	case iceberg.Int, iceberg.Long:
		return func(value any) bool { return iceberg.Compare(truncate(value), value) <= 0 }
	case iceberg.Decimal:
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
			return badRecord(fmt.Errorf("field %q of type %s is out of range for the partition field %s, which is its %s",
				check.source.Name, check.source.Type, check.field.Name, check.field.Transform))
		}
	}
	return nil
}
