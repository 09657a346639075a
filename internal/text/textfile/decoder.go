package textfile

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// maxLegacyRun is the longest run of non-ASCII bytes that is still accepted as Western European
// (Windows-1252) text. Text in Cyrillic, Greek and East Asian encodings has longer runs.
const maxLegacyRun = 3

// decoder converts a stream to UTF-8. It returns the available input immediately, and waits for
// more only to complete a partial character.
type decoder struct {
	src  io.Reader
	opts Options

	enc      encoding
	started  bool
	verbatim bool // pass bytes through without conversion
	unicode  bool // the input is known to be UTF-8, so nothing is guessed
	guessed  bool // the input is assumed to be Windows-1252
	run      int  // number of consecutive non-ASCII bytes; counted only while Windows-1252 is assumed

	in      []byte // input that has been read but not yet converted
	out     []byte // converted output; out[off:] has not been returned yet
	off     int
	lines   int   // number of line endings converted so far
	last    rune  // the last character converted
	readErr error // error from reading src
	err     error // error to return once out has been consumed
}

func newDecoder(src io.Reader, o Options) (d *decoder, err error) {
	d = &decoder{src: src, opts: o}
	if o.Encoding != "" {
		d.enc, err = lookupEncoding(o.Encoding)
	}
	return d, err
}

func (d *decoder) Read(p []byte) (int, error) {
	for d.off == len(d.out) {
		if d.err != nil {
			return 0, d.err
		}
		d.out = d.out[:0]
		d.off = 0
		d.fill()
		if !d.started {
			d.err = d.start()
		}
		if d.err == nil {
			d.err = d.convert()
		}
		if d.err == nil {
			d.err = d.readErr
		}
	}
	n := copy(p, d.out[d.off:])
	d.off += n
	return n, nil
}

func (d *decoder) fill() {
	d.in = slices.Grow(d.in, bufferSize)
	n, err := d.src.Read(d.in[len(d.in):cap(d.in)])
	d.in = d.in[:len(d.in)+n]
	d.readErr = err
}

// needMore reports whether head, the start of the input, is too short to detect the encoding. A
// complete line is always enough, so that reading from a pipe or terminal does not stall.
func needMore(head []byte) bool {
	ascii := func(c byte) bool { return c > 0 && c < utf8.RuneSelf }
	return len(head) < 8 && bytes.IndexByte(head, '\n') < 0 &&
		(len(head) < 2 || !ascii(head[0]) || !ascii(head[1]) || bytes.HasPrefix([]byte("PK\x03"), head))
}

// start chooses the encoding. A byte-order mark overrides the encoding that was specified.
func (d *decoder) start() error {
	d.started = true
	if d.verbatim = d.enc.name == Binary; d.verbatim {
		return nil
	}
	for d.readErr == nil && needMore(d.in) {
		d.fill()
	}
	keep := d.enc.name == "" && d.opts.Invalid == Keep
	if e, ok := sniff(d.in, keep); ok {
		if rest, marked := bytes.CutPrefix(d.in, []byte(e.mark)); marked || d.enc.name == "" {
			d.enc = e
			d.in = rest
			if keep && !marked {
				d.opts.Warn(problem(1, SetBinary,
					"looks like %s without a byte-order mark; converting the input to UTF-8", strings.ToUpper(e.name)))
			}
		}
	}
	d.unicode = d.enc.name != "" || d.opts.Invalid == Reject
	d.verbatim = keep && d.enc.unit == 0
	for magic, what := range map[string]string{
		"PK\x03\x04":       "a ZIP archive or an Excel workbook",
		"\xd0\xcf\x11\xe0": "an Excel workbook",
		"\x1f\x8b":         "compressed with gzip",
	} {
		if !keep && bytes.HasPrefix(d.in, []byte(magic)) {
			return problem(0, NoRemedy, "the input is %s, not text: export or unpack it first", what)
		}
	}
	return nil
}

// convert converts all complete characters in the input buffer to UTF-8 and moves them to the
// output buffer.
func (d *decoder) convert() error {
	if d.verbatim {
		d.out, d.in = d.in, d.out
		return nil
	}
	in := d.in
	for len(in) > 0 {
		r := rune(in[0])
		size := 1
		if r < utf8.RuneSelf && d.enc.unit == 0 {
			d.run = 0
		} else {
			var err error
			if r, size, err = d.character(in); err != nil {
				return err
			}
			if size == 0 {
				break
			}
		}
		in = in[size:]
		if r == '\ufeff' && (d.last == '\n' || d.last == '\r') { // concatenated files can have a byte-order mark at the start of any line
			continue
		}
		if r == '\r' || r == '\n' && d.last != '\r' {
			d.lines++
		}
		d.out = utf8.AppendRune(d.out, r)
		d.last = r
	}
	d.in = d.in[:copy(d.in, in)]
	return nil
}

// character decodes the first character of b. size is 0 if that character is incomplete.
func (d *decoder) character(b []byte) (r rune, size int, err error) {
	atEnd := errors.Is(d.readErr, io.EOF)
	switch {
	case d.enc.table != nil:
		if r = d.enc.table.DecodeByte(b[0]); r == utf8.RuneError {
			return 0, 0, d.invalid()
		}
		return r, 1, nil
	case d.enc.unit > 0:
		return d.wide(b, atEnd)
	case !utf8.FullRune(b) && !atEnd:
		return 0, 0, nil
	}
	r, size = utf8.DecodeRune(b)
	switch valid := size > 1; {
	case valid && !d.guessed:
		d.unicode = true
		return r, size, nil
	case d.unicode:
		return 0, 0, d.invalid()
	case valid && (b[0] == 0xc2 || b[0] == 0xc3 || b[0] == 0xe2): // other valid UTF-8 sequences can occur by chance in Windows-1252 text, as in „Gruß“
		return 0, 0, problem(d.lines+1, SetEncoding, "is UTF-8, but earlier text is not: the input mixes encodings")
	}
	r = charmap.Windows1252.DecodeByte(b[0])
	if d.run++; d.run > maxLegacyRun || r == utf8.RuneError {
		return 0, 0, problem(d.lines+1, SetEncoding, "is not UTF-8 and does not look like Windows-1252")
	}
	if !d.guessed {
		d.guessed = true
		d.opts.Warn(problem(d.lines+1, SetEncoding, "is not UTF-8; reading the input as Windows-1252"))
	}
	return r, 1, nil
}

func (d *decoder) wide(b []byte, atEnd bool) (r rune, size int, err error) {
	size = d.enc.unit
	if size == 2 && len(b) >= 2 && utf16.IsSurrogate(d.enc.codeUnit(b)) {
		size = 4
	}
	switch {
	case len(b) < size && atEnd:
		return 0, 0, d.invalid()
	case len(b) < size:
		return 0, 0, nil
	}
	r = d.enc.codeUnit(b)
	if size > d.enc.unit {
		if r = utf16.DecodeRune(r, d.enc.codeUnit(b[2:])); r == utf8.RuneError {
			return 0, 0, d.invalid()
		}
	}
	if !utf8.ValidRune(r) {
		return 0, 0, d.invalid()
	}
	return r, size, nil
}

func (d *decoder) invalid() error {
	if d.enc.unit == 0 && d.enc.table == nil {
		return problem(d.lines+1, SetEncoding, "is not UTF-8")
	}
	return problem(d.lines+1, SetEncoding, "is not valid %s", strings.ToUpper(d.enc.name))
}
