package rawjson

// ClosingQuote returns the index of the quote that ends the string at text[start], or one that is past the text.
// Unlike SkipString it accepts any content, for code that measures a text before another parser reads it.
func ClosingQuote[T string | []byte](text T, start int) int {
	i := start + 1
	for ; i < len(text) && text[i] != '"'; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return i
}

// Nesting returns how deep the arrays and objects of valid JSON are nested.
func Nesting(text string) (deepest int) {
	depth := 0
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			i = ClosingQuote(text, i)
		case '{', '[':
			depth++
			deepest = max(deepest, depth)
		case '}', ']':
			depth--
		}
	}
	return deepest
}
