package intake

import (
	"fmt"
	"net/http"
	"unicode/utf8"

	"ottla.dev/ottla/internal/text/rawjson"
)

const (
	// MaxDepth limits the nesting of arrays and objects. A level of an Iceberg schema takes three.
	MaxDepth = 500

	// smallObject is the number of members that the smallest Go map has room for. A struct needs none for them.
	smallObject = 8
	// escapeGrowth is what encoding/json adds to a byte that it writes as \u00XX.
	escapeGrowth = 5
	// indexBytes stands for the index of an element in a path.
	indexBytes = 4
)

// Shape counts what makes a JSON text take memory.
type Shape struct {
	// Bytes is the size of the text once it has been encoded again, at most.
	Bytes    int64
	Objects  int64
	Elements int64 // of arrays; outside any array or object, the items of a list with commas
	Members  int64 // of objects, without the first eight of each
	Lines    int64
	// PathBytes is the sum of the lengths of the paths that lead to each value.
	PathBytes int64
}

// Weights are the bytes of memory that a service needs for each unit of a Shape, from decoding to the response.
type Weights Shape

// Memory estimates the memory for a shape.
func (w Weights) Memory(s Shape) int64 {
	return w.Bytes*s.Bytes + w.Objects*s.Objects + w.Elements*s.Elements + w.Members*s.Members + w.Lines*s.Lines +
		w.PathBytes*s.PathBytes
}

// A level is an array or object that has not ended yet.
type level struct {
	isObject bool
	members  int
	path     int64 // the length of its path
}

// Scan measures a text in one pass. It accepts any text, and fails only at MaxDepth. Up to a syntax error, where a
// decoder stops, it sees the same values as the decoder.
func Scan[T string | []byte](text T) (Shape, error) {
	shape := Shape{Bytes: encodedSize(text)}
	levels := make([]level, 1, 16) // the first is outside any brackets
	var name, path int64           // the lengths of the last string, and of the path of the current value
	for i := 0; i < len(text); i++ {
		current := &levels[len(levels)-1]
		switch text[i] {
		case '"':
			end := rawjson.ClosingQuote(text, i)
			name = int64(end - i)
			i = end
		case '\n':
			shape.Lines++
		case ':':
			current.members++
			if current.members > smallObject {
				shape.Members++
			}
			path = current.path + name
			shape.PathBytes += path
		case ',':
			if !current.isObject {
				path = shape.addElement(current.path)
			}
		case '{':
			shape.Objects++
			levels = append(levels, level{isObject: true, path: path})
		case '[':
			levels = append(levels, level{path: path})
			path = shape.addElement(path)
		case '}', ']':
			levels = levels[:max(1, len(levels)-1)]
		}
		if len(levels)-1 > MaxDepth {
			message := fmt.Sprintf("the request is nested more than %d levels deep", MaxDepth)
			return shape, &Rejection{http.StatusBadRequest, message}
		}
	}
	return shape, nil
}

// addElement counts an element of an array with a path of the given length, and returns the length of its own.
func (s *Shape) addElement(array int64) int64 {
	s.Elements++
	s.PathBytes += array + indexBytes
	return array + indexBytes
}

// encodedSize counts the bytes that encoding/json or an error message would escape or replace with their escapes.
func encodedSize[T string | []byte](text T) int64 {
	const del = 0x7f
	size := int64(len(text))
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '<', c == '>', c == '&', c == del:
			size += escapeGrowth
		case c >= utf8.RuneSelf:
			_, width := utf8.DecodeRuneInString(string(text[i:min(i+utf8.UTFMax, len(text))]))
			if width == 1 { // invalid
				size += escapeGrowth
			}
			i += width - 1
		}
	}
	return size
}
