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
)

const (
	// kindsHeader has the SQL types of the fields of a query's result that its JSON does not show.
	kindsHeader = "ottla.kinds"
	// viewHeader marks the records of a view whose rows change.
	viewHeader = "ottla.view"
	// floatDigits is the number of decimal digits that survive a JSON converter's doubles.
	floatDigits = 15
)

// recordKey returns the key of a record. That of a view with one row, such as a total, is an object without
// fields. It counts as text, so that it gets a column.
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

// restoreKinds gives the values of a record of Ottla's SQL their types, so that a column is not inferred as
// a long from a sum that happens to be whole.
func restoreKinds(r *connect.SinkRecord) error {
	row, isMap := r.Value.(connect.Map)
	if !isMap || r.ValueSchema != nil {
		return nil
	}
	kinds, found := header(r, kindsHeader)
	if !found {
		return nil
	}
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

func restoreKind(value any, kind string) (any, error) {
	whole, isInteger := rows.IntegerOf(value)
	_, isFloat := value.(float64)
	text, isText := value.(string)
	scale, hasScale := strings.CutPrefix(kind, "numeric:")
	switch {
	case hasScale && (isInteger || isFloat):
		return restoreDecimal(value, scale)
	case isInteger && (kind == "double" || kind == "real" || strings.HasPrefix(kind, "numeric~")):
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
	significant := strings.Trim(d.Unscaled.String(), "-0")
	d, exact := d.Rescale(int(scale))
	if !exact || isFloat && len(significant) > floatDigits {
		return nil, fmt.Errorf("the converter may have rounded a numeric with more than %d digits; "+
			"cast it to text in the query", floatDigits)
	}
	return d, nil
}
