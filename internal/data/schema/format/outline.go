package format

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// Outline summarizes a schema in one pass over its text, without its dependencies and without compiling
// it. Valid schemas with the same Identity, normalized or not, have the same outline, and most others do
// not. So a registry that indexes outlines must parse only a few schemas to find an equal one.
//
// ok is false for a serialized Protobuf descriptor, which may equal a schema of any outline.
func Outline(schemaType, text string) (outline string, ok bool) {
	switch schemaType {
	case TypeAvro:
		var b strings.Builder
		outlineAvro(&b, decodeJSON(text), "")
		return b.String(), true
	case TypeProtobuf:
		if _, serialized := decodeDescriptor(text); serialized {
			return "", false
		}
		return outlineProtobuf(text), true
	}
	sorted, _ := json.Marshal(decodeJSON(text)) // a decoded value always encodes
	return string(sorted), true
}

// decodeJSON is much faster than ParseTree, but loses the order of members. Invalid text is nil.
func decodeJSON(text string) (tree any) {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	if d.Decode(&tree) != nil {
		return nil
	}
	return tree
}

// outlineAvro writes the names of types, fields and symbols in the order of their use.
func outlineAvro(b *strings.Builder, schema any, namespace string) {
	switch schema := schema.(type) {
	case string:
		_, name := SplitName(schema) // whether a use of a type has the namespace is a matter of spelling
		b.WriteString(name + " ")
	case []any:
		for _, element := range schema {
			outlineAvro(b, element, namespace)
		}
	case map[string]any:
		outlineAvro(b, schema["type"], namespace)
		switch schema["type"] {
		case "array":
			outlineAvro(b, schema["items"], namespace)
		case "map":
			outlineAvro(b, schema["values"], namespace)
		case "record", "error", "enum", "fixed":
			outlineAvroDefinition(b, schema, namespace)
		}
	}
}

func outlineAvroDefinition(b *strings.Builder, definition map[string]any, namespace string) {
	if own, ok := definition["namespace"].(string); ok {
		namespace = own
	}
	name, _ := definition["name"].(string)
	name = qualify(name, namespace)
	namespace, _ = SplitName(name)
	b.WriteString(name + " ")
	switch definition["type"] {
	case "enum":
		outlineAvro(b, definition["symbols"], namespace)
	case "record", "error":
		fields, _ := definition["fields"].([]any)
		for _, element := range fields {
			field, _ := element.(map[string]any)
			outlineAvro(b, field["name"], namespace)
			outlineAvro(b, field["type"], namespace)
		}
	}
}

// outlineProtobuf returns the package and the set of the names that a file declares. Types, numbers and
// options have several spellings, so they are left out.
func outlineProtobuf(text string) string {
	names := map[string]bool{}
	lexer := protoLexer{text}
	var statement []string
	for token := lexer.next(); token != ""; token = lexer.next() {
		switch {
		case token == "option" && len(statement) == 0:
			lexer.skipTo(";")
		case token == "[":
			lexer.skipTo("]")
		case token == ";" || token == "{" || token == "}":
			names[declaredName(statement)] = true
			statement = statement[:0]
		default:
			statement = append(statement, token)
		}
	}
	maps.DeleteFunc(names, func(name string, _ bool) bool {
		inMapEntry := name == "key" || name == "value" || strings.HasSuffix(name, "Entry") // which may be implicit
		return inMapEntry || name == "syntax" || name == ""
	})
	return strings.Join(slices.Sorted(maps.Keys(names)), " ")
}

// declaredName returns the name of a field, enum value, message, enum, service or package, or else "".
func declaredName(statement []string) string {
	if equals := slices.Index(statement, "="); equals > 0 {
		return statement[equals-1]
	}
	if len(statement) == 0 {
		return ""
	}
	switch statement[0] {
	case "message", "enum", "service", "package":
		return strings.Join(statement[1:], "")
	}
	return ""
}

// A protoLexer splits .proto text into words, string literals and single other characters.
type protoLexer struct{ rest string }

// next returns the next token, or "" at the end.
func (l *protoLexer) next() string {
	l.skipSpace()
	if l.rest == "" {
		return ""
	}
	end := 1
	switch first := l.rest[0]; {
	case first == '"' || first == '\'':
		for end < len(l.rest) && l.rest[end] != first {
			if l.rest[end] == '\\' {
				end++
			}
			end++
		}
		end = min(end+1, len(l.rest))
	case isWordByte(first):
		for end < len(l.rest) && isWordByte(l.rest[end]) {
			end++
		}
	}
	token := l.rest[:end]
	l.rest = l.rest[end:]
	return token
}

func isWordByte(c byte) bool {
	return c == '_' || '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}

// skipSpace skips white space, comments and a byte-order mark.
func (l *protoLexer) skipSpace() {
	for l.rest != "" {
		switch {
		case l.rest[0] <= ' ' || l.rest[0] > '~':
			l.rest = l.rest[1:]
		case strings.HasPrefix(l.rest, "//"):
			_, l.rest, _ = strings.Cut(l.rest, "\n")
		case strings.HasPrefix(l.rest, "/*"):
			_, l.rest, _ = strings.Cut(l.rest[len("/*"):], "*/")
		default:
			return
		}
	}
}

// skipTo skips past the next token end that is outside brackets.
func (l *protoLexer) skipTo(end string) {
	depth := 0
	for token := l.next(); token != "" && (token != end || depth > 0); token = l.next() {
		switch token {
		case "{", "[":
			depth++
		case "}", "]":
			depth--
		}
	}
}
