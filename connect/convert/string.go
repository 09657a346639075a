package convert

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf16"
	"unicode/utf8"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/text/java"
)

// String returns Kafka's StringConverter.
func String() connect.Plugin[connect.Converter] {
	return connect.Plugin[connect.Converter]{
		Class: "org.apache.kafka.connect.storage.StringConverter",
		Doc: "Reads a message as an optional string, and writes a value as Java's text of it, such as `Struct{id=1,name=a}`. " +
			"Bytes are written in base64, where Java writes the array's address, and times are in UTC.",
		Config: connect.ConfigDef{
			{
				Name:    "converter.encoding",
				Default: "UTF-8",
				Doc:     "The character set: UTF-8, ISO-8859-1, US-ASCII, UTF-16, UTF-16BE or UTF-16LE.",
				Check: func(name string) error {
					_, err := parseCharset(name)
					return err
				},
			},
			converterType(),
		},
		New: func(env connect.Env) (connect.Converter, error) {
			set, err := parseCharset(env.Config.String("converter.encoding"))
			return stringConverter{set, &connect.Schema{Type: connect.TypeString, Optional: true}}, err
		},
	}
}

// charset is a character set. The zero value is UTF-8.
type charset struct {
	highest rune // of a set with one byte per character
	utf16   bool
	little  bool // little-endian
	mark    bool // with a byte order mark
}

func parseCharset(name string) (charset, error) {
	switch strings.NewReplacer("-", "", "_", "").Replace(strings.ToUpper(name)) {
	case "UTF8":
		return charset{}, nil
	case "ISO88591", "LATIN1":
		return charset{highest: 0xff}, nil
	case "USASCII", "ASCII":
		return charset{highest: 0x7f}, nil
	case "UTF16":
		return charset{utf16: true, mark: true}, nil
	case "UTF16BE":
		return charset{utf16: true}, nil
	case "UTF16LE":
		return charset{utf16: true, little: true}, nil
	}
	return charset{}, errors.New(
		"unsupported character set; use UTF-8, ISO-8859-1, US-ASCII, UTF-16, UTF-16BE or UTF-16LE")
}

func (c charset) encode(text []byte) []byte {
	if c == (charset{}) || len(text) == 0 {
		return text
	}
	var out []byte
	if c.mark {
		out = append(out, 0xfe, 0xff)
	}
	for _, r := range string(text) {
		switch {
		case c.utf16:
			for _, unit := range utf16.AppendRune(nil, r) {
				if c.little {
					unit = unit<<8 | unit>>8
				}
				out = binary.BigEndian.AppendUint16(out, unit)
			}
		case r > c.highest:
			out = append(out, '?')
		default:
			out = append(out, byte(r))
		}
	}
	return out
}

func (c charset) decode(data []byte) string {
	if c == (charset{}) {
		return java.String(data)
	}
	if c.mark && len(data) >= 2 && (string(data[:2]) == "\xfe\xff" || string(data[:2]) == "\xff\xfe") {
		c.little = data[0] == 0xff
		data = data[2:]
	}
	var units []uint16
	for len(data) > 0 {
		unit := uint16(utf8.RuneError)
		n := 1
		switch {
		case !c.utf16 && rune(data[0]) <= c.highest:
			unit = uint16(data[0])
		case !c.utf16 || len(data) < 2:
		case c.little:
			unit = binary.LittleEndian.Uint16(data)
			n = 2
		default:
			unit = binary.BigEndian.Uint16(data)
			n = 2
		}
		units = append(units, unit)
		data = data[n:]
	}
	return string(utf16.Decode(units))
}

type stringConverter struct {
	charset charset
	schema  *connect.Schema
}

func (c stringConverter) Encode(_ context.Context, _ connect.Target, _ *connect.Schema, value any) ([]byte, error) {
	if value == nil {
		return nil, nil
	}
	return c.charset.encode(AppendString([]byte{}, value)), nil
}

func (c stringConverter) Decode(_ context.Context, _ connect.Target, data []byte) (*connect.Schema, any, error) {
	if data == nil {
		return c.schema, nil, nil
	}
	return c.schema, c.charset.decode(data), nil
}

// ToString returns the text that AppendString appends.
func ToString(value any) string {
	if s, ok := value.(string); ok {
		return s
	}
	return string(AppendString(nil, value))
}

// AppendString appends a value as Java's String.valueOf writes it: "null", "1.0E10", "[1, 2]",
// "{a=1, b=2}", or "Struct{a=1,b=2}" without its null fields. Bytes, for which Java writes an
// address, are in base64.
func AppendString(dst []byte, value any) []byte {
	switch v := value.(type) {
	case nil:
		return append(dst, "null"...)
	case string:
		return append(dst, v...)
	case int64:
		return strconv.AppendInt(dst, v, 10)
	case float32:
		return java.AppendFloat(dst, float64(v), 32)
	case float64:
		return java.AppendFloat(dst, v, 64)
	case []byte:
		return base64.StdEncoding.AppendEncode(dst, v)
	case connect.Decimal:
		return java.AppendDecimal(dst, v.Unscaled, v.Scale)
	case time.Time:
		return v.UTC().AppendFormat(dst, "Mon Jan 02 15:04:05 MST 2006")
	case []any:
		dst = append(dst, '[')
		for i, element := range v {
			dst = AppendString(append(dst, ", "[:2*min(i, 1)]...), element)
		}
		return append(dst, ']')
	case connect.Map:
		dst = append(dst, '{')
		for i, e := range v {
			dst = AppendString(append(dst, ", "[:2*min(i, 1)]...), e.Key)
			dst = AppendString(append(dst, '='), e.Value)
		}
		return append(dst, '}')
	case *connect.Struct:
		if v == nil {
			return append(dst, "null"...)
		}
		dst = append(dst, "Struct{"...)
		start := len(dst)
		for i, field := range v.Values {
			if field != nil {
				dst = append(comma(dst, len(dst)-start), v.Schema.Fields[i].Name...)
				dst = AppendString(append(dst, '='), field)
			}
		}
		return append(dst, '}')
	}
	return fmt.Append(dst, value)
}
