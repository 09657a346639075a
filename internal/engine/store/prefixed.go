package store

// Prefixed returns a view of the keys of a store that start with prefix. The view adds the prefix on writes and strips
// it in scans.
//
// This lets several logical stores share one durable store, and so one changelog topic. A SQL join, for example, keeps
// the records and the timers of both its sides under different one-byte prefixes. No prefix in a store may be the start
// of another.
func Prefixed(store Store, prefix string) Store { return &prefixed{store: store, prefix: prefix} }

type prefixed struct {
	store  Store
	prefix string
	err    error // the error of Clear, which cannot return it; later reads and Puts do
}

func (p *prefixed) Get(key string) (string, bool, error) {
	if p.err != nil {
		return "", false, p.err
	}
	return p.store.Get(p.prefix + key)
}

func (p *prefixed) Put(key, value string) error {
	if p.err != nil {
		return p.err
	}
	return p.store.Put(p.prefix+key, value)
}

func (p *prefixed) Delete(key string) error { return p.store.Delete(p.prefix + key) }

func (p *prefixed) Scan(from, to string, f func(key, value string) (bool, error)) error {
	if p.err != nil {
		return p.err
	}
	end := p.prefix + to
	// A scan without an upper bound must still stop before the keys of the next view.
	if to == "" {
		end = PrefixEnd(p.prefix)
	}
	return p.store.Scan(p.prefix+from, end, func(key, value string) (bool, error) {
		return f(key[len(p.prefix):], value)
	})
}

// Clear deletes the keys one by one, because the Clear of the underlying store would empty the other views too.
func (p *prefixed) Clear() {
	p.err = p.Scan("", "", func(key, _ string) (bool, error) { return true, p.Delete(key) })
}

func (p *prefixed) ReverseScan(from, to string, f func(key, value string) (bool, error)) error {
	if p.err != nil {
		return p.err
	}
	return p.store.ReverseScan(p.prefix+from, p.prefix+to, func(key, value string) (bool, error) {
		return f(key[len(p.prefix):], value)
	})
}
