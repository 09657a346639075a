package datafile

import (
	"math"
	"math/big"
	"strconv"
	"strings"

	"github.com/parquet-go/parquet-go/format"

	"ottla.dev/ottla/internal/iceberg"
)

// A metricsMode is what a manifest records about a column.
type metricsMode int8

const (
	noMetrics metricsMode = iota
	countsOnly
	truncatedBounds
	fullBounds
)

const (
	defaultModeProperty = "write.metadata.metrics.default"
	columnModePrefix    = "write.metadata.metrics.column."
	maxInferredProperty = "write.metadata.metrics.max-inferred-column-defaults"

	defaultMaxInferred = 100
	boundLength        = 16 // of iceberg.LowerBound and iceberg.UpperBound
)

// metricsModes returns the mode of each column. As in Iceberg's Java library, only the first columns
// of a wide table have metrics by default, which keeps its manifests small.
func metricsModes(columns []*column, properties map[string]string) []metricsMode {
	inferred, err := strconv.Atoi(properties[maxInferredProperty])
	if err != nil {
		inferred = defaultMaxInferred
	}
	modes := make([]metricsMode, len(columns))
	for i, c := range columns {
		text, set := properties[columnModePrefix+c.name]
		if !set {
			text, set = properties[defaultModeProperty]
		}
		if set || i < inferred {
			modes[i] = parseMetricsMode(text)
		}
	}
	return modes
}

func parseMetricsMode(text string) metricsMode {
	text = strings.ToLower(text)
	switch text {
	case "none":
		return noMetrics
	case "counts":
		return countsOnly
	case "full":
		return fullBounds
	}
	// Bounds must not reveal more of a value than the table allows.
	digits := strings.TrimSuffix(strings.TrimPrefix(text, "truncate("), ")")
	if length, err := strconv.Atoi(digits); err == nil && length < boundLength {
		return countsOnly
	}
	return truncatedBounds
}

// addMetrics derives a file's metrics from the statistics of its row groups.
func (w *Writer) addMetrics(file *iceberg.DataFile, footer *format.FileMetaData) {
	file.ColumnSizes = map[int]int64{}
	file.ValueCounts = map[int]int64{}
	file.NullCounts = map[int]int64{}
	file.NaNCounts = map[int]int64{}
	file.LowerBounds = map[int][]byte{}
	file.UpperBounds = map[int][]byte{}
	for _, group := range footer.RowGroups {
		file.SplitOffsets = append(file.SplitOffsets, group.FileOffset)
	}
	for i, c := range w.columns {
		if w.modes[i] != noMetrics {
			c.addMetrics(file, footer, w.modes[i])
		}
	}
}

func (c *column) addMetrics(file *iceberg.DataFile, footer *format.FileMetaData, mode metricsMode) {
	id := c.field.ID
	t := c.field.Type
	var lower, upper any
	for _, group := range footer.RowGroups {
		chunk := &group.Columns[c.index].MetaData
		file.ColumnSizes[id] += chunk.TotalCompressedSize
		// Parquet counts an empty list as a null element, and readers do not filter by elements.
		if c.repeated {
			continue
		}
		file.ValueCounts[id] += chunk.NumValues
		file.NullCounts[id] += chunk.Statistics.NullCount
		if chunk.Statistics.NullCount == chunk.NumValues {
			continue
		}
		if v := c.statistic(chunk.Statistics.MinValue, -1); v != nil &&
			(lower == nil || iceberg.Compare(v, lower) < 0) {
			lower = v
		}
		if v := c.statistic(chunk.Statistics.MaxValue, +1); v != nil &&
			(upper == nil || iceberg.Compare(v, upper) > 0) {
			upper = v
		}
	}
	if !c.repeated && (t.Kind == iceberg.Float || t.Kind == iceberg.Double) {
		file.NaNCounts[id] = c.nans
	}
	if mode == countsOnly || lower == nil || upper == nil {
		return
	}
	if mode == fullBounds {
		file.LowerBounds[id] = iceberg.EncodeValue(t, lower)
		file.UpperBounds[id] = iceberg.EncodeValue(t, upper)
		return
	}
	if bound := iceberg.LowerBound(t, lower); bound != nil {
		file.LowerBounds[id] = bound
	}
	if bound := iceberg.UpperBound(t, upper); bound != nil {
		file.UpperBounds[id] = bound
	}
}

// statistic decodes a minimum or maximum of Parquet, and returns nil for NaN. Iceberg sorts -0 before
// +0 and Parquet does not, so a zero gets the given sign.
func (c *column) statistic(plain Row, sign float64) any {
	t := &c.field.Type
	switch {
	case t.Kind == iceberg.Decimal && t.Precision <= maxIntDigits:
		return big.NewInt(int64(plain.int32()))
	case t.Kind == iceberg.Decimal && t.Precision <= maxLongDigits:
		return big.NewInt(plain.int64())
	}
	value := plain.primitive(t.Kind)
	var f float64
	switch v := value.(type) {
	case float32:
		f = float64(v)
	case float64:
		f = v
	default:
		return value
	}
	if math.IsNaN(f) {
		return nil
	}
	if f == 0 {
		f = math.Copysign(0, sign)
	}
	if t.Kind == iceberg.Float {
		return float32(f)
	}
	return f
}
