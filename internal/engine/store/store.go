// Package store has the ordered key-value stores, caches and memory budget in which operators keep their state.
package store

// Store is a map with ordered keys. Keys and values are arbitrary bytes.
type Store interface {
	Get(key string) (value string, found bool, err error)
	Put(key, value string) error
	Delete(key string) error
	// Scan calls f for the keys in [from, to) in order, until f returns false or an error. An empty to
	// means no bound. f may change any store; whether the scan sees changes ahead of it is undefined.
	Scan(from, to string, f func(key, value string) (more bool, err error)) error
	// ReverseScan is Scan in descending order. The bound to must not be empty.
	ReverseScan(from, to string, f func(key, value string) (more bool, err error)) error
	// Clear removes all entries.
	Clear()
}
