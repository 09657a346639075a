package finding

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// maxAlike is the most findings of one kind that Fold leaves as they are.
const maxAlike = 6

// WorstFirst returns the findings by descending level, with the checks that did not run at the end. Findings of the
// same level keep their order.
func WorstFirst(all []Finding) []Finding {
	rank := func(f Finding) int {
		if f.IsSkipped() && f.Level != Bad {
			return -1
		}
		return f.Level.rank()
	}
	return slices.SortedStableFunc(slices.Values(all), func(a, b Finding) int { return cmp.Compare(rank(b), rank(a)) })
}

// Fold returns the findings worst first, and replaces many of one kind by the first, with a count of the others. A
// frozen member with 300 partitions would otherwise push every other finding off the screen.
func Fold(all []Finding) (folded []Finding) {
	counts := make(map[Finding]int)
	for _, f := range all {
		counts[f.pattern()]++
	}
	shown := make(map[Finding]bool)
	for _, f := range WorstFirst(all) {
		pattern := f.pattern()
		if n := counts[pattern]; n > maxAlike {
			if shown[pattern] {
				continue
			}
			shown[pattern] = true
			f.What += fmt.Sprintf(" (and %d more of this kind)", n-1)
		}
		folded = append(folded, f)
	}
	return folded
}

// pattern returns what the findings of one kind have in common. Findings without a Kind are of one kind if their
// descriptions differ only in numbers, such as those of partitions. So are skipped checks, whose causes differ.
func (f Finding) pattern() Finding {
	if f.Kind != "" && !f.IsSkipped() {
		return Finding{Kind: f.Kind, Level: f.Level}
	}
	return Finding{Level: f.Level, What: strings.Join(strings.FieldsFunc(f.What, unicode.IsDigit), "")}
}
