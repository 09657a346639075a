package payload

import (
	"bytes"
	"encoding/binary"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"ottla.dev/ottla/internal/sql/filter"
	"ottla.dev/ottla/internal/text/textfile"
)

// IsText reports whether data is UTF-8 without control characters other than white space.
func IsText(data []byte) bool {
	return utf8.Valid(data) &&
		!bytes.ContainsFunc(data, func(r rune) bool {
			return unicode.IsControl(r) && r != '\n' && r != '\r' && r != '\t'
		})
}

// readable returns data as text, and reports whether it seems to be text. That may have the control characters of
// terminals, and some bytes in Latin-1.
func readable(data []byte) (string, bool) {
	const bytesPerInvalid = 4 // of random bytes, about half are not UTF-8
	if text, ok := fromUTF16(data); ok {
		return text, true
	}
	if textfile.HasControl(data) {
		return "", false
	}
	// Each byte that is read as Latin-1 becomes two bytes.
	text := filter.Lenient(data)
	invalid := len(text) - len(data)
	return text, invalid*bytesPerInvalid <= len(data)
}

// fromUTF16 converts text that starts with a byte order mark of UTF-16.
func fromUTF16(data []byte) (string, bool) {
	const unitSize = 2
	var order binary.ByteOrder
	switch {
	case len(data)%unitSize != 0:
		return "", false
	case bytes.HasPrefix(data, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(data, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	default:
		return "", false
	}
	var units []uint16
	for at := unitSize; at < len(data); at += unitSize {
		units = append(units, order.Uint16(data[at:]))
	}
	text := string(utf16.Decode(units))
	return text, text != "" && IsText([]byte(text)) && !strings.ContainsRune(text, utf8.RuneError)
}

// anyText returns data as text, whatever it contains.
func anyText(data []byte) string {
	if text, ok := fromUTF16(data); ok {
		return text
	}
	return filter.Lenient(data)
}
