package topics

import (
	"strconv"
	"strings"
)

// headerLine returns a header as a line of the produce form. The name is quoted if parseHeaderLine
// would otherwise read another name, or if the browser would change it.
func headerLine(name, format, text string) string {
	quoted := strconv.Quote(name)
	read, _, _, _ := parseHeaderLine(name + "=")
	if read != name || quoted != `"`+name+`"` {
		name = quoted
	}
	if format == "hex" || format == null {
		name += ":" + format
	}
	return name + "=" + text
}

// parseHeaderLine reads name=text, name:hex=text or name:null=, where the name may be a quoted
// string with Go's escapes. It returns false if the line has none of these forms.
func parseHeaderLine(line string) (name, format, text string, ok bool) {
	if quoted, err := strconv.QuotedPrefix(line); err == nil && quoted[0] == '"' {
		suffix, text, found := strings.Cut(line[len(quoted):], "=")
		if rest, format := cutFormat(suffix); found && rest == "" {
			name, _ := strconv.Unquote(quoted) // QuotedPrefix has checked it
			return name, format, text, true
		}
	}
	name, text, ok = strings.Cut(line, "=")
	name, format = cutFormat(name)
	return name, format, text, ok
}

func cutFormat(name string) (rest, format string) {
	for _, format := range []string{"hex", null} {
		if rest, found := strings.CutSuffix(name, ":"+format); found {
			return rest, format
		}
	}
	return name, "text"
}
