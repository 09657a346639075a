package convert

import (
	"math"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/text/java"
)

const (
	defaultCapacity = java.DefaultCapacity
	linearSearch    = 32 // the most entries that are searched without an index
)

// MapBuilder builds a map with distinct keys. The zero value is an empty map.
type MapBuilder struct {
	entries connect.Map
	index   map[any]int
}

// Put adds an entry, or replaces the value of an existing key in its place. Keys that are bytes,
// decimals, arrays, maps or structs are never considered equal.
func (b *MapBuilder) Put(key, value any) {
	if b.index == nil && len(b.entries) >= linearSearch {
		b.index = map[any]int{}
		for i, e := range b.entries {
			if isScalar(e.Key) {
				b.index[e.Key] = i
			}
		}
	}
	switch {
	case !isScalar(key):
	case b.index != nil:
		if i, ok := b.index[key]; ok {
			b.entries[i].Value = value
			return
		}
		b.index[key] = len(b.entries)
	default:
		for i, e := range b.entries {
			if e.Key == key {
				b.entries[i].Value = value
				return
			}
		}
	}
	if b.entries == nil {
		b.entries = make(connect.Map, 0, 8)
	}
	b.entries = append(b.entries, connect.Entry{Key: key, Value: value})
}

func isScalar(value any) bool {
	t := TypeOf(value)
	return value == nil || t != 0 && t <= connect.TypeString
}

// Map returns the entries in insertion order. The builder must not be used afterwards.
func (b *MapBuilder) Map() connect.Map {
	if b.entries == nil {
		return connect.Map{}
	}
	return b.entries
}

// HashMap returns the entries in the order of a Java HashMap with this initial capacity. That
// order determines the bytes of a key, and so its partition. The builder must not be used
// afterwards.
func (b *MapBuilder) HashMap(capacity int) connect.Map {
	java.HashOrder(b.entries, capacity, func(e connect.Entry) int32 { return hashCode(e.Key) })
	return b.Map()
}

// hashCode returns Java's hash code of a scalar, and 0 for other values.
func hashCode(key any) int32 {
	fold := func(n uint64) int32 { return int32(n ^ n>>32) }
	switch k := key.(type) {
	case string:
		return java.HashCode(k)
	case int8:
		return int32(k)
	case int16:
		return int32(k)
	case int32:
		return k
	case int64:
		return fold(uint64(k))
	case float32:
		return int32(math.Float32bits(k))
	case float64:
		return fold(math.Float64bits(k))
	case time.Time:
		return fold(uint64(k.UnixMilli()))
	case bool:
		if k {
			return 1231
		}
		return 1237
	}
	return 0
}
