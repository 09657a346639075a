package schema

import (
	"strconv"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/text/rawjson"
)

// avroWriter and protoWriter encode JSON in one pass, which also validates it. They know the forms that programs write,
// and have no errors: they give up at invalid input, and at rare forms such as 1e3 for an integer. The format's library
// then encodes the same text, so it alone defines what is accepted, and words the errors. Both must give the same bytes.

// jsonScanner reads the tokens of a JSON text. Once it has given up, it is at the end of the text.
type jsonScanner struct {
	text   string
	at     int
	gaveUp bool
}

func (s *jsonScanner) giveUp() {
	s.gaveUp = true
	s.at = len(s.text)
}

// finished reports whether the whole text has been accepted.
func (s *jsonScanner) finished() bool {
	return !s.gaveUp && rawjson.SkipSpace(s.text, s.at) == len(s.text)
}

// peek moves to the next token, and returns its first byte, or 0.
func (s *jsonScanner) peek() byte {
	for ; s.at < len(s.text); s.at++ {
		if c := s.text[s.at]; c > ' ' || c != ' ' && c != '\n' && c != '\t' && c != '\r' {
			return c
		}
	}
	return 0
}

// skip moves past a token if it comes next.
func (s *jsonScanner) skip(token string) bool {
	if s.peek() != token[0] || !strings.HasPrefix(s.text[s.at:], token) {
		return false
	}
	s.at += len(token)
	return true
}

func (s *jsonScanner) expect(c byte) {
	if s.peek() == c {
		s.at++
	} else {
		s.giveUp()
	}
}

// enter moves into an array or object, and reports whether it has an item. If not, it has moved past it.
func (s *jsonScanner) enter(opening, closing byte, depth int) bool {
	s.expect(opening)
	if depth >= value.MaxDepth {
		s.giveUp()
	}
	if s.peek() == closing {
		s.at++
		return false
	}
	return !s.gaveUp
}

// more moves past the comma or bracket after an item, and reports whether another item follows.
func (s *jsonScanner) more(closing byte) bool {
	if s.peek() == ',' {
		s.at++
		return true
	}
	s.expect(closing)
	return false
}

// string reads a string. The libraries differ in what they make of invalid UTF-8 and of half a surrogate pair.
func (s *jsonScanner) string() string {
	s.peek()
	end, plain := rawjson.SkipString(s.text, s.at)
	if end < 0 {
		s.giveUp()
		return ""
	}
	text := s.text[s.at+1 : end-1]
	s.at = end
	if plain {
		return text
	}
	if text = rawjson.Unescape(text); strings.Contains(text, string(utf8.RuneError)) {
		s.giveUp()
	}
	return text
}

// name reads the name of a member, and its colon.
func (s *jsonScanner) name() string {
	name := s.string()
	s.expect(':')
	return name
}

func (s *jsonScanner) boolean() byte {
	if s.skip("true") {
		return 1
	}
	if !s.skip("false") {
		s.giveUp()
	}
	return 0
}

// number returns the text of a number.
func (s *jsonScanner) number() string {
	s.peek()
	start := s.at
	end := rawjson.SkipNumber(s.text, start)
	if end < 0 {
		s.giveUp()
		return ""
	}
	s.at = end
	return s.text[start:end]
}

// quotedNumber is number for one that may be in quotes.
func (s *jsonScanner) quotedNumber() string {
	if s.peek() != '"' {
		return s.number()
	}
	text := s.string()
	if rawjson.SkipNumber(text, 0) != len(text) {
		s.giveUp()
	}
	return text
}

// integer converts the text of a number to a signed integer of some bits.
func (s *jsonScanner) integer(number string, bits int) int64 {
	var n int64
	digits := 0
	for ; digits < len(number) && number[digits]-'0' <= 9; digits++ {
		n = 10*n + int64(number[digits]-'0')
	}
	if digits == len(number) && digits <= exact.SmallDigits && n>>(bits-1) == 0 {
		return n
	}
	n, err := strconv.ParseInt(number, 10, bits)
	if err != nil {
		s.giveUp()
	}
	return n
}

func (s *jsonScanner) float(number string, bits int) float64 {
	f, err := strconv.ParseFloat(number, bits)
	if err != nil {
		s.giveUp()
	}
	return f
}

// encode converts a JSON text with a writer, and returns nil if that gives up.
func encode(appendTo func(out []byte, w *workspace) (_ []byte, finished bool)) []byte {
	finished := false
	data, _ := convert(func(out []byte, w *workspace) ([]byte, error) {
		out, finished = appendTo(out, w)
		return out, nil
	})
	if !finished {
		return nil
	}
	return data
}
