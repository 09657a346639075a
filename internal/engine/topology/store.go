package topology

// These interfaces are a task's view of its state stores. A store is an ordered local map whose writes also go to a
// changelog topic, from which another instance can rebuild it. Entries can be removed in two ways. Delete logs a
// tombstone. Expire logs nothing, so that a million windows that age out do not cost a million changelog records.

// A Visitor gets the entries of a scan until it returns false or an error. The bytes are valid until
// it returns, and must not be modified.
type Visitor func(key, value []byte, time int64) (more bool, err error)

// A Reader reads an ordered map. Each entry has a time, which is the timestamp of its changelog record.
type Reader interface {
	// Get returns an entry. The value is valid until the next call of a method of this store, and must
	// not be modified.
	Get(key []byte) (value []byte, time int64, found bool, err error)
	// Scan visits the keys in [from, to) in ascending order. An empty to means no bound.
	Scan(from, to []byte, f Visitor) error
	// ReverseScan visits the keys in [from, to) in descending order.
	ReverseScan(from, to []byte, f Visitor) error
}

// A Store is a task's part of a named store. Reads see the task's uncommitted writes. A Visitor may
// read and change any store; whether a scan sees changes ahead of it is undefined. Of several writes
// to a key between two commits only the last reaches the changelog.
type Store interface {
	Reader
	// Put sets an entry. A nil value is stored as an empty one. In a store with a Retention, the time
	// decides when the changelog drops the entry.
	Put(key, value []byte, time int64) error
	// Delete removes an entry, and logs a tombstone with the given time.
	Delete(key []byte, time int64) error
	// DeleteRange deletes each entry in [from, to), at the cost of a scan and a tombstone for each.
	DeleteRange(from, to []byte, time int64) error
	// Expire removes the entries in [from, to) from the local store in constant time, and logs nothing.
	// It is for stores with a Retention. A restore can bring the entries back, so readers must ignore them.
	Expire(from, to []byte) error
}

// Strings adapts a Store to the interface store.Store, which has strings and no timestamps. It lets the SQL operators
// run on the durable stores of a task.
type Strings struct {
	Store Store
	// Time returns the time of the entries that are written. If it is nil, their time is 0, which suits
	// only stores without a Retention.
	Time func() int64

	key, value []byte
	err        error // the error of Clear, which all later calls return
}

func (s *Strings) now() int64 {
	if s.Time == nil {
		return 0
	}
	return s.Time()
}

// Get returns the value of a key.
func (s *Strings) Get(key string) (value string, found bool, err error) {
	if s.err != nil {
		return "", false, s.err
	}
	s.key = append(s.key[:0], key...)
	v, _, found, err := s.Store.Get(s.key)
	return string(v), found, err
}

// Put sets the value of a key.
func (s *Strings) Put(key, value string) error {
	if s.err != nil {
		return s.err
	}
	s.key = append(s.key[:0], key...)
	s.value = append(s.value[:0], value...)
	return s.Store.Put(s.key, s.value, s.now())
}

// Delete removes a key.
func (s *Strings) Delete(key string) error {
	if s.err != nil {
		return s.err
	}
	s.key = append(s.key[:0], key...)
	return s.Store.Delete(s.key, s.now())
}

// Scan calls f for the keys in [from, to) in order. An empty to means no bound.
func (s *Strings) Scan(from, to string, f func(key, value string) (more bool, err error)) error {
	if s.err != nil {
		return s.err
	}
	return s.Store.Scan([]byte(from), []byte(to), func(key, value []byte, _ int64) (bool, error) {
		return f(string(key), string(value))
	})
}

// ReverseScan is Scan in descending order.
func (s *Strings) ReverseScan(from, to string, f func(key, value string) (more bool, err error)) error {
	if s.err != nil {
		return s.err
	}
	return s.Store.ReverseScan([]byte(from), []byte(to), func(key, value []byte, _ int64) (bool, error) {
		return f(string(key), string(value))
	})
}

// Clear removes all entries. If that fails, the task's next commit fails, and all later calls return the error.
func (s *Strings) Clear() {
	if s.err == nil {
		s.err = s.Store.DeleteRange(nil, nil, s.now())
	}
}
