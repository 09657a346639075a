package sql

import "strings"

// StepKinds returns the kinds of the steps that a stored plan may have.
func StepKinds() []string {
	return each(storedNodes(), func(n node) string {
		kind, _ := n.stored()
		return kind
	})
}

// MaxSavedWith returns the size of the largest state that a task saves with some drops.
func MaxSavedWith(drops Drops, columns []TableColumn) int {
	const most = 1 << 62
	text := savedText(strings.Repeat("x", 1000))
	g := taskGaps{omitted: most, failing: failingRows{errors: most, last: text}, loss: text, drops: drops}
	return len(g.encode(columns))
}
