package rawjson

import (
	"bytes"
	"encoding/json"
	"math"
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
	text, _ := json.Marshal(f) // fails only for the numbers above
	return append(dst, text...)
}
