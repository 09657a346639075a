package restproxy

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/text/rawjson"
)

// An encoder converts keys and values without a schema from the JSON of a request to their stored bytes. A result is a
// view of the input where possible, and otherwise part of a buffer that the results share.
type encoder struct {
	sizeHint int // of all input
	free     []byte
}

// reserve returns an empty slice with a capacity.
func (e *encoder) reserve(size int) []byte {
	if e.free == nil || len(e.free) < size {
		e.free = make([]byte, max(size, min(e.sizeHint, 32<<10)))
	}
	reserved := e.free[:0:size]
	e.free = e.free[size:]
	return reserved
}

// encode takes valid JSON, or nil for null.
func (e *encoder) encode(f format, raw []byte, isKey bool) ([]byte, error) {
	switch {
	case raw == nil:
		return nil, nil
	case f == formatJSON:
		return e.compact(raw, isKey), nil
	case raw[0] != '"':
		return nil, fmt.Errorf("%s data must be a JSON string", f)
	}
	text := raw[1 : len(raw)-1]
	if hasByte(text, '\\') {
		text = rawjson.AppendUnescaped(e.reserve(len(text)), rawjson.View(text))
	}
	if f == formatText {
		return text, nil
	}
	text = bytes.TrimRight(text, "=\r\n")
	data, err := base64.RawStdEncoding.AppendDecode(e.reserve(base64.RawStdEncoding.DecodedLen(len(text))), text)
	if err != nil {
		return nil, errors.New("binary data must be standard base64")
	}
	return data, nil
}

// compact removes white space, and leaves numbers as they were written. In a key it also rewrites escapes as the Java
// proxies do: Python sends "\u00e9" where JavaScript sends "é", and both must reach the same partition.
func (e *encoder) compact(raw []byte, isKey bool) []byte {
	raw = rawjson.WithoutSpace(raw, e.reserve)
	if !isKey || !hasByte(raw, '\\') {
		return raw
	}
	out := e.reserve(len(raw))
	for text := rawjson.View(raw); ; {
		start := strings.IndexByte(text, '"')
		if start < 0 {
			return append(out, text...)
		}
		end, _ := rawjson.SkipString(text, start)
		out = append(out, text[:start]...)
		out = rawjson.AppendString(out, rawjson.Unescape(text[start+1:end-1]), rawjson.JacksonText)
		text = text[end:]
	}
}

func hasByte(b []byte, c byte) bool { return bytes.IndexByte(b, c) >= 0 }
