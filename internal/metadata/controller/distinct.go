package controller

import "iter"

// Distinct yields the first element with each key, in order, together with the key's number of occurrences. Handlers
// use it to reject a duplicated item with a single error. A CreateTopics request for a, b and a yields (a, 2) and (b,
// 1), so b is created, and a is rejected before either of its entries takes effect.
func Distinct[T any, K comparable](list []T, key func(*T) K) iter.Seq2[*T, int] {
	return func(yield func(*T, int) bool) {
		count := make(map[K]int, len(list))
		for i := range list {
			count[key(&list[i])]++
		}
		for i := range list {
			k := key(&list[i])
			n := count[k]
			if n == 0 {
				continue
			}
			// Zero marks the key as yielded.
			count[k] = 0
			if !yield(&list[i], n) {
				return
			}
		}
	}
}
