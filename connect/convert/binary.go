package convert

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"

	"ottla.dev/ottla/connect"
)

// ByteArray returns Kafka's ByteArrayConverter.
func ByteArray() connect.Plugin[connect.Converter] {
	return connect.Plugin[connect.Converter]{
		Class:  "org.apache.kafka.connect.converters.ByteArrayConverter",
		Doc:    "Passes bytes through unchanged. Any other value is an error.",
		Config: connect.ConfigDef{converterType()},
		New: func(connect.Env) (connect.Converter, error) {
			return bytesConverter{&connect.Schema{Type: connect.TypeBytes, Optional: true}}, nil
		},
	}
}

type bytesConverter struct{ schema *connect.Schema }

func (bytesConverter) Encode(_ context.Context, _ connect.Target, schema *connect.Schema, value any) ([]byte, error) {
	b, ok := value.([]byte)
	switch {
	case schema != nil && schema.Type != connect.TypeBytes:
		return nil, fmt.Errorf("ByteArrayConverter requires BYTES, but the schema's type is %v; use another converter",
			schema.Type)
	case !ok && value != nil:
		return nil, fmt.Errorf("ByteArrayConverter requires BYTES, but the value is %s; use another converter",
			Describe(value))
	case ok && b == nil:
		return []byte{}, nil
	}
	return b, nil
}

func (c bytesConverter) Decode(_ context.Context, _ connect.Target, data []byte) (*connect.Schema, any, error) {
	if data == nil {
		return c.schema, nil, nil
	}
	return c.schema, data, nil
}

// fixed returns the converter of a type whose values have a fixed size.
func fixed(name string, t connect.Type, size int, format string) connect.Plugin[connect.Converter] {
	return connect.Plugin[connect.Converter]{
		Class:  "org.apache.kafka.connect.converters." + name + "Converter",
		Doc:    fmt.Sprintf("Converts an optional %v to and from %s.", t, format),
		Config: connect.ConfigDef{converterType()},
		New: func(connect.Env) (connect.Converter, error) {
			return fixedConverter{name + "Converter", size, &connect.Schema{Type: t, Optional: true}}, nil
		},
	}
}

type fixedConverter struct {
	name   string
	size   int
	schema *connect.Schema
}

func (c fixedConverter) Encode(_ context.Context, _ connect.Target, _ *connect.Schema, value any) ([]byte, error) {
	if value == nil {
		return nil, nil
	}
	if TypeOf(value) != c.schema.Type {
		return nil, fmt.Errorf("%s requires %v, but the value is %s; convert it with the Cast transform",
			c.name, c.schema.Type, Describe(value))
	}
	if f, ok := value.(float64); ok && math.IsNaN(f) {
		value = uint64(0x7ff8 << 48) // Java's only NaN
	}
	return binary.Append(nil, binary.BigEndian, value)
}

func (c fixedConverter) Decode(_ context.Context, _ connect.Target, data []byte) (*connect.Schema, any, error) {
	if data == nil {
		return c.schema, nil, nil
	}
	if len(data) != c.size {
		return nil, nil, fmt.Errorf("%s requires a size of %d, but the data has %d bytes", c.name, c.size, len(data))
	}
	var n uint64
	for _, b := range data {
		n = n<<8 | uint64(b)
	}
	switch c.schema.Type {
	case connect.TypeBoolean:
		if n > 1 {
			return nil, nil, fmt.Errorf("%s requires the byte 0 or 1, but found %d", c.name, n)
		}
		return c.schema, n == 1, nil
	case connect.TypeFloat32:
		return c.schema, math.Float32frombits(uint32(n)), nil
	case connect.TypeFloat64:
		return c.schema, math.Float64frombits(n), nil
	default:
		return c.schema, Integer(c.schema.Type, int64(n)), nil
	}
}
