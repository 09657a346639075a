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
	// floatDigits is the number of decimal digits that survive a JSON converter's doubles.
	floatDigits = 15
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
// a fixed scale, which becomes a double.
func restoreKind(value any, kind string) (any, error) {
	whole, isInteger := reshape.Int64(value)
	_, isFloat := value.(float64)
	text, isText := value.(string)
	scale, hasScale := strings.CutPrefix(kind, "numeric:")
	switch {
	case hasScale && (isInteger || isFloat):
		return restoreDecimal(value, scale)
	case isInteger && (kind == "double" || kind == "real" || strings.HasPrefix(kind, "numeric~")):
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

func restoreDecimal(value any, scaleText string) (any, error) {
	text := convert.ToString(value)
	f, isFloat := value.(float64)
	if isFloat {
		text = strconv.FormatFloat(f, 'f', -1, 64)
	}
	d, err := connect.ParseDecimal(text)
	if err != nil {
		return nil, err
	}
	scale, err := strconv.ParseUint(scaleText, 10, 8)
	if err != nil {
		return nil, fmt.Errorf("invalid scale in the header %s: %w", kindsHeader, err)
	}

	// The converter has parsed a fraction as a double. More digits than a double guarantees may already be wrong, so
	// the record is rejected.
	significant := strings.Trim(d.Unscaled.String(), "-0")
	d, exact := d.Rescale(int(scale))
	if !exact || isFloat && len(significant) > floatDigits {
		return nil, fmt.Errorf("the converter may have rounded a numeric with more than %d digits; "+
			"cast it to text in the query", floatDigits)
	}
	return d, nil
}
