package cli

import "sort"

// sortBy is slices.SortStableFunc for what is printed. That has 20 KB of code for each type that
// is sorted, and the core program has a size to keep; here all types share one.
func sortBy[T any](items []T, compare func(a, b T) int) {
	sort.SliceStable(items, func(i, j int) bool { return compare(items[i], items[j]) < 0 })
}
