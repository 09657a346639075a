// Package sorting sorts with less generated code than package slices, whose functions add about 20 KB to the program
// for each element type. It is slower, so it is not for hot paths. All pointer types share one copy of that code.
package sorting

import (
	"iter"
	"slices"
	"sort"
)

// By is like slices.SortStableFunc.
func By[T any](items []T, compare func(a, b T) int) {
	sort.SliceStable(items, func(i, j int) bool { return compare(items[i], items[j]) < 0 })
}

// Collect is like slices.SortedStableFunc.
func Collect[T any](seq iter.Seq[T], compare func(a, b T) int) []T {
	items := slices.Collect(seq)
	By(items, compare)
	return items
}
