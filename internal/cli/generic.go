package cli

import "sort"

// deref returns *p, or the zero value if p is nil.
func deref[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

// sortBy is slices.SortStableFunc with less generated code. That function adds about 20 KB to
// the binary for each element type; here all types share one implementation.
func sortBy[T any](items []T, compare func(a, b T) int) {
	sort.SliceStable(items, func(i, j int) bool { return compare(items[i], items[j]) < 0 })
}
