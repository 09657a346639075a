package textfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// Binary is the Encoding that changes nothing: no byte-order mark is removed, and only LF
// ends a line.
const Binary = "binary"

const bom = "\xef\xbb\xbf"

// encoding describes a character encoding. If neither unit nor table is set, it is UTF-8.
type encoding struct {
	name  string
	unit  int // 2 for UTF-16, 4 for UTF-32
	order binary.ByteOrder
	mark  string
	table *charmap.Charmap
}

// unicodeEncodings lists the encodings that have a byte-order mark. If one mark is a prefix of
// another, the longer one comes first.
func unicodeEncodings() []encoding {
	return []encoding{
		{name: "utf-8", mark: bom},
		{name: "utf-32le", unit: 4, order: binary.LittleEndian, mark: "\xff\xfe\x00\x00"},
		{name: "utf-32be", unit: 4, order: binary.BigEndian, mark: "\x00\x00\xfe\xff"},
		{name: "utf-16le", unit: 2, order: binary.LittleEndian, mark: "\xff\xfe"},
		{name: "utf-16be", unit: 2, order: binary.BigEndian, mark: "\xfe\xff"},
	}
}

func encodings() []encoding {
	return append(unicodeEncodings(), []encoding{
		{name: "windows-1250", table: charmap.Windows1250},
		{name: "windows-1251", table: charmap.Windows1251},
		{name: "windows-1252", table: charmap.Windows1252},
		{name: "windows-1253", table: charmap.Windows1253},
		{name: "windows-1254", table: charmap.Windows1254},
		{name: "windows-1257", table: charmap.Windows1257},
		{name: "iso-8859-1", table: charmap.ISO8859_1},
		{name: "iso-8859-2", table: charmap.ISO8859_2},
		{name: "iso-8859-15", table: charmap.ISO8859_15},
		{name: "cp437", table: charmap.CodePage437},
		{name: "cp850", table: charmap.CodePage850},
		{name: "macintosh", table: charmap.Macintosh},
		{name: Binary},
	}...)
}

// Encodings returns the names that Options.Encoding accepts.
func Encodings() (names []string) {
	for _, e := range encodings() {
		names = append(names, e.name)
	}
	return names
}

// lookupEncoding finds an encoding by its name or a common alias, ignoring case and punctuation.
func lookupEncoding(name string) (encoding, error) {
	plain := strings.NewReplacer("-", "", "_", "", "windows", "cp")
	want := plain.Replace(strings.ToLower(name))
	alias, ok := map[string]string{
		"latin1": "iso88591", "utf16": "utf16le", "utf32": "utf32le", "macroman": "macintosh",
	}[want]
	if ok {
		want = alias
	}
	for _, e := range encodings() {
		if plain.Replace(e.name) == want {
			return e, nil
		}
	}
	return encoding{}, fmt.Errorf("unsupported encoding %q: use one of %s, or convert the input to UTF-8",
		name, strings.Join(Encodings(), ", "))
}

// sniff detects a Unicode encoding from the first bytes of the input: by its byte-order
// mark, or by the NUL bytes that ASCII characters have in UTF-16 and UTF-32. If the input
// may be binary data, a mark alone is not enough: it must be followed by text.
func sniff(head []byte, maybeBinary bool) (e encoding, found bool) {
	all := unicodeEncodings()
	for _, e := range all {
		if rest, ok := bytes.CutPrefix(head, []byte(e.mark)); ok {
			if e.unit == 0 || !maybeBinary {
				return e, true
			}
			start, lineEnd := e.looksLikeText(rest)
			return e, start || lineEnd
		}
	}
	for _, e := range all[1:] {
		if start, lineEnd := e.looksLikeText(head); start && (!maybeBinary || lineEnd && e.codeUnit(head) >= ' ') {
			return e, true
		}
	}
	return encoding{}, false
}

// looksLikeText reports whether b, decoded as UTF-16 or UTF-32, starts with an ASCII character, and
// whether it contains a line ending. Both results are false if its first line has control
// characters.
func (e encoding) looksLikeText(b []byte) (start, lineEnd bool) {
	for i := 0; i+e.unit <= len(b); i += e.unit {
		switch u := e.codeUnit(b[i:]); {
		case u == '\n' || u == '\r':
			return start || i == 0, true
		case isControl(u):
			return false, false
		case i == 0:
			start = u < utf8.RuneSelf
		}
	}
	return start, false
}

func (e encoding) codeUnit(b []byte) rune {
	if e.unit == 2 {
		return rune(e.order.Uint16(b))
	}
	return rune(e.order.Uint32(b))
}

// isControl reports whether r is a control character that text files do not have.
func isControl(r rune) bool {
	return r < ' ' && r != '\t' && r != '\n' && r != '\r' && r != '\f' && r != '\x1b'
}

func hasControl(b []byte) bool {
	return slices.ContainsFunc(b, func(c byte) bool { return isControl(rune(c)) })
}

// IsWide reports whether a file is UTF-16 or UTF-32.
func IsWide(file []byte) bool {
	e, ok := sniff(file, false)
	return ok && e.unit > 0
}

// Decode returns a whole file as UTF-8 without byte-order marks. It detects UTF-16 and
// UTF-32, and reads a line that is not UTF-8 as Windows-1252. Line ends are unchanged.
func Decode(file []byte) ([]byte, error) { return decodeFile(file, charmap.Windows1252) }

// DecodeLatin1 is Decode with ISO 8859-1 in place of Windows-1252, as Java reads properties.
func DecodeLatin1(file []byte) ([]byte, error) { return decodeFile(file, charmap.ISO8859_1) }

func decodeFile(file []byte, legacy *charmap.Charmap) (text []byte, err error) {
	if IsWide(file) {
		if file, err = io.ReadAll(&decoder{src: bytes.NewReader(file), opts: Options{}.withDefaults()}); err != nil {
			return nil, err
		}
	}
	text = make([]byte, 0, len(file))
	n := 0
	for line := range bytes.Lines(file) {
		n++
		line = bytes.TrimPrefix(line, []byte(bom)) // strip it from every line, because concatenated files have one per file
		switch {
		case bytes.IndexByte(line, 0) >= 0:
			return nil, problem(n, NoRemedy,
				"contains a NUL byte: the file is binary, or partly UTF-16; save it as UTF-8")
		case utf8.Valid(line):
			text = append(text, line...)
		default:
			for _, c := range line {
				text = utf8.AppendRune(text, legacy.DecodeByte(c))
			}
		}
	}
	return text, nil
}
