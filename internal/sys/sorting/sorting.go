// Package sorting sorts with less generated code than package slices, whose functions add about 20 KB to the program
// for each element type. It is slower, so it is not for hot paths.
package sorting

import "sort"

// By is like slices.SortStableFunc.
func By[T any](items []T, compare func(a, b T) int) {
	sort.SliceStable(items, func(i, j int) bool { return compare(items[i], items[j]) < 0 })
}
