// Package store has the ordered key-value stores, caches and memory budget in which stream operators keep their state.
//
// An operator is written once, against the Store interface, and runs on two kinds of storage. An ad hoc query gets its
// stores from a Scratch, which keeps them in memory, spills them to temporary files, and deletes them at the end. A
// persistent query gets adapters to the durable stores of its task, which package runtime keeps in Pebble and in
// changelog topics. A Cache of decoded values can sit in front of either kind.
//
// A query that ends first writes its state and then reads it, and needs neither deletions nor order in between. Its
// operators use a Table, which is a hash table in memory, and a Sorter for what must be ordered or does not fit.
//
// Nothing here is safe for concurrent use: one goroutine drives all operators of a query.
//
// To run the main tests of this package:
//
//	go test ./internal/engine/store ./internal/engine ./internal/sql
package store

// Store is a map with ordered keys. Keys and values are arbitrary bytes. They are passed as strings, which are
// immutable, so the caller and the store can both keep them without a copy.
type Store interface {
	Get(key string) (value string, found bool, err error)
	Put(key, value string) error
	Delete(key string) error
	// Scan calls f for the keys in [from, to) in order, until f returns false or an error. An empty to
	// means no bound. f may change any store; whether the scan sees changes ahead of it is undefined.
	Scan(from, to string, f func(key, value string) (more bool, err error)) error
	// ReverseScan is Scan in descending order. The bound to must not be empty.
	ReverseScan(from, to string, f func(key, value string) (more bool, err error)) error
	// Clear removes all entries. An implementation in which this can fail reports the error from a later call.
	Clear()
}
