package iceberg

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/iceberg/internal/rows"
	"ottla.dev/ottla/connect/internal/reshape"
)

// Ottla's SQL writes the rows of a materialized view as JSON without a schema, which loses their types. If the first
// price is 2, the sink would create a long column, although the next price is 2.50. Such records therefore have a
// header with the SQL types ("kinds"), by which the sink restores the values before it infers any column.

const (
	// kindsHeader has the SQL types of the fields of a query's result that its JSON does not show.
	kindsHeader = "ottla.kinds"
	// viewHeader marks the records of a view whose rows change.
	viewHeader = "ottla.view"
	// quotientScale is the scale of a new column for a numeric without a fixed scale. It holds the results of avg and of
	// most divisions, and leaves 18 digits before the decimal point.
	quotientScale = 20
)

// recordKey returns the key of a record. A view with a single row, such as a total, has the key {}, which has no field
// that could identify the row. recordKey returns that key as a string, so that it gets the column _key.
func recordKey(r *connect.SinkRecord) datum {
	key := parseKey(r.KeySchema, r.Key)
	if fields, isMap := key.value.(connect.Map); !isMap || len(fields) > 0 {
		return key
	}
	if _, ofView := header(r, viewHeader); ofView {
		return datum{value: "{}"}
	}
	return key
}

// restoreKinds converts the fields of r.Value to the types in the record's kindsHeader, if it has that header.
func restoreKinds(r *connect.SinkRecord) error {
	row, isMap := r.Value.(connect.Map)
	if !isMap || r.ValueSchema != nil {
		return nil
	}
	kinds, found := header(r, kindsHeader)
	if !found {
		return nil
	}
	// The header is a JSON object such as {"price":"numeric:2"}. Like a record key, it may still be unparsed text.
	names := parseKey(nil, kinds.value).value
	row = slices.Clone(row)
	for i, e := range row {
		kind, _ := member(names, rows.KeyName(e.Key)).(string)
		restored, err := restoreKind(e.Value, kind)
		if err != nil {
			return badRecord(fmt.Errorf("field %.200q: %w", rows.KeyName(e.Key), err))
		}
		row[i].Value = restored
	}
	r.Value = row
	return nil
}

// restoreKind converts one value. The kind "numeric:2" is a decimal with scale 2, and "numeric~0" is a numeric without
// a fixed scale.
func restoreKind(value any, kind string) (any, error) {
	whole, isInteger := reshape.Int64(value)
	text, isText := value.(string)
	switch {
	case strings.HasPrefix(kind, "numeric"):
		return restoreNumeric(value, kind)
	case isInteger && (kind == "double" || kind == "real"):
		// An integer that a double would round stays an integer.
		if int64(float64(whole)) == whole {
			return float64(whole), nil
		}
	case isText && kind == "timestamp":
		if t, err := time.Parse(time.RFC3339Nano, text); err == nil {
			return t, nil
		}
	}
	return value, nil
}

func restoreNumeric(value any, kind string) (any, error) {
	var text string
	switch v := value.(type) {
	case float64: // the converter reads a number as a double only if that keeps its digits
		text = strconv.FormatFloat(v, 'f', -1, 64)
	case int64, connect.Decimal:
		text = convert.ToString(v)
	default:
		return value, nil
	}
	d, err := connect.ParseDecimal(text)
	if err != nil {
		return nil, err
	}
	scaleText, isFixed := strings.CutPrefix(kind, "numeric:")
	if !isFixed {
		wide, exact := d.Rescale(quotientScale)
		if exact && wide.Unscaled.CmpAbs(rows.DecimalLimit(rows.MaxDecimalDigits)) < 0 {
			return wide, nil
		}
		return d, nil
	}
	scale, err := strconv.ParseUint(scaleText, 10, 8)
	if err != nil {
		return nil, fmt.Errorf("invalid scale in the header %s: %w", kindsHeader, err)
	}
	d, exact := d.Rescale(int(scale))
	if !exact {
		return nil, fmt.Errorf("the number has more than the %d decimal places of its type", scale)
	}
	return d, nil
}
