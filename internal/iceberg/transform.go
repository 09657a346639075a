package iceberg

import (
	"encoding/binary"
	"math"
	"math/big"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/twos"
)

// A Transform derives a partition value from a column. It is one of the constants, "bucket[N]" or "truncate[W]".
type Transform string

// The transforms that have no parameter.
const (
	Identity Transform = "identity"
	Year     Transform = "year"
	Month    Transform = "month"
	Day      Transform = "day"
	Hour     Transform = "hour"
	Void     Transform = "void"

	bucket   Transform = "bucket"
	truncate Transform = "truncate"
)

const (
	epochYear     = 1970
	monthsPerYear = 12
	secondsPerDay = 24 * 60 * 60
	microsPerHour = int64(time.Hour / time.Microsecond)
	microsPerDay  = 24 * microsPerHour
)

// split returns the name and the parameter of a transform. The name is empty if the parameter is invalid.
func (t Transform) split() (name Transform, parameter int) {
	text := strings.ToLower(string(t))
	for _, name := range []Transform{bucket, truncate} {
		if !strings.HasPrefix(text, string(name)) {
			continue
		}
		digits, ok := enclosed(text, string(name)+"[", "]")
		n, err := strconv.ParseInt(digits, 10, 32)
		if !ok || err != nil || n < 1 {
			return "", 0
		}
		return name, int(n)
	}
	return Transform(text), 0
}

// ResultType returns the type of the partition values, or an ErrInvalid if t cannot be applied to source.
func (t Transform) ResultType(source Type) (Type, error) {
	name, _ := t.split()
	hasTime := source.Kind == Timestamp || source.Kind == TimestampTz
	result := Type{Kind: Int}
	var applies bool
	switch name {
	case Identity, Void:
		applies = true
		result = source
	case bucket:
		applies = !slices.Contains([]Kind{Boolean, Float, Double}, source.Kind)
	case truncate:
		applies = slices.Contains([]Kind{Int, Long, Decimal, String, Binary}, source.Kind)
		result = source
	case Year, Month:
		applies = hasTime || source.Kind == Date
	case Day:
		applies = hasTime || source.Kind == Date
		result = Type{Kind: Date}
	case Hour:
		applies = hasTime
	default:
		return Type{}, invalid("unknown transform %q", t)
	}
	if !applies || !source.IsPrimitive() || source.Kind == Other {
		return Type{}, invalid("the transform %s cannot be applied to the type %s", t, source)
	}
	return result, nil
}

// Bind returns the function that applies t to values of the source type. It maps nil to nil.
func (t Transform) Bind(source Type) (func(v any) any, error) {
	if _, err := t.ResultType(source); err != nil {
		return nil, err
	}
	name, parameter := t.split()
	return func(v any) any {
		if v == nil {
			return nil
		}
		return applyTransform(name, parameter, v)
	}, nil
}

func applyTransform(name Transform, parameter int, v any) any {
	switch name {
	case Identity:
		return v
	case bucket:
		return int32(hashValue(v)&math.MaxInt32) % int32(parameter)
	case truncate:
		return truncateValue(v, parameter)
	case Year:
		return int32(dayStart(daysOf(v)).Year() - epochYear)
	case Month:
		year, month, _ := dayStart(daysOf(v)).Date()
		return int32((year-epochYear)*monthsPerYear + int(month-time.January))
	case Day:
		return daysOf(v)
	case Hour:
		return int32(floorDiv(v.(int64), microsPerHour))
	}
	return nil
}

// daysOf returns the day of a date or a timestamp.
func daysOf(v any) int32 {
	if micros, ok := v.(int64); ok {
		return int32(floorDiv(micros, microsPerDay))
	}
	return v.(int32)
}

func dayStart(days int32) time.Time {
	return time.Unix(int64(days)*secondsPerDay, 0).UTC()
}

// floorDiv rounds down, so that the instants before 1970 fall into the right period.
func floorDiv(n, divisor int64) int64 {
	quotient := n / divisor
	if n%divisor < 0 {
		quotient--
	}
	return quotient
}

func truncateValue(v any, width int) any {
	step := int64(width)
	switch v := v.(type) {
	case int32:
		return int32(floorDiv(int64(v), step) * step)
	case int64:
		return floorDiv(v, step) * step
	case *big.Int:
		remainder := new(big.Int).Mod(v, big.NewInt(step))
		return remainder.Sub(v, remainder)
	case string:
		return truncateString(v, width)
	case []byte:
		return v[:min(len(v), width)]
	}
	return nil
}

// hashValue hashes an int like the equal long, so that widening a column does not move its rows to other buckets.
func hashValue(v any) uint32 {
	var buffer [8]byte
	switch v := v.(type) {
	case int32:
		return murmur3(binary.LittleEndian.AppendUint64(buffer[:0], uint64(v)))
	case int64:
		return murmur3(binary.LittleEndian.AppendUint64(buffer[:0], uint64(v)))
	case string:
		return murmur3([]byte(v))
	case *big.Int:
		return murmur3(twos.Append(nil, v, 0))
	}
	return murmur3(v.([]byte))
}

// murmur3 is the 32-bit x86 variant of MurmurHash3, with the seed 0.
func murmur3(data []byte) uint32 {
	scramble := func(word uint32) uint32 {
		return bits.RotateLeft32(word*0xcc9e2d51, 15) * 0x1b873593
	}
	length := uint32(len(data))
	var hash uint32
	for ; len(data) >= 4; data = data[4:] {
		hash ^= scramble(binary.LittleEndian.Uint32(data))
		hash = bits.RotateLeft32(hash, 13)*5 + 0xe6546b64
	}
	var tail [4]byte
	copy(tail[:], data)
	hash ^= scramble(binary.LittleEndian.Uint32(tail[:]))
	hash ^= length
	hash = (hash ^ hash>>16) * 0x85ebca6b
	hash = (hash ^ hash>>13) * 0xc2b2ae35
	return hash ^ hash>>16
}
