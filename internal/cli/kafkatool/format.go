package kafkatool

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/text/java"
)

// formatter prints records as Kafka's DefaultMessageFormatter does.
type formatter struct {
	props              map[string]string
	key, value, header deserializer
}

// A deserializer appends the text of a key or value that is not null.
type deserializer func(dst, data []byte) ([]byte, error)

func simpleName(class string) string { return class[strings.LastIndexByte(class, '.')+1:] }

func (c *call) formatter() (*formatter, error) {
	if class := c.get("formatter"); class != "" && simpleName(class) != "DefaultMessageFormatter" {
		return nil, fmt.Errorf(
			"the Java class %s is not supported; `ottla consume` decodes internal topics, Avro and Protobuf", class)
	}
	props, err := c.ownProperties("formatter")
	if err != nil {
		return nil, err
	}
	for name, value := range map[string]string{
		"print.value": "true", "key.separator": "\t", "line.separator": "\n", "headers.separator": ",",
		"null.literal": "null",
	} {
		if _, ok := props[name]; !ok {
			props[name] = value
		}
	}
	f := &formatter{props: props}
	for part, d := range map[string]*deserializer{"key": &f.key, "value": &f.value, "headers": &f.header} {
		if *d, err = newDeserializer(cmp.Or(c.get(part+"-deserializer"), props[part+".deserializer"])); err != nil {
			return nil, err
		}
	}
	return f, nil
}

func newDeserializer(class string) (deserializer, error) {
	name := strings.TrimSuffix(simpleName(class), "Deserializer")
	switch name {
	case "", "String", "UUID", "ByteArray":
		return func(dst, data []byte) ([]byte, error) { return append(dst, data...), nil }, nil
	}
	size := map[string]int{"Short": 2, "Integer": 4, "Long": 8, "Float": 4, "Double": 8}[name]
	if size == 0 {
		return nil, fmt.Errorf(
			"the Java class %s is not supported: expected Kafka's deserializer for String, Short, Integer, Long, Float or Double",
			class)
	}
	return func(dst, data []byte) ([]byte, error) {
		if len(data) != size {
			return nil, fmt.Errorf("size of data received by %sDeserializer is not %d", name, size)
		}
		var padded [8]byte
		copy(padded[:], data)
		bits := binary.BigEndian.Uint64(padded[:])
		switch name {
		case "Float":
			return java.AppendFloat(dst, float64(math.Float32frombits(uint32(bits>>32))), 32), nil
		case "Double":
			return java.AppendFloat(dst, math.Float64frombits(bits), 64), nil
		}
		return strconv.AppendInt(dst, int64(bits)>>(64-8*size), 10), nil
	}, nil
}

func (f *formatter) append(dst []byte, r *kgo.Record) (_ []byte, err error) {
	printed := false
	column := func(name string) bool {
		if !isTrue(f.props[name]) {
			return false
		}
		if printed {
			dst = append(dst, f.props["key.separator"]...)
		}
		printed = true
		return true
	}
	data := func(d deserializer, b []byte) {
		if b == nil {
			dst = append(dst, f.props["null.literal"]...)
		} else if text, bad := d(dst, b); bad != nil {
			err = fmt.Errorf("%s-%d, offset %d: %w", r.Topic, r.Partition, r.Offset, bad)
		} else {
			dst = text
		}
	}
	if column("print.timestamp") {
		dst = fmt.Appendf(dst, "%s:%d", [...]string{"CreateTime", "LogAppendTime"}[max(0, r.Attrs.TimestampType())],
			r.Timestamp.UnixMilli())
	}
	if column("print.partition") {
		dst = fmt.Appendf(dst, "Partition:%d", r.Partition)
	}
	if column("print.offset") {
		dst = fmt.Appendf(dst, "Offset:%d", r.Offset)
	}
	if column("print.delivery") {
		dst = append(dst, "Delivery:NOT_PRESENT"...)
	}
	if column("print.epoch") {
		dst = fmt.Appendf(dst, "Epoch:%d", r.LeaderEpoch)
	}
	if column("print.headers") {
		if len(r.Headers) == 0 {
			dst = append(dst, "NO_HEADERS"...)
		}
		for i, h := range r.Headers {
			if i > 0 {
				dst = append(dst, f.props["headers.separator"]...)
			}
			dst = append(append(dst, h.Key...), ':')
			data(f.header, h.Value)
		}
	}
	if column("print.key") {
		data(f.key, r.Key)
	}
	if column("print.value") {
		data(f.value, r.Value)
	}
	if printed {
		dst = append(dst, f.props["line.separator"]...)
	}
	return dst, err
}
