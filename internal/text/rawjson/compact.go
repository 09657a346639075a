package rawjson

import (
	"bytes"
	"encoding/json"
)

// Valid is json.Valid at a fraction of its cost. Like that, it accepts nesting beyond MaxDepth.
func Valid(text string) bool {
	_, ok := Validate(text, false)
	return ok || len(text) > 2*MaxDepth && json.Valid([]byte(text))
}

// WithoutSpace returns valid JSON without its insignificant white space, as json.Compact does. The result is text
// itself if that has none, and is otherwise appended to the buffer that reserve returns for a size.
func WithoutSpace(text []byte, reserve func(size int) []byte) []byte {
	has := func(c byte) bool { return bytes.IndexByte(text, c) >= 0 }
	if !has(' ') && !has('\n') && !has('\t') && !has('\r') {
		return text
	}
	var out []byte
	copied := 0 // out stands for text[:copied]
	for s, i := View(text), 0; i < len(s); {
		switch c := s[i]; {
		case c == '"':
			i, _ = SkipString(s, i)
		case c > ' ':
			i++
		default:
			if out == nil {
				out = reserve(len(text))
			}
			out = append(out, s[copied:i]...)
			i = SkipSpace(s, i)
			copied = i
		}
	}
	if out == nil {
		return text
	}
	return append(out, text[copied:]...)
}

// NewBuffer allocates the buffer of WithoutSpace.
func NewBuffer(size int) []byte { return make([]byte, 0, size) }

// Compact is WithoutSpace for text that may be invalid, for which it returns nil.
func Compact(text []byte) []byte {
	if !Valid(View(text)) {
		return nil
	}
	return WithoutSpace(text, NewBuffer)
}
