package manifest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"

	"ottla.dev/ottla/internal/text/textfile"
)

// decode returns a file as UTF-8. Sources.Encoding does not apply to a file that is Unicode, because one run may read
// files from several editors.
func (l *Loader) decode(content []byte) ([]byte, error) {
	text, err := textfile.DecodeAs(content, "")
	if err != nil && l.sources.Encoding != "" {
		text, err = textfile.DecodeAs(content, l.sources.Encoding)
	}
	if err != nil {
		return nil, fmt.Errorf("%w; save the file as UTF-8, or specify its encoding with --encoding", err)
	}
	return text, nil
}

// withoutJSONEscapes replaces the escapes in a JSON file that the YAML library rejects: \/ and surrogate pairs.
func withoutJSONEscapes(text []byte) []byte {
	if !bytes.Contains(text, []byte(`\`)) || !json.Valid(text) {
		return text
	}
	// An escaped backslash is matched too, so that its second half starts no escape.
	escapes := regexp.MustCompile(`(?i)\\\\|\\/|\\ud[89ab]..\\ud[c-f]..`)
	return escapes.ReplaceAllFunc(text, func(escape []byte) []byte {
		var character string
		if escape[1] == '\\' || json.Unmarshal([]byte(`"`+string(escape)+`"`), &character) != nil {
			return escape
		}
		return []byte(character)
	})
}
