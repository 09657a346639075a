package schematext

import (
	"slices"
	"strings"
)

const (
	// maxCells limits the table of the comparison. Beyond it, the changed part is shown as one replacement.
	maxCells = 4 << 20
	// contextLines is the number of unchanged lines that are shown before and after a change.
	contextLines = 4
)

// Op is the kind of an Edit, written as in a unified diff.
type Op string

// The kinds of edits.
const (
	Same    Op = " "
	Removed Op = "-"
	Added   Op = "+"
	Gap     Op = "@@" // unchanged lines that are left out
)

// Edit is a line of a difference.
type Edit struct {
	Op      Op
	Line    string
	Skipped int // the number of lines in a Gap
}

// Diff returns the changed lines between the Pretty forms of two schemas, with some context. It returns nil if
// there are none.
func Diff(before, after string) (shown []Edit) {
	script := compare(strings.Split(Pretty(before), "\n"), strings.Split(Pretty(after), "\n"))
	changed := func(e Edit) bool { return e.Op != Same }
	if !slices.ContainsFunc(script, changed) {
		return nil
	}
	for i, e := range script {
		nearby := script[max(0, i-contextLines):min(len(script), i+contextLines+1)]
		switch last := len(shown) - 1; {
		case slices.ContainsFunc(nearby, changed):
			shown = append(shown, e)
		case last >= 0 && shown[last].Op == Gap:
			shown[last].Skipped++
		default:
			shown = append(shown, Edit{Op: Gap, Skipped: 1})
		}
	}
	return shown
}

// compare returns a shortest edit script from a to b, from their longest common subsequence. A comma
// at the end of a line does not count, because it only reflects what follows.
func compare(a, b []string) (script []Edit) {
	same := func(x, y string) bool { return strings.TrimSuffix(x, ",") == strings.TrimSuffix(y, ",") }

	// Most changes are small, so the common start and end stay out of the quadratic table.
	for len(a) > 0 && len(b) > 0 && same(a[0], b[0]) {
		script = append(script, Edit{Op: Same, Line: b[0]})
		a = a[1:]
		b = b[1:]
	}
	var tail []Edit
	for len(a) > 0 && len(b) > 0 && same(a[len(a)-1], b[len(b)-1]) {
		tail = append(tail, Edit{Op: Same, Line: b[len(b)-1]})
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
			script = append(script, Edit{Op: Same, Line: b[j]})
			i++
			j++
		case j == len(b) || i < len(a) && (common == nil || common[(i+1)*width+j] >= common[i*width+j+1]):
			script = append(script, Edit{Op: Removed, Line: a[i]})
			i++
		default:
			script = append(script, Edit{Op: Added, Line: b[j]})
			j++
		}
	}
	return append(script, tail...)
}
