package syntax

// Weight returns about the bytes that the parsed form of a text takes. It keeps no token, so a server can call it to
// reserve memory for the parser.
func Weight(text string) int64 {
	const node = 208 // an Expr, and its place in a list
	var nodes int64
	depth := 0
	rowDepth := -1 // the depth of the rows, while the tokens are inside VALUES
	// After an error, the parser stops at the same token, and reports it.
	_, _ = scan(text, 0, func(t token) bool {
		switch t.key {
		case ",", "]":
		case ")":
			depth--
		case "(":
			if depth != rowDepth { // a row of VALUES is only a slice
				nodes++
			}
			depth++
		case "values":
			rowDepth = depth
			nodes++
		default:
			if depth <= rowDepth {
				rowDepth = -1
			}
			nodes++
		}
		return true
	})
	return int64(len(text)) + nodes*node
}
