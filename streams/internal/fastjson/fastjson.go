// Package fastjson decodes ordinary JSON objects into ordinary structs in one pass. It handles only
// the cases whose result is plain, and declines all others, including every error. The caller then
// uses encoding/json, so the combination behaves as that package does. A Decoder is immutable, and safe
// for concurrent use.
//
// To run the main tests of this package:
//
//	go test ./streams
package fastjson

import (
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/text/rawjson"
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

// The following functions take the position of a token. They return the position after it, or a negative number.

func space(data []byte, i int) int { return rawjson.SkipSpace(rawjson.View(data), i) }

func is(data []byte, i int, c byte) bool { return i < len(data) && data[i] == c }

func (d *Decoder) object(data []byte, i int, v reflect.Value) int {
	if !is(data, i, '{') {
		return -1
	}
	if i = space(data, i+1); is(data, i, '}') {
		return i + 1
	}
	for guess := 0; ; i = space(data, i+1) {
		end, plain := rawjson.SkipString(rawjson.View(data), i)
		if !plain {
			return -1
		}
		n := d.find(data[i+1:end-1], guess)
		if i = space(data, end); !is(data, i, ':') {
			return -1
		}
		i = space(data, i+1)
		if n < 0 {
			i = rawjson.SkipValue(rawjson.View(data), i, false)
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
	text := rawjson.View(data)
	if is(data, i, 'n') {
		if v.Kind() == reflect.Pointer {
			v.SetZero()
		} else if f.kind == reflect.Invalid {
			return -1
		}
		return rawjson.SkipWord(text, i)
	}
	switch f.kind {
	case reflect.Struct:
		return f.nested.object(data, i, v)
	case reflect.Bool:
		v.SetBool(is(data, i, 't'))
		return rawjson.SkipWord(text, i)
	case reflect.Int:
		if end := rawjson.SkipNumber(text, i); end >= 0 {
			if n, err := strconv.ParseInt(text[i:end], 10, 64); err == nil && !v.OverflowInt(n) {
				v.SetInt(n)
				return end
			}
		}
		return -1
	case reflect.Float64:
		if end := rawjson.SkipNumber(text, i); end >= 0 {
			if n, err := strconv.ParseFloat(text[i:end], 64); err == nil {
				v.SetFloat(n)
				return end
			}
		}
		return -1
	case reflect.String:
		end, plain := rawjson.SkipString(text, i)
		if plain {
			v.SetString(string(data[i+1 : end-1]))
		} else if end >= 0 {
			v.SetString(strings.Clone(rawjson.Unescape(text[i+1 : end-1]))) // it may be a view of data
		}
		return end
	}
	end := rawjson.SkipValue(text, i, false)
	if end < 0 || json.Unmarshal(data[i:end], v.Addr().Interface()) != nil {
		return -1
	}
	return end
}
