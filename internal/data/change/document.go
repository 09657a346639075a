package change

import "strings"

// DocumentJSON returns the text of a MongoDB event's document as valid JSON. Debezium writes a double that is not finite
// as a bare NaN, Infinity or -Infinity, which no parser of JSON accepts. Such a word becomes {"$numberDouble":"NaN"}, as
// in MongoDB's other forms of Extended JSON.
func DocumentJSON(text string) string { return replaceNotFinite(text, `{"$numberDouble":"`, `"}`) }

// QuoteNotFinite is like DocumentJSON, but makes a string of each such word. MongoDB's own source writes them too, and
// so does Python's json module.
func QuoteNotFinite(text string) string { return replaceNotFinite(text, `"`, `"`) }

func replaceNotFinite(text, before, after string) string {
	if !strings.Contains(text, "NaN") && !strings.Contains(text, "Infinity") {
		return text
	}
	var result strings.Builder
	inString := false
	for len(text) > 0 {
		n := 1
		switch word := NotFinitePrefix(text); {
		case !inString && word != "":
			result.WriteString(before + word + after)
			text = text[len(word):]
			continue
		case text[0] == '"':
			inString = !inString
		case text[0] == '\\':
			n = min(len(`\"`), len(text))
		}
		result.WriteString(text[:n])
		text = text[n:]
	}
	return result.String()
}

// NotFinitePrefix returns the word NaN, Infinity or -Infinity with which a text starts, or "".
func NotFinitePrefix(text string) string {
	for _, word := range [...]string{"NaN", "Infinity", "-Infinity"} {
		if strings.HasPrefix(text, word) {
			return word
		}
	}
	return ""
}
