// Package ptr reads optional values, such as the nullable strings of the Kafka protocol. Package kmsg represents
// such a field as a pointer, and most callers treat a missing value like an empty value: a config without a value
// reads as "", and an unknown offset as 0. The package has no state.
package ptr

// Deref returns *p, or the zero value if p is nil.
func Deref[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}
