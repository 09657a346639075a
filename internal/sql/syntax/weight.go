package syntax

import "strings"

// Weight returns about the bytes that the parsed form of a text takes. It allocates nothing, so it can come before the
// parser. It does not know quotes, and therefore counts too much for a long string of many words.
func Weight(text string) int64 {
	const node = 320 // an Expr, and its place in a list
	var nodes int64
	inWord := false
	for i := range len(text) {
		b := text[i]
		isWord := b >= 0x80 || b == '_' || '0' <= b && b <= '9' || (b|0x20)-'a' < 26
		startsWord := isWord && !inWord
		// These only separate nodes; an empty pair of parentheses or quotes is counted at its start.
		isOperator := !isWord && strings.IndexByte(" \t\r\n,)]", b) < 0
		if startsWord || isOperator {
			nodes++
		}
		inWord = isWord
	}
	return int64(len(text)) + nodes*node
}
