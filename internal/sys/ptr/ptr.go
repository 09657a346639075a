// Package ptr reads optional values, such as the nullable strings of the Kafka protocol.
package ptr

// Deref returns *p, or the zero value if p is nil.
func Deref[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}
