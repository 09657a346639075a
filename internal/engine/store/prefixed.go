package store

// Prefixed returns the part of a store whose keys start with prefix.
func Prefixed(store Store, prefix string) Store { return &prefixed{store: store, prefix: prefix} }

type prefixed struct {
	store  Store
	prefix string
	err    error // of Clear, which cannot return it; the next Get, Put or Scan does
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
	if to == "" {
		end = PrefixEnd(p.prefix)
	}
	return p.store.Scan(p.prefix+from, end, func(key, value string) (bool, error) {
		return f(key[len(p.prefix):], value)
	})
}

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
