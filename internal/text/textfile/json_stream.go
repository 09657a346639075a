package textfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"ottla.dev/ottla/internal/text/rawjson"
)

// jsonStream splits decoded input into JSON values, and reads most of them once.
//
// The scanner of rawjson is fast, but cannot tell an invalid value from one that continues in the next read. Such a
// value goes to encoding/json, which can, and which also describes the error.
type jsonStream struct {
	src   io.Reader
	limit int // of the bytes that are read for one value
	read  int // for the current value

	buf      []byte // read but not yet returned; what has been returned is never overwritten
	err      error  // to return once buf has been consumed
	newlines int    // in all that has been read
}

// maxRefills is how often a line is extended and scanned again before encoding/json reads it.
const maxRefills = 4

// fill appends input to the buffer, or sets err.
func (s *jsonStream) fill() {
	const leastFree = bufferSize / 8
	if s.read > s.limit {
		s.err = oversized(0, NoRemedy, "a JSON value", s.limit)
		return
	}
	if cap(s.buf)-len(s.buf) < leastFree {
		s.buf = slices.Grow(s.buf, max(bufferSize, len(s.buf)))
	}
	free := s.buf[len(s.buf):cap(s.buf)]
	var n int
	n, s.err = s.src.Read(free[:min(len(free), s.limit+1-s.read)])
	s.buf = s.buf[:len(s.buf)+n]
	s.read += n
	s.newlines += bytes.Count(free[:n], []byte("\n"))
}

// peek skips white space, and returns the byte after it.
func (s *jsonStream) peek() (byte, error) {
	for {
		s.buf = s.buf[rawjson.SkipSpace(rawjson.View(s.buf), 0):]
		switch {
		case len(s.buf) > 0:
			return s.buf[0], nil
		case s.err != nil:
			return 0, s.err
		}
		s.fill()
	}
}

// take consumes the byte that peek has returned.
func (s *jsonStream) take() { s.buf = s.buf[1:] }

// value returns the next value without insignificant white space. The caller may keep it.
func (s *jsonStream) value() ([]byte, error) {
	s.read = 0
	first, err := s.peek()
	if err != nil {
		return nil, err
	}
	isNumber := first == '-' || '0' <= first && first <= '9'
	end := -1
	for refills := 0; ; refills++ {
		if end = rawjson.SkipValue(rawjson.View(s.buf), 0, false); isNumber && end == len(s.buf) {
			end = -1 // more digits may follow
		}
		// An invalid line must be reported without waiting for the next one.
		if end >= 0 || s.err != nil || refills == maxRefills || bytes.IndexByte(s.buf, '\n') >= 0 {
			break
		}
		s.fill()
	}
	if end < 0 {
		if end, err = s.decode(); err != nil {
			return nil, err
		}
	}
	text := s.buf[:end:end]
	s.buf = s.buf[end:]
	return rawjson.WithoutSpace(text, rawjson.NewBuffer), nil
}

// decode reads until the buffer starts with a whole value, and returns its length.
func (s *jsonStream) decode() (end int, _ error) {
	var raw json.RawMessage
	err := json.NewDecoder(&lookAhead{jsonStream: s}).Decode(&raw)
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		_, at := findSyntaxError(s.buf)
		return 0, s.invalid(syntax.Error(), at)
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("the input ends inside a JSON value: %w", err)
	}
	return len(raw), err
}

// invalid is JSONError for a byte in the buffer. It has no column, because the start of the line is gone.
func (s *jsonStream) invalid(message string, at int) error {
	line := 1 + s.newlines - bytes.Count(s.buf[at:], []byte("\n"))
	return fmt.Errorf("invalid JSON in line %d: %s", line, explainSyntax(message, s.buf, at))
}

// lookAhead reads a stream without consuming its buffer.
type lookAhead struct {
	*jsonStream
	at int
}

func (l *lookAhead) Read(p []byte) (int, error) {
	for l.at == len(l.buf) {
		if l.err != nil {
			return 0, l.err
		}
		l.fill()
	}
	n := copy(p, l.buf[l.at:])
	l.at += n
	return n, nil
}
