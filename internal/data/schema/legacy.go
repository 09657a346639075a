package schema

import (
	"bytes"
	"math"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/text/rawjson"
)

// This file writes the scalars of the legacy style. That is the typed JSON of stored SQL plans of version 1, whose keys
// and state depend on it, so it must not change. It keeps some of the kinds that the usual JSON forms lose: 64-bit
// integers and decimals are numbers, a float always has a fraction or an exponent, a union is its value, and a timestamp
// is @ followed by its milliseconds since the Unix epoch.

func appendLegacyTime(out []byte, ms int64) []byte {
	return strconv.AppendInt(append(out, '@'), ms, 10)
}

// appendFloat appends a float or double in a style other than the typed style.
func (s style) appendFloat(out []byte, f float64, isSingle bool) []byte {
	isLegacy := s == legacyStyle && !math.IsNaN(f) && !math.IsInf(f, 0)
	bits := 64
	switch {
	case !isLegacy && isSingle:
		return rawjson.AppendFloat(out, float32(f))
	case !isLegacy:
		if out, ok := appendShortDouble(out, f, ""); ok {
			return out
		}
		return rawjson.AppendFloat(out, f)
	case isSingle:
		bits = 32
	}
	start := len(out)
	if out = strconv.AppendFloat(out, f, 'g', -1, bits); !bytes.ContainsAny(out[start:], ".e") {
		out = append(out, ".0"...)
	}
	return out
}

// appendLegacyInteger appends an int or long of Avro.
func appendLegacyInteger(out []byte, n *avroNode, v int64) []byte {
	perMilli := int64(1)
	switch logical := strings.TrimPrefix(n.source.LogicalType, "local-"); {
	case n.kind == avroInt && n.source.LogicalType == "date":
		return appendLegacyTime(out, v*24*60*60*1000)
	case n.kind == avroLong && logical == "timestamp-millis":
	case n.kind == avroLong && logical == "timestamp-micros":
		perMilli = 1e3
	case n.kind == avroLong && logical == "timestamp-nanos":
		perMilli = 1e6
	default:
		return strconv.AppendInt(out, v, 10)
	}
	ms := v / perMilli
	if v%perMilli < 0 {
		ms--
	}
	return appendLegacyTime(out, ms)
}
