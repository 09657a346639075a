package decode

import (
	"errors"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/text/rawjson"
)

var errInvalidJSON = errors.New("invalid JSON")

// jsonWalk converts JSON with a schema to typed JSON, and validates it in the same pass. Most of the text stays as it
// is, so the walk copies nothing until it meets the first value that changes.
type jsonWalk struct {
	text string
	at   int
	out  []byte // the result for text[:done]
	done int
}

// convertJSON converts a JSON text, and returns that itself if nothing changes. The receiver may be nil.
func (s *Schema) convertJSON(text string) (string, error) {
	w := jsonWalk{text: trimSpace(text)}
	err := w.value(s, 0)
	switch {
	case err == nil && w.at < len(w.text), err != nil && !isJSON(w.text):
		return "", errInvalidJSON
	case err != nil:
		return "", err
	case w.out == nil:
		return w.text, nil
	}
	w.flush(w.at)
	return view(w.out), nil
}

// flush copies the unchanged text up to an index.
func (w *jsonWalk) flush(end int) {
	if w.out == nil {
		w.out = make([]byte, 0, len(w.text)+len(w.text)/4)
	}
	w.out = append(w.out, w.text[w.done:end]...)
	w.done = end
}

// drop leaves the text from start to w.at out of the result. The caller may append a replacement to w.out.
func (w *jsonWalk) drop(start int) {
	w.flush(start)
	w.done = w.at
}

// peek drops white space, and returns the next byte, or 0.
func (w *jsonWalk) peek() byte {
	if start := w.at; start < len(w.text) && isSpace(w.text[start]) {
		w.at = rawjson.SkipSpace(w.text, start)
		w.drop(start)
	}
	if w.at == len(w.text) {
		return 0
	}
	return w.text[w.at]
}

// value converts one value. A value of another type than the schema's stays as it is, unless a logical type or base64
// would have to interpret it. s is nil for a member that the schema lacks.
func (w *jsonWalk) value(s *Schema, depth int) (err error) {
	first := w.peek()
	for s != nil && len(s.Branches) > 0 {
		s = s.branchFor(first)
	}
	switch {
	case s == nil, depth >= value.MaxDepth:
	case first == '{' && s.stored == value.Object:
		return w.object(s, depth)
	case first == '[' && s.stored == value.Array:
		return w.array(s, depth)
	}

	start := w.at
	if w.at = rawjson.SkipValue(w.text, start, false); w.at < 0 {
		return errInvalidJSON
	}
	switch raw := w.text[start:w.at]; {
	case (first == '{' || first == '[') && depth+len(raw)/2 > value.MaxDepth &&
		depth+rawjson.Nesting(raw) > value.MaxDepth:
		return errInvalidJSON
	case s == nil, first == 'n':
	case first == '[' && s.Name == mapEntryName && len(s.Fields) == 2:
		w.drop(start)
		w.out, err = s.appendPair(w.out, raw)
	case s.convert != nil, s.stored == value.Bytea:
		var v value.Value
		v, err = s.fromJSON(raw)
		w.drop(start)
		w.out = value.AppendTyped(w.out, v)
	case s.stored == value.Double && isNumberStart(first):
		if s.Type == value.TypeReal() || strings.IndexByte(raw, '.') < 0 {
			w.drop(start)
			w.out = s.appendFloat(w.out, raw)
		}
	}
	return err
}

// next moves past an opening bracket or the separator after an item, and reports whether an item follows.
func (w *jsonWalk) next(closing byte, isFirst bool) (more bool, err error) {
	if isFirst {
		w.at++
	}
	switch c := w.peek(); {
	case c == closing:
		w.at++
		return false, nil
	case isFirst:
	case c == ',':
		w.at++
	default:
		return false, errInvalidJSON
	}
	return true, nil
}

func (w *jsonWalk) object(s *Schema, depth int) error {
	if s.convert != nil {
		w.flush(w.at)
	}
	start := len(w.out)
	position := 0
	more, err := w.next('}', true)
	for ; more; more, err = w.next('}', false) {
		name, ok := w.name()
		if !ok {
			return errInvalidJSON
		}
		// The position is tried first, because converters write the fields in the order of the schema.
		i := position
		if i == len(s.Fields) || s.Fields[i].Name != name {
			i = s.FieldIndex(name)
		}
		member := s.Elem
		if i >= 0 {
			member = s.Fields[i].Schema
			position = i + 1
		}
		if err := w.value(member, depth+1); err != nil {
			return InField(name, err)
		}
	}
	if err == nil && s.convert != nil {
		w.flush(w.at)
		w.out, err = s.FinishObject(w.out, start)
	}
	return err
}

// name reads the name of a member, and its colon.
func (w *jsonWalk) name() (name string, ok bool) {
	w.peek()
	start := w.at
	end, plain := rawjson.SkipString(w.text, start)
	if end < 0 {
		return "", false
	}
	w.at = end
	name = w.text[start+1 : end-1]
	if !plain {
		name = rawjson.Unescape(name)
		w.drop(start)
		w.out = value.AppendQuoted(w.out, name)
	}
	ok = w.peek() == ':'
	w.at++
	return name, ok
}

func (w *jsonWalk) array(s *Schema, depth int) error {
	more, err := w.next(']', true)
	for ; more; more, err = w.next(']', false) {
		if len(w.out) > MaxBytes { // a decimal with a large scale is far longer than its JSON
			return CheckLimits(w.out, 0)
		}
		if err := w.value(s.Elem, depth+1); err != nil {
			return err
		}
	}
	return err
}
