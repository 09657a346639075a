// Package schematext presents the schemas of a registry to people: it indents them, compares two of them line by
// line, and extracts the reasons from a registry's messages on compatibility. The console and `ottla schema`
// share it. It parses no schema language, so it also works for a schema that is invalid.
//
// To run the main tests of this package:
//
//	go test ./internal/data/schema/schematext ./internal/cli/services
package schematext

import (
	"bytes"
	"encoding/json"
	"strings"

	"ottla.dev/ottla/internal/text/rawjson"
)

// maxPrettyBytes limits the indented text of a schema, which deep nesting can make huge.
const maxPrettyBytes = 4 << 20

// Pretty returns a schema with one member on each line, if it is JSON.
func Pretty(schema string) string {
	var out bytes.Buffer
	if indentedSize(schema) > maxPrettyBytes || json.Indent(&out, []byte(schema), "", "  ") != nil {
		return strings.TrimSpace(schema)
	}
	return strings.TrimSpace(out.String())
}

// indentedSize estimates the size of indented JSON, which is up to its size times its depth.
func indentedSize(text string) int {
	size := len(text)
	depth := 0
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			i = rawjson.ClosingQuote(text, i)
		case '{', '[':
			depth++
			size += 4 * depth // also the line of its closing bracket
		case '}', ']':
			depth = max(0, depth-1)
		case ',':
			size += 2 * depth
		}
	}
	return size
}

// Reasons returns the descriptions in a registry's messages on compatibility, which also repeat the old
// schema. If there are none, it returns the messages.
func Reasons(messages []string) []string {
	var found []string
	for _, m := range messages {
		if _, text, ok := strings.Cut(m, "description:"); ok && strings.HasPrefix(m, "{errorType") {
			text, _, _ = strings.Cut(text, ", additionalInfo:")
			found = append(found, strings.Trim(text, `'"} `))
		}
	}
	if len(found) == 0 {
		found = messages
	}
	return found
}
