package textfile

import (
	"fmt"
	"strings"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
)

// Binary is the Encoding that changes nothing: no byte-order mark is removed, and only LF
// ends a line.
const Binary = "binary"

const utf8Name = "utf-8"

// charset is an encoding that users can name.
type charset struct {
	name string
	encoding.Encoding
}

func charsets() []charset {
	return []charset{
		{utf8Name, encoding.Nop}, // unicode.UTF8 would replace invalid bytes
		{"utf-32le", utf32.UTF32(utf32.LittleEndian, utf32.UseBOM)},
		{"utf-32be", utf32.UTF32(utf32.BigEndian, utf32.UseBOM)},
		{"utf-16le", unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)},
		{"utf-16be", unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)},
		{"windows-1250", charmap.Windows1250},
		{"windows-1251", charmap.Windows1251},
		{"windows-1252", charmap.Windows1252},
		{"windows-1253", charmap.Windows1253},
		{"windows-1254", charmap.Windows1254},
		{"windows-1257", charmap.Windows1257},
		{"iso-8859-1", charmap.ISO8859_1},
		{"iso-8859-2", charmap.ISO8859_2},
		{"iso-8859-15", charmap.ISO8859_15},
		{"cp437", charmap.CodePage437},
		{"cp850", charmap.CodePage850},
		{"macintosh", charmap.Macintosh},
		{Binary, encoding.Nop},
	}
}

// Encodings returns the names that Options.Encoding accepts.
func Encodings() (names []string) {
	for _, c := range charsets() {
		names = append(names, c.name)
	}
	return names
}

// lookupCharset finds an encoding by its name or a common alias, ignoring case and punctuation. No name means UTF-8.
func lookupCharset(name string) (charset, error) {
	plain := strings.NewReplacer("-", "", "_", "", "windows", "cp")
	want := plain.Replace(strings.ToLower(name))
	alias, ok := map[string]string{
		"": "utf8", "latin1": "iso88591", "utf16": "utf16le", "utf32": "utf32le", "macroman": "macintosh",
	}[want]
	if ok {
		want = alias
	}
	for _, c := range charsets() {
		if plain.Replace(c.name) == want {
			return c, nil
		}
	}
	return charset{}, fmt.Errorf("unsupported encoding %q: use one of %s, or convert the input to UTF-8",
		name, strings.Join(Encodings(), ", "))
}
