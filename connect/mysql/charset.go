package mysql

import (
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/japanese"
	"golang.org/x/text/encoding/korean"
	"golang.org/x/text/encoding/simplifiedchinese"
	"golang.org/x/text/encoding/traditionalchinese"
	"golang.org/x/text/encoding/unicode"

	"ottla.dev/ottla/internal/java"
)

func decodeUTF8(b []byte) string { return java.String(b) }

// decoderOf returns the function that decodes text in a character set, or nil if there is none.
func decoderOf(charset string) func([]byte) string {
	switch charset = strings.ToLower(charset); charset {
	case "", "utf8", "utf8mb3", "utf8mb4", "ascii", "binary":
		return decodeUTF8
	case "latin1":
		return decodeLatin1
	case "utf32":
		return decodeUTF32
	}
	e := map[string]encoding.Encoding{
		"latin2":   charmap.ISO8859_2,
		"latin5":   charmap.ISO8859_9,
		"latin7":   charmap.ISO8859_13,
		"greek":    charmap.ISO8859_7,
		"hebrew":   charmap.ISO8859_8,
		"cp850":    charmap.CodePage850,
		"cp852":    charmap.CodePage852,
		"cp866":    charmap.CodePage866,
		"koi8r":    charmap.KOI8R,
		"koi8u":    charmap.KOI8U,
		"cp1250":   charmap.Windows1250,
		"cp1251":   charmap.Windows1251,
		"cp1256":   charmap.Windows1256,
		"cp1257":   charmap.Windows1257,
		"macroman": charmap.Macintosh,
		"tis620":   charmap.Windows874,
		"big5":     traditionalchinese.Big5,
		"euckr":    korean.EUCKR,
		"gb2312":   simplifiedchinese.GBK, "gbk": simplifiedchinese.GBK, "gb18030": simplifiedchinese.GB18030,
		"sjis": japanese.ShiftJIS, "cp932": japanese.ShiftJIS, "ujis": japanese.EUCJP, "eucjpms": japanese.EUCJP,
		"ucs2":    unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
		"utf16":   unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
		"utf16le": unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM),
	}[charset]
	if e == nil {
		return nil
	}
	decoder := e.NewDecoder()
	return func(b []byte) string {
		text, _ := decoder.Bytes(b) // it replaces invalid input, and does not fail
		return string(text)
	}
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

func decodeUTF32(b []byte) string {
	var text strings.Builder
	for ; len(b) >= 4; b = b[4:] {
		text.WriteRune(rune(bigEndian(b[:4])))
	}
	return text.String()
}
