package payload

import (
	"regexp"
	"strings"
	"sync"

	"ottla.dev/ottla/internal/text/rawjson"
)

const byteOrderMark = "\ufeff"

// textOrJSON returns the payload for data that reads as text.
func textOrJSON(data []byte, text string) Payload {
	document := strings.TrimPrefix(text, byteOrderMark)
	if rawjson.Valid(document) {
		return Payload{Raw: data, Format: JSON, Text: document}
	}
	if quoted := quoteNonFinite(document); quoted != document && rawjson.Valid(quoted) {
		return Payload{Raw: data, Format: JSON, Text: quoted}
	}
	return Payload{Raw: data, Format: Text, Text: text}
}

// stringOrNonFinite also matches the strings of JSON, so that it finds no number inside one.
var stringOrNonFinite = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`"(?:[^"\\]|\\.)*"|NaN|-?Infinity`)
})

// quoteNonFinite turns NaN and the infinities in an object or array into strings, as decode.Float does. JSON has no
// such numbers, but Python writes them by default.
func quoteNonFinite(document string) string {
	isNested := strings.HasPrefix(document, "{") || strings.HasPrefix(document, "[")
	if !isNested || !strings.Contains(document, "NaN") && !strings.Contains(document, "Infinity") {
		return document
	}
	return stringOrNonFinite().ReplaceAllStringFunc(document, func(token string) string {
		if strings.HasPrefix(token, `"`) {
			return token
		}
		return `"` + token + `"`
	})
}
