package mysql

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"

	"ottla.dev/ottla/connect/mysql/internal/ddl"
	"ottla.dev/ottla/internal/text/java"
)

// This file decodes the text in the binary log, which is in the character set of its column. A snapshot gets the same
// text from a query, converted to UTF-8 by the server. Both must agree in every character, or a row with a Shift JIS
// primary key could get one record key from the snapshot and another from the stream.
//
// The Unicode encodings, latin1 and ascii have fixed decoders. For any other character set, loadCodeTable has the
// server convert every possible byte sequence, and keeps the results as a lookup table. charset_lookup.go caches these
// tables.

// decoder converts text in one character set to the UTF-8 string that a query would return for it.
type decoder func([]byte) string

func decodeUTF8(b []byte) string { return java.String(b) }

// decoderOf returns the decoder of a character set that is the same on all servers, or else nil.
func decoderOf(charset string) decoder {
	switch strings.ToLower(charset) {
	case "", "utf8", "utf8mb3", "utf8mb4", "binary":
		return decodeUTF8
	case "ascii":
		return decodeASCII
	case "latin1":
		return decodeLatin1
	case "ucs2":
		return fixedWidthDecoder(2)
	case "utf32":
		return fixedWidthDecoder(4)
	case "utf16":
		return utf16Decoder(unicode.BigEndian)
	case "utf16le":
		return utf16Decoder(unicode.LittleEndian)
	}
	return nil
}

// unmapped is the character that the server substitutes for bytes without a Unicode equivalent.
const unmapped = '?'

func isASCII(b []byte) bool {
	for _, x := range b {
		if x >= utf8.RuneSelf {
			return false
		}
	}
	return true
}

func decodeASCII(b []byte) string {
	if isASCII(b) {
		return string(b)
	}
	text := make([]byte, len(b))
	for i, x := range b {
		text[i] = x
		if x >= utf8.RuneSelf {
			text[i] = unmapped
		}
	}
	return string(text)
}

// decodeLatin1 decodes MySQL's latin1: Windows-1252, whose five unassigned bytes are control characters.
func decodeLatin1(b []byte) string {
	var text strings.Builder
	text.Grow(len(b))
	for _, x := range b {
		if r := charmap.Windows1252.DecodeByte(x); r != utf8.RuneError {
			text.WriteRune(r)
		} else {
			text.WriteRune(rune(x))
		}
	}
	return text.String()
}

// fixedWidthDecoder decodes big-endian code points. The server accepts surrogates among them, and
// returns each as three bytes that are not valid UTF-8.
func fixedWidthDecoder(width int) decoder {
	return func(b []byte) string {
		text := make([]byte, 0, len(b))
		for ; len(b) >= width; b = b[width:] {
			if r := rune(bigEndian(b[:width])); utf16.IsSurrogate(r) {
				// AppendRune would write U+FFFD. Produce the server's bytes, so that decodeUTF8 treats them as in a
				// snapshot.
				text = append(text, 0xe0|byte(r>>12), 0x80|byte(r>>6)&0x3f, 0x80|byte(r)&0x3f)
			} else {
				text = utf8.AppendRune(text, r)
			}
		}
		return decodeUTF8(text)
	}
}

func utf16Decoder(order unicode.Endianness) decoder {
	d := unicode.UTF16(order, unicode.IgnoreBOM).NewDecoder()
	return func(b []byte) string {
		text, _ := d.Bytes(b) // it replaces invalid input, and does not fail
		return string(text)
	}
}

// byteRange is the values that one byte of a character can have.
type byteRange struct{ first, last byte }

// plane is the part of a code table for the characters of one encoded length, such as all two-byte characters.
type plane struct {
	ranges []byteRange // the allowed values of the first byte, the second byte, and so on
	runes  []rune      // indexed by the result of position; noCharacter for an invalid sequence
}

const noCharacter = -1

// planesOf returns the empty planes of a character set whose longest character has maxBytes, longest first.
func planesOf(maxBytes int) []plane {
	lead := byteRange{0x81, 0xfe}
	single := plane{ranges: []byteRange{{0, 0xff}}}
	double := plane{ranges: []byteRange{lead, {0x40, 0xfe}}}
	switch maxBytes {
	case 1:
		return []plane{single}
	case 2:
		return []plane{double, single}
	case 3: // EUC-JP
		return []plane{{ranges: []byteRange{{0x8f, 0x8f}, {0xa1, 0xfe}, {0xa1, 0xfe}}}, double, single}
	default: // GB 18030 up to U+FFFF; see decodeSupplementary
		digit := byteRange{'0', '9'}
		return []plane{{ranges: []byteRange{{0x81, 0x84}, digit, lead, digit}}, double, single}
	}
}

// position returns the index of the byte sequence at the start of b among all sequences that the ranges allow, or -1 if
// the ranges do not allow it.
func position(ranges []byteRange, b []byte) (n int) {
	if len(b) < len(ranges) {
		return -1
	}
	for i, r := range ranges {
		if b[i] < r.first || b[i] > r.last {
			return -1
		}
		n = n*(int(r.last-r.first)+1) + int(b[i]-r.first)
	}
	return n
}

// sequences returns a query for all byte sequences that the ranges allow, in a column named b.
func sequences(ranges []byteRange) string {
	var tables, columns []string
	for i, r := range ranges {
		var values []string
		for x := int(r.first); x <= int(r.last); x++ {
			values = append(values, fmt.Sprintf("SELECT X'%02x' AS b", x))
		}
		tables = append(tables, fmt.Sprintf("(%s) AS t%d", strings.Join(values, " UNION ALL "), i))
		columns = append(columns, fmt.Sprintf("t%d.b", i))
	}
	return fmt.Sprintf("SELECT CONCAT(%s) AS b FROM %s", strings.Join(columns, ", "), strings.Join(tables, ", "))
}

// load has the server convert each sequence of the plane.
func (p *plane) load(c *conn, charset string) error {
	text := "CONVERT(b USING " + ddl.Quote(charset) + ")"
	// Depending on the server, CONVERT truncates or replaces invalid bytes. The condition keeps only the sequences that
	// come through unchanged and form exactly one character.
	rows, err := c.query(fmt.Sprintf(
		"SELECT b, HEX(CONVERT(%[1]s USING utf32)) FROM (%[2]s) AS s WHERE HEX(%[1]s) = HEX(b) AND CHAR_LENGTH(%[1]s) = 1",
		text, sequences(p.ranges)))
	if err != nil {
		return err
	}
	size := 1
	for _, r := range p.ranges {
		size *= int(r.last-r.first) + 1
	}
	p.runes = make([]rune, size)
	for i := range p.runes {
		p.runes[i] = noCharacter
	}
	for _, row := range rows {
		if row[1] == "" { // eucjpms accepts a first byte alone
			continue
		}
		at := position(p.ranges, []byte(row[0]))
		r, err := strconv.ParseInt(row[1], 16, 32)
		if at < 0 || err != nil {
			return fmt.Errorf("unexpected conversion of %x to %.20q", row[0], row[1])
		}
		p.runes[at] = rune(r)
	}
	return nil
}

// codeTable is a server's mapping of a character set to Unicode. MySQL's mappings of the Asian character sets differ
// from the standards and from other libraries, so only the server's own mapping reproduces a snapshot's values.
type codeTable struct {
	planes  []plane
	gb18030 bool
}

func loadCodeTable(c *conn, charset string) (*codeTable, error) {
	widths, err := c.queryMap("SELECT character_set_name, maxlen FROM information_schema.character_sets")
	if err != nil {
		return nil, err
	}
	t := &codeTable{gb18030: charset == "gb18030"}
	maxBytes, err := strconv.Atoi(widths[charset])
	// planesOf knows the layout of characters above two bytes only for these three character sets.
	if err != nil || maxBytes > 2 && !t.gb18030 && charset != "ujis" && charset != "eucjpms" {
		return nil, errUnknownCharset
	}
	t.planes = planesOf(maxBytes)
	for i := range t.planes {
		if err := t.planes[i].load(c, charset); err != nil {
			return nil, err
		}
	}
	return t, nil
}

func (t *codeTable) decode(b []byte) string {
	var text strings.Builder
	text.Grow(len(b))
	for len(b) > 0 {
		r, size := t.decodeRune(b)
		text.WriteRune(r)
		b = b[size:]
	}
	return text.String()
}

func (t *codeTable) decodeRune(b []byte) (r rune, size int) {
	for i := range t.planes {
		p := &t.planes[i]
		if at := position(p.ranges, b); at >= 0 && p.runes[at] != noCharacter {
			return p.runes[at], len(p.ranges)
		}
	}
	if t.gb18030 {
		return decodeSupplementary(b)
	}
	return unmapped, 1
}

// decodeSupplementary decodes the four-byte sequences of GB 18030 for U+10000 to U+10FFFF. They are assigned in order,
// so they need no table.
func decodeSupplementary(b []byte) (r rune, size int) {
	const first = 0x10000
	ranges := []byteRange{{0x81, 0xfe}, {'0', '9'}, {0x81, 0xfe}, {'0', '9'}}
	at := position(ranges, b)
	if at < 0 {
		return unmapped, 1
	}
	r = rune(first + at - position(ranges, []byte{0x90, '0', 0x81, '0'}))
	if r < first || r > utf8.MaxRune {
		r = unmapped
	}
	return r, len(ranges)
}
