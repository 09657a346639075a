package textfile

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// The byte-order marks that unicode.BOMOverride knows.
const (
	markUTF8    = "\xef\xbb\xbf"
	markUTF16LE = "\xff\xfe"
	markUTF16BE = "\xfe\xff"
)

// IsWide reports whether a file starts with the byte-order mark of UTF-16.
func IsWide(file []byte) bool {
	return bytes.HasPrefix(file, []byte(markUTF16LE)) || bytes.HasPrefix(file, []byte(markUTF16BE))
}

// Decode returns a whole file as UTF-8 without byte-order marks. The file must be UTF-8, or UTF-16 with a byte-order
// mark. Line ends are unchanged.
func Decode(file []byte) ([]byte, error) {
	text, err := DecodeAs(file, "")
	if err != nil {
		return nil, fmt.Errorf("%w; save the file as UTF-8", err)
	}
	return text, nil
}

// DecodeAs is Decode for a caller whose users can name an encoding. The caller adds the name of its option to an error.
func DecodeAs(file []byte, encodingName string) ([]byte, error) {
	d, err := newDecoder(bytes.NewReader(file), Options{Encoding: encodingName})
	if err != nil {
		return nil, err
	}
	d.check.allowsNUL = false
	return io.ReadAll(d)
}

// decoder converts a stream to UTF-8. It returns the available input immediately, and waits for more only to complete
// a character.
type decoder struct {
	src     io.Reader
	opts    Options
	charset charset
	check   checker
	text    io.Reader     // nil until the first Read
	raw     *bufio.Reader // what text reads; nil for Binary
}

func newDecoder(src io.Reader, o Options) (*decoder, error) {
	c, err := lookupCharset(o.Encoding)
	check := checker{name: c.name, allowsNUL: o.Encoding != "" && c.name == utf8Name}
	return &decoder{src: src, opts: o, charset: c, check: check}, err
}

func (d *decoder) Read(p []byte) (n int, _ error) {
	if d.text == nil {
		d.text = d.open()
	}
	// A transformer returns 4 KiB at a time, which would cut most large records. More is read only if it cannot block.
	const someCharacters = 4 * utf8.UTFMax
	for {
		more, err := d.text.Read(p[n:])
		n += more
		if err != nil || n == len(p) || d.raw == nil || d.raw.Buffered() < someCharacters {
			return n, err
		}
	}
}

// open returns the reader of the text. A byte-order mark overrides the encoding that was specified.
func (d *decoder) open() io.Reader {
	if d.charset.name == Binary {
		return d.src
	}
	d.raw = bufio.NewReaderSize(d.src, bufferSize)
	head, src := peekSignature(d.raw)
	keep := d.opts.KeepInvalid && d.opts.Encoding == ""
	if what, ok := archives()[string(head)]; ok && !keep {
		return failedReader{problem(0, NoRemedy, "the input is %s, not text: export or unpack it first", what)}
	}

	var decode transform.Transformer = d.charset.NewDecoder()
	switch {
	case strings.HasPrefix(d.charset.name, "utf-32"):
		// The mark of UTF-32LE starts with that of UTF-16LE, so this decoder reads its mark itself.
	case IsWide(head):
		if keep {
			d.opts.Warn(problem(1, SetBinary,
				"starts with the byte-order mark of UTF-16; converting the input to UTF-8"))
		}
		keep = false
		d.check.name = "utf-16"
		d.check.allowsNUL = false
		decode = unicode.BOMOverride(decode)
	case string(head) == markUTF8:
		d.check.name = utf8Name
		decode = unicode.BOMOverride(decode)
	}
	if !keep {
		decode = transform.Chain(decode, &d.check)
	}
	return transform.NewReader(src, decode)
}

// archives describes, by their first bytes, the files that users mistake for text.
func archives() map[string]string {
	return map[string]string{
		"PK\x03\x04":       "a ZIP archive or an Excel workbook",
		"\xd0\xcf\x11\xe0": "an Excel workbook",
		"\x1f\x8b":         "compressed with gzip",
	}
}

// peekSignature returns the byte-order mark or the signature of an archive with which the input starts, if any, and a
// reader of it all. BOMOverride alone waits for three bytes, which would delay a short first line from a terminal.
func peekSignature(buffered *bufio.Reader) (signature []byte, all io.Reader) {
	signatures := []string{markUTF8, markUTF16LE, markUTF16BE}
	for s := range archives() {
		signatures = append(signatures, s)
	}
	for _, s := range signatures {
		for n := 1; ; n++ {
			head, err := buffered.Peek(n)
			if err != nil { // Peek has consumed the error, and a terminal would not repeat its EOF
				return nil, io.MultiReader(bytes.NewReader(head), failedReader{err})
			}
			if string(head) == s {
				return []byte(s), buffered
			}
			if string(head) != s[:n] {
				break
			}
		}
	}
	return nil, buffered
}

type failedReader struct{ err error }

func (r failedReader) Read([]byte) (int, error) { return 0, r.err }

// checker is the last step of decoding. It rejects invalid UTF-8 and the characters that show a wrong encoding, counts
// lines for the errors, and removes the byte-order marks that concatenated files have at the start of a line.
type checker struct {
	transform.NopResetter
	name      string // of the encoding that is being decoded
	allowsNUL bool   // the user has said that the input is UTF-8, so NUL is no sign of UTF-16

	lines int  // number of line ends so far
	last  rune // the last character that was passed on
}

func (c *checker) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, _ error) {
	nSrc = c.copyOrdinary(dst, src)
	for nDst = nSrc; nSrc < len(src); {
		r, size := utf8.DecodeRune(src[nSrc:])
		switch {
		case r == utf8.RuneError && !atEOF && !utf8.FullRune(src[nSrc:]):
			return nDst, nSrc, transform.ErrShortSrc
		case r == utf8.RuneError && (size == 1 || c.name != utf8Name): // the decoders replace invalid input with it
			return nDst, nSrc, c.invalid()
		case r == 0 && !c.allowsNUL:
			return nDst, nSrc, problem(c.lines+1, SetEncoding,
				"contains a NUL byte, as UTF-16 without a byte-order mark and binary data do")
		case r == '\ufeff' && (c.last == '\n' || c.last == '\r'):
			nSrc += size
			continue
		case nDst+size > len(dst):
			return nDst, nSrc, transform.ErrShortDst
		case r == '\r' || r == '\n' && c.last != '\r':
			c.lines++
		}
		c.last = r
		nDst += utf8.EncodeRune(dst[nDst:], r)
		nSrc += size
	}
	return nDst, nSrc, nil
}

// copyOrdinary passes on all but the last character that fits into dst, if none of them needs a closer look. It returns
// their length.
func (c *checker) copyOrdinary(dst, src []byte) int {
	const markStart = 0xef // the first byte of the byte-order mark, and of U+FFFD
	text := src[:min(len(src), len(dst))]
	end := len(text) - 1
	for end > 0 && !utf8.RuneStart(text[end]) {
		end--
	}
	if end <= 0 {
		return 0
	}
	text = text[:end]
	if bytes.IndexByte(text, 0) >= 0 || bytes.IndexByte(text, markStart) >= 0 || !utf8.Valid(text) {
		return 0
	}
	c.lines += bytes.Count(text, []byte("\n"))
	if returns := bytes.Count(text, []byte("\r")); returns > 0 {
		c.lines += returns - bytes.Count(text, []byte("\r\n"))
	}
	if c.last == '\r' && text[0] == '\n' {
		c.lines--
	}
	c.last, _ = utf8.DecodeLastRune(text)
	return copy(dst, text)
}

func (c *checker) invalid() error {
	return problem(c.lines+1, SetEncoding, "is not %s", strings.ToUpper(c.name))
}
