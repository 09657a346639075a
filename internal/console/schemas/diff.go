package schemas

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/console/ui"
)

const (
	// maxCells limits the table of the comparison. Beyond it, the changed part is shown as one replacement.
	maxCells     = 4 << 20
	contextLines = 4
	// maxPrettyBytes limits the indented text of a schema, which deep nesting can make huge.
	maxPrettyBytes = 4 << 20
)

// pretty returns a schema with one member on each line, if it is JSON.
func pretty(schema string) string {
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
	quoted := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			quoted = !quoted
		case quoted && c == '\\':
			i++
		case quoted:
		case c == '{', c == '[':
			depth++
			size += 4 * depth // also the line of its closing bracket
		case c == '}', c == ']':
			depth = max(0, depth-1)
		case c == ',':
			size += 2 * depth
		}
	}
	return size
}

// edit is a line of a difference. Its op is ' ', '-' or '+'.
type edit struct {
	op   byte
	line string
}

// compare returns a shortest edit script from a to b, from their longest common subsequence. A comma
// at the end of a line does not count, because it only reflects what follows.
func compare(a, b []string) (script []edit) {
	same := func(x, y string) bool { return strings.TrimSuffix(x, ",") == strings.TrimSuffix(y, ",") }

	// Most changes are small, so the common start and end stay out of the quadratic table.
	for len(a) > 0 && len(b) > 0 && same(a[0], b[0]) {
		script = append(script, edit{' ', b[0]})
		a = a[1:]
		b = b[1:]
	}
	var tail []edit
	for len(a) > 0 && len(b) > 0 && same(a[len(a)-1], b[len(b)-1]) {
		tail = append(tail, edit{' ', b[len(b)-1]})
		a = a[:len(a)-1]
		b = b[:len(b)-1]
	}
	slices.Reverse(tail)

	width := len(b) + 1
	var common []int32 // at i*width+j, the length of the longest common subsequence of a[i:] and b[j:]
	if (len(a)+1)*width <= maxCells {
		common = make([]int32, (len(a)+1)*width)
		for i := range slices.Backward(a) {
			for j := range slices.Backward(b) {
				at := i*width + j
				if same(a[i], b[j]) {
					common[at] = common[at+width+1] + 1
				} else {
					common[at] = max(common[at+width], common[at+1])
				}
			}
		}
	}

	for i, j := 0, 0; i < len(a) || j < len(b); {
		switch {
		case i < len(a) && j < len(b) && same(a[i], b[j]):
			script = append(script, edit{' ', b[j]})
			i++
			j++
		case j == len(b) || i < len(a) && (common == nil || common[(i+1)*width+j] >= common[i*width+j+1]):
			script = append(script, edit{'-', a[i]})
			i++
		default:
			script = append(script, edit{'+', b[j]})
			j++
		}
	}
	return append(script, tail...)
}

// difference shows the changed lines between two schemas, with some context.
func difference(before, after string) ui.Node {
	script := compare(strings.Split(pretty(before), "\n"), strings.Split(pretty(after), "\n"))
	changed := func(e edit) bool { return e.op != ' ' }
	if !slices.ContainsFunc(script, changed) {
		return ui.E("p.none", "The texts of the schemas are the same.")
	}

	var lines []ui.Node
	skipped := 0
	gap := func() {
		if skipped > 0 {
			lines = append(lines, ui.E("span.gap", ui.Count(skipped, "unchanged line", "unchanged lines")))
			skipped = 0
		}
	}
	for i, e := range script {
		if !slices.ContainsFunc(script[max(0, i-contextLines):min(len(script), i+contextLines+1)], changed) {
			skipped++
			continue
		}
		gap()
		lines = append(lines, ui.E(
			map[byte]string{' ': "span", '-': "del", '+': "ins"}[e.op], string(e.op), " ", e.line,
		))
	}
	gap()
	return ui.Code(ui.A("class", "diff"), lines)
}
