package rawjson

import (
	"bytes"
	"encoding/json"
	"math"
	"strconv"
)

// Marshal is like json.Marshal, but does not escape <, > and &. People read the result, and Java's libraries do not
// escape these characters either.
func Marshal(v any) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return bytes.TrimSuffix(text.Bytes(), []byte("\n")), err
}

// AppendFloat appends the shortest digits that give the same number in the precision of F. NaN and the infinities,
// which JSON lacks, are written as strings with Java's spelling.
func AppendFloat[F float32 | float64](dst []byte, f F) []byte {
	switch wide := float64(f); {
	case math.IsNaN(wide):
		return append(dst, `"NaN"`...)
	case math.IsInf(wide, 1):
		return append(dst, `"Infinity"`...)
	case math.IsInf(wide, -1):
		return append(dst, `"-Infinity"`...)
	}
	bits := 64
	if _, isSingle := any(f).(float32); isSingle {
		bits = 32
	}
	// As in encoding/json and JavaScript, only very small and very large numbers have an exponent.
	if size := max(f, -f); size == 0 || 1e-6 <= size && size < 1e21 {
		return strconv.AppendFloat(dst, float64(f), 'f', -1, bits)
	}
	dst = strconv.AppendFloat(dst, float64(f), 'e', -1, bits)
	if last := len(dst) - 1; string(dst[last-len("e-0"):last]) == "e-0" { // strconv pads the exponent to two digits
		return append(dst[:last-1], dst[last])
	}
	return dst
}
