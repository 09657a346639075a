package transform

import (
	"math"
	"strings"

	"ottla.dev/ottla/connect"
)

// standsFor reports whether a result of castValue is the value, apart from a fraction or the digits that a float lacks.
func standsFor(result any, s *connect.Schema, value any) bool {
	text, isText := value.(string)
	switch result := result.(type) {
	case bool:
		if isText {
			return result || strings.EqualFold(text, "false")
		}
		return result || fitsInt64(value) // NaN and 2^64 become false
	case float32, float64:
		return !isInfinite(result) || isInfinite(value)
	case int8, int16, int32, int64:
		// Neither fails, because a narrower cast has not.
		want, _ := castValue(s, value, connect.TypeInt64)
		got, _ := castValue(nil, result, connect.TypeInt64)
		return got == want && fitsInt64(value)
	}
	return true
}

func fitsInt64(value any) bool {
	switch v := value.(type) {
	case float32:
		return fitsInt64(float64(v))
	case float64:
		return v >= math.MinInt64 && v < 1<<63
	case connect.Decimal:
		whole, _ := v.Rescale(0)
		return whole.Unscaled.IsInt64()
	}
	return true
}

func isInfinite(value any) bool {
	switch v := value.(type) {
	case float32:
		return math.IsInf(float64(v), 0)
	case float64:
		return math.IsInf(v, 0)
	case string:
		return strings.Contains(v, "Infinity")
	}
	return false
}
