// Package fastjson decodes ordinary JSON objects into ordinary structs in one pass. It handles only
// the cases whose result is plain, and declines all others, including every error. The caller then
// uses encoding/json, so the combination behaves as that package does. A Decoder is immutable, and safe
// for concurrent use.
package fastjson

import (
	"bytes"
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Decoder decodes one struct type.
type Decoder struct{ fields []field }

type field struct {
	name   string
	index  int
	kind   reflect.Kind // Invalid if encoding/json decodes the field
	nested *Decoder
}

func custom(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return t == reflect.TypeFor[json.Number]() ||
		p.Implements(reflect.TypeFor[json.Unmarshaler]()) || p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

// Compile returns the decoder of a type, or nil if it is no ordinary struct.
func Compile(t reflect.Type) *Decoder {
	if t.Kind() != reflect.Struct || custom(t) {
		return nil
	}
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-"
	d := new(Decoder)
	for f := range t.Fields() {
		if f.Anonymous {
			return nil
		}
		if !f.IsExported() || f.Tag.Get("json") == "-" {
			continue
		}
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "" {
			name = f.Name
		}
		if strings.Trim(name, letters) != "" || options != "" && options != "omitempty" && options != "omitzero" ||
			d.find([]byte(name), 0) >= 0 || custom(f.Type) && f.Type.Name() == "" {
			return nil
		}
		entry := field{name: name, index: f.Index[0], nested: Compile(f.Type)}
		switch k := f.Type.Kind(); {
		case custom(f.Type):
		case k >= reflect.Int && k <= reflect.Int64:
			entry.kind = reflect.Int
		case k == reflect.String, k == reflect.Bool, k == reflect.Float64, entry.nested != nil:
			entry.kind = k
		}
		d.fields = append(d.fields, entry)
	}
	return d
}

// find returns the field for an ASCII name, or -1. No two names are equal under case folding.
func (d *Decoder) find(name []byte, guess int) int {
	if guess < len(d.fields) && d.fields[guess].name == string(name) {
		return guess
	}
	return slices.IndexFunc(d.fields, func(f field) bool {
		return len(f.name) == len(name) && strings.EqualFold(f.name, string(name))
	})
}

// Decode decodes data into v, an addressable zero value. If it returns false, v is undefined.
func (d *Decoder) Decode(data []byte, v reflect.Value) bool {
	end := d.object(data, space(data, 0), v)
	return end >= 0 && space(data, end) == len(data)
}

// The following functions take the position of a token. They return the position after it, or -1.

func space(data []byte, i int) int {
	for i < len(data) && data[i] <= ' ' && (data[i] == ' ' || data[i] == '\n' || data[i] == '\t' || data[i] == '\r') {
		i++
	}
	return i
}

func is(data []byte, i int, c byte) bool { return i < len(data) && data[i] == c }

func (d *Decoder) object(data []byte, i int, v reflect.Value) int {
	if !is(data, i, '{') {
		return -1
	}
	if i = space(data, i+1); is(data, i, '}') {
		return i + 1
	}
	for guess := 0; ; i = space(data, i+1) {
		end, ascii := plainString(data, i)
		if end < 0 || !ascii {
			return -1
		}
		n := d.find(data[i+1:end-1], guess)
		if i = space(data, end); !is(data, i, ':') {
			return -1
		}
		i = space(data, i+1)
		if n < 0 {
			i = skip(data, i)
		} else {
			f := &d.fields[n]
			i = f.decode(data, i, v.Field(f.index))
			guess = n + 1
		}
		if i < 0 {
			return -1
		}
		if i = space(data, i); is(data, i, '}') {
			return i + 1
		}
		if !is(data, i, ',') {
			return -1
		}
	}
}

func (f *field) decode(data []byte, i int, v reflect.Value) int {
	if is(data, i, 'n') {
		if v.Kind() == reflect.Pointer {
			v.SetZero()
		} else if f.kind == reflect.Invalid {
			return -1
		}
		return literal(data, i, "null")
	}
	switch f.kind {
	case reflect.Struct:
		return f.nested.object(data, i, v)
	case reflect.Bool:
		v.SetBool(is(data, i, 't'))
		return max(literal(data, i, "true"), literal(data, i, "false"))
	case reflect.Int:
		if end := number(data, i); end >= 0 {
			if n, err := strconv.ParseInt(string(data[i:end]), 10, 64); err == nil && !v.OverflowInt(n) {
				v.SetInt(n)
				return end
			}
		}
		return -1
	case reflect.Float64:
		if end := number(data, i); end >= 0 {
			if n, err := strconv.ParseFloat(string(data[i:end]), 64); err == nil {
				v.SetFloat(n)
				return end
			}
		}
		return -1
	case reflect.String:
		if end, ascii := plainString(data, i); end >= 0 && (ascii || utf8.Valid(data[i:end])) {
			v.SetString(string(data[i+1 : end-1]))
			return end
		}
	}
	end := extent(data, i)
	if end < 0 || json.Unmarshal(data[i:end], v.Addr().Interface()) != nil {
		return -1
	}
	return end
}

func literal(data []byte, i int, text string) int {
	if !bytes.HasPrefix(data[i:], []byte(text)) {
		return -1
	}
	return i + len(text)
}

// plainString reads a string without escapes.
func plainString(data []byte, i int) (end int, ascii bool) {
	if !is(data, i, '"') {
		return -1, false
	}
	var bits byte
	for n, c := range data[i+1:] {
		if c == '"' {
			return i + n + 2, bits < utf8.RuneSelf
		}
		if c < ' ' || c == '\\' {
			break
		}
		bits |= c
	}
	return -1, false
}

func digits(data []byte, i int) int {
	start := i
	for i < len(data) && data[i]-'0' <= 9 {
		i++
	}
	if i == start {
		return -1
	}
	return i
}

func number(data []byte, i int) int {
	if is(data, i, '-') {
		i++
	}
	if is(data, i, '0') {
		i++
	} else {
		i = digits(data, i)
	}
	if i >= 0 && is(data, i, '.') {
		i = digits(data, i+1)
	}
	if i >= 0 && (is(data, i, 'e') || is(data, i, 'E')) {
		if i++; is(data, i, '+') || is(data, i, '-') {
			i++
		}
		i = digits(data, i)
	}
	return i
}

// skip reads and validates any value.
func skip(data []byte, i int) int {
	if end, _ := plainString(data, i); end >= 0 {
		return end
	}
	if end := number(data, i); end >= 0 {
		return end
	}
	end := extent(data, i)
	if end < 0 || !json.Valid(data[i:end]) {
		return -1
	}
	return end
}

// maxDepth is far below the limit of encoding/json, which therefore decides on deep values.
const maxDepth = 100

// extent finds the end of the value of a member, if that is valid.
func extent(data []byte, i int) int {
	for depth := 0; i < len(data) && depth < maxDepth; i++ {
		switch data[i] {
		case '"':
			for i++; i < len(data) && data[i] != '"'; i++ {
				if data[i] == '\\' {
					i++
				}
			}
		case '{', '[':
			depth++
		case ',':
			if depth == 0 {
				return i
			}
		case '}', ']':
			if depth--; depth < 0 {
				return i
			}
		}
	}
	return -1
}
