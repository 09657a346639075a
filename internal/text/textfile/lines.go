package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"time"
	"unicode/utf8"
)

// scanner splits decoded input at line ends.
type scanner struct {
	chunks  ahead[[]byte]
	limit   int
	buf     []byte // input that has been read but not yet returned
	err     error  // error to return once buf has been consumed
	line    int    // number of lines returned so far
	cr      bool   // a lone CR also ends a line
	afterCR bool   // the last line ended in CR, so an LF that follows belongs to it
	crlf    bool   // the line before the last one turned out to end in CR LF
}

func newScanner(src io.Reader, limit int) *scanner {
	chunk := make([]byte, bufferSize)
	return &scanner{limit: limit, chunks: ahead[[]byte]{read: func() ([]byte, error) {
		n, err := src.Read(chunk)
		return chunk[:n], err
	}}}
}

// fill reads more input. It returns false if the deadline expires first.
func (s *scanner) fill(deadline <-chan time.Time) bool {
	chunk, err := s.chunks.next(deadline)
	if errors.Is(err, errIdle) {
		return false
	}
	s.buf = append(s.buf, chunk...)
	s.err = err
	return true
}

// next returns the next line, which the caller may retain, and its terminating byte (0 at the end
// of the input). After any error other than io.EOF, an incomplete last line is dropped.
func (s *scanner) next() (line []byte, end byte, err error) {
	s.crlf = false
	for from := 0; ; s.fill(nil) {
		if s.afterCR && len(s.buf) > 0 {
			s.buf, s.crlf = bytes.CutPrefix(s.buf, []byte("\n"))
			s.afterCR = false
		}
		var i int
		if s.cr {
			i = bytes.IndexAny(s.buf[from:], "\r\n")
		} else {
			i = bytes.IndexByte(s.buf[from:], '\n')
		}
		switch {
		case from+i > s.limit, i < 0 && len(s.buf) > s.limit:
			return nil, 0, tooLong(s.line+1, s.limit)
		case i >= 0:
			i += from
			line = s.buf[:i:i]
			end = s.buf[i]
			s.buf = s.buf[i+1:]
			s.afterCR = end == '\r'
		case s.err == nil:
			from = len(s.buf)
			continue
		case len(s.buf) > 0 && errors.Is(s.err, io.EOF):
			line = slices.Clip(s.buf)
			s.buf = nil
		default:
			return nil, 0, s.err
		}
		s.line++
		return line, end, nil
	}
}

// Lines reads lines that end in LF or CR LF. A lone CR is treated as a line ending only if no LF
// occurs in the first 64 KiB of text, or before the input ends or pauses.
//
// With KeepInvalid, a line's final CR is preserved where it is probably data: in a line with
// control characters, and in every line once the input has had both a bare LF and a line that is
// not UTF-8 text. With the encoding Binary, it is always preserved.
type Lines struct {
	scan    *scanner
	opts    Options
	binary  bool
	started bool
	warned  bool
	bareLF  bool // some line ended in LF without a preceding CR
	notText bool // a line was not UTF-8, or had control characters
}

// NewLines returns a reader of the lines of src. It reads nothing yet.
func NewLines(src io.Reader, o Options) (*Lines, error) {
	o = o.withDefaults()
	d, err := newDecoder(src, o)
	if err != nil {
		return nil, err
	}
	return &Lines{scan: newScanner(d, o.MaxRecord), opts: o, binary: d.charset.name == Binary}, nil
}

// Next returns the next line without its line end, or io.EOF. The caller may keep the line.
func (l *Lines) Next() ([]byte, error) {
	if !l.started && !l.binary {
		l.started = true
		l.scan.cr = l.endsInCR()
		if l.scan.cr && l.opts.KeepInvalid {
			l.opts.Warn(problem(1, SetBinary, "ends in CR without LF; reading every CR as a line end"))
		}
	}
	line, _, err := l.scan.next()
	if err != nil || l.binary {
		return line, err
	}
	// NUL is valid UTF-8, but it is the only sign of UTF-16 without a byte-order mark.
	if l.opts.KeepInvalid && l.opts.Encoding == "" && !l.warned && (!utf8.Valid(line) || hasNUL(line)) {
		l.warned = true
		l.opts.Warn(problem(l.scan.line, SetEncoding, "is not UTF-8 text; its bytes are kept unchanged"))
	}
	text, cr := bytes.CutSuffix(line, []byte("\r"))
	if l.opts.KeepInvalid {
		l.bareLF = l.bareLF || !cr
		l.notText = l.notText || l.warned || HasControl(text)
		if l.bareLF && l.notText || cr && HasControl(text) {
			return line, nil
		}
	}
	return text, nil
}

// SkipLong discards the next line if Next has just failed because that line exceeds the limit, and
// reports whether it has.
func (l *Lines) SkipLong() bool {
	s := l.scan
	ends := "\n"
	if s.cr {
		ends = "\r\n"
	}
	i := bytes.IndexAny(s.buf, ends)
	if len(s.buf) <= s.limit || i >= 0 && i <= s.limit {
		return false
	}
	for ; i < 0 && s.err == nil; i = bytes.IndexAny(s.buf, ends) {
		s.buf = nil
		s.fill(nil)
	}
	s.line++
	if i < 0 {
		s.buf = nil
	} else {
		s.afterCR = s.buf[i] == '\r'
		s.buf = s.buf[i+1:]
	}
	return true
}

// endsInCR reads up to the first LF and reports whether the lines end in CR instead.
func (l *Lines) endsInCR() bool {
	var deadline <-chan time.Time
	for s := l.scan; ; {
		head := s.buf[:min(len(s.buf), bufferSize)]
		if bytes.IndexByte(head, '\n') >= 0 {
			return false
		}
		cr := bytes.IndexByte(head, '\r') >= 0 && !HasControl(head)
		if cr && deadline == nil {
			deadline = l.opts.deadline()
		}
		if s.err != nil || len(head) == bufferSize || !s.fill(deadline) {
			return cr
		}
	}
}

func hasNUL(b []byte) bool { return bytes.IndexByte(b, 0) >= 0 }

// HasControl reports whether b has a control character that text files do not have.
func HasControl(b []byte) bool {
	const (
		wordSize = 8
		ones     = 0x0101010101010101
		highs    = 0x8080808080808080
	)
	for ; len(b) >= wordSize; b = b[wordSize:] {
		// Subtracting a space from each byte sets a high bit that was clear only if some byte is below a space.
		w := binary.LittleEndian.Uint64(b)
		if (w-' '*ones)&^w&highs != 0 && slices.ContainsFunc(b[:wordSize], isControl) {
			return true
		}
	}
	return slices.ContainsFunc(b, isControl)
}

func isControl(c byte) bool {
	return c < ' ' && c != '\t' && c != '\n' && c != '\r' && c != '\f' && c != '\x1b'
}
