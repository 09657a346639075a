package format

import (
	"slices"
	"strings"
)

// metaFile declares Confluent's options, which carry the tags that rules such as encryption select.
const metaFile = "confluent/meta.proto"

// standardOptions rewrites the spellings of options that Confluent's registry and serializers print, and
// that the Protobuf language does not have:
//
//   - a list as the value of a repeated option;
//   - the full name of an extension without a leading dot, although the file's package hides it;
//   - an option of metaFile without the import.
func standardOptions(text string) string {
	if _, serialized := decodeDescriptor(text); serialized {
		return text
	}
	return expandOptionLists(resolveOptionNames(text))
}

// A protoToken is a token with the offset of its first byte.
type protoToken struct {
	text  string
	start int
}

func protoTokens(text string) (tokens []protoToken) {
	lexer := protoLexer{text}
	for token := lexer.next(); token != ""; token = lexer.next() {
		tokens = append(tokens, protoToken{token, len(text) - len(lexer.rest) - len(token)})
	}
	return tokens
}

// tokenAt returns the text of a token, or "" if there is none with that index.
func tokenAt(tokens []protoToken, i int) string {
	if i < 0 || i >= len(tokens) {
		return ""
	}
	return tokens[i].text
}

// innerPackageParts returns the parts of the package's name after the first.
func innerPackageParts(tokens []protoToken) map[string]bool {
	parts := map[string]bool{}
	start := slices.IndexFunc(tokens, func(t protoToken) bool { return t.text == "package" })
	for dot := start + 2; start >= 0 && tokenAt(tokens, dot) == "."; dot += 2 {
		parts[tokenAt(tokens, dot+1)] = true
	}
	return parts
}

func resolveOptionNames(text string) string {
	tokens := protoTokens(text)
	hidden := innerPackageParts(tokens)
	var out strings.Builder
	var usesMeta, importsMeta bool
	copied := 0
	for i, t := range tokens {
		importsMeta = importsMeta || strings.Trim(t.text, `"'`) == metaFile
		if t.text != "(" || !slices.Contains([]string{"option", "[", ",", "."}, tokenAt(tokens, i-1)) {
			continue
		}
		first := tokenAt(tokens, i+1)
		usesMeta = usesMeta || first == "confluent" || first == "." && tokenAt(tokens, i+2) == "confluent"
		if hidden[first] && tokenAt(tokens, i+2) == "." {
			out.WriteString(text[copied:t.start] + "(.")
			copied = t.start + len(t.text)
		}
	}
	out.WriteString(text[copied:])
	if usesMeta && !importsMeta {
		out.WriteString("\nimport " + ProtoString(metaFile) + ";")
	}
	return out.String()
}

// expandOptionLists sets an option once for each element of its list. It returns text if the result would be
// too large.
func expandOptionLists(text string) string {
	tokens := protoTokens(text)
	var out strings.Builder
	copied := 0
	nameStart := 0 // the index of the token after the last one that can precede the name of an option
	repeatAs := "" // in a list, what replaces a comma
	depth := 0     // of brackets in a list
	for i, t := range tokens {
		replacement := t.text
		switch {
		case depth == 0 && t.text == "[" && tokenAt(tokens, i-1) == "=":
			repeatAs = "," + text[tokens[nameStart].start:t.start]
			if tokenAt(tokens, nameStart-1) == "option" {
				repeatAs = "; option " + text[tokens[nameStart].start:t.start]
			}
			nameStart = i // so that invalid text cannot make it copy one name many times
			replacement = " "
			depth = 1
		case depth == 0:
			if t.text == "option" || t.text == "[" || t.text == "," {
				nameStart = i + 1
			}
		case t.text == "[" || t.text == "{":
			depth++
		case t.text == "]" || t.text == "}":
			depth--
			if depth == 0 {
				replacement = " "
			}
		case t.text == "," && depth == 1:
			replacement = repeatAs
		}
		out.WriteString(text[copied:t.start] + replacement)
		copied = t.start + len(t.text)
		if out.Len() > MaxTotalBytes {
			return text
		}
	}
	return out.String() + text[copied:]
}
