// Package csvrow formats rows as RFC 4180 CSV with LF line ends. It is the one writer of `ottla sql -o csv` and of
// the console's exports.
//
// Records come from any producer, and users open the files in spreadsheets. Text that a spreadsheet would evaluate
// as a formula therefore gets a leading apostrophe: at the start of a field, and wherever a field would start for
// a spreadsheet that splits at semicolons or tabs.
package csvrow

import (
	"regexp"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/internal/data/value"
)

const (
	// formulaSigns start a formula. Some spreadsheets also accept the full-width forms.
	formulaSigns = "=+@＝＋－＠-"
	// otherBreaks end a field or a row for a spreadsheet whose separator is not the comma. It ignores the quotes,
	// because they are not at the start of its fields.
	otherBreaks = ";\t\r\n"
)

var (
	innerFormula = regexp.MustCompile(`([` + otherBreaks + `])([ "]*[` + formulaSigns + `])`)
	plainNumber  = regexp.MustCompile(`^-[0-9]+(\.[0-9]+)?([eE][-+]?[0-9]+)?$`)
)

// AppendRow appends a line of typed values.
func AppendRow(dst []byte, row value.Row) []byte {
	for i, v := range row {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = AppendField(dst, v, nil)
	}
	return append(dst, '\n')
}

// AppendTexts appends a line of cells whose types are unknown. An empty cell is written as NULL is, and a negative
// number stays a number.
func AppendTexts(dst []byte, cells []string) []byte {
	for i, cell := range cells {
		if i > 0 {
			dst = append(dst, ',')
		}
		if cell == "" || cell[0] == '-' && plainNumber.MatchString(cell) {
			dst = append(dst, cell...)
		} else {
			dst = appendQuoted(dst, guard(cell))
		}
	}
	return append(dst, '\n')
}

// AppendField appends nothing for NULL, and quotes for empty text. If escape is not nil, it is applied to the text,
// as a terminal needs.
func AppendField(dst []byte, v value.Value, escape func(string) string) []byte {
	switch {
	case v.IsNull():
		return dst
	case v.IsNumber():
		return value.AppendText(dst, v)
	}
	start := len(dst)
	dst = value.AppendText(dst, v)
	if escape == nil && isOrdinary(dst[start:]) {
		return dst
	}
	text := v.S
	if v.Kind != value.Text {
		text = string(dst[start:])
	}
	dst = dst[:start]
	text = guard(text)
	if escape != nil {
		text = escape(text)
	}
	return appendQuoted(dst, text)
}

// isOrdinary is a quick test for text that needs neither an apostrophe nor quotes. It is false for some such texts too.
func isOrdinary(text []byte) bool {
	if len(text) == 0 {
		return false
	}
	// White space and the full-width signs are below ! or beyond ASCII.
	isVisible := func(c byte) bool { return ' ' < c && c < utf8.RuneSelf }
	if c := text[0]; !isVisible(c) || !isVisible(text[len(text)-1]) || c == '=' || c == '+' || c == '@' || c == '-' {
		return false
	}
	for _, c := range text {
		if c < ' ' || c == ',' || c == '"' || c == ';' {
			return false
		}
	}
	return true
}

// guard puts an apostrophe wherever a formula could start.
func guard(text string) string {
	first, _ := utf8.DecodeRuneInString(strings.TrimLeft(text, " "))
	if strings.ContainsRune(formulaSigns+"\t\r\n", first) {
		text = "'" + text
	}
	if strings.ContainsAny(text, otherBreaks) {
		text = innerFormula.ReplaceAllString(text, "$1'$2")
	}
	return text
}

// appendQuoted appends text, in quotes if a reader could otherwise split, trim or drop it.
func appendQuoted(dst []byte, text string) []byte {
	if text != "" && !strings.ContainsAny(text, `,"`+otherBreaks) && strings.TrimSpace(text) == text {
		return append(dst, text...)
	}
	dst = append(dst, '"')
	for i := range len(text) {
		dst = append(dst, text[i])
		if text[i] == '"' {
			dst = append(dst, '"')
		}
	}
	return append(dst, '"')
}
