package store

// Budget is the memory that the state of a query may use. Without it, a GROUP BY over a billion keys would exhaust the
// memory of the process. Caches get at most half of the budget, in equal shares, and the stores get whatever the caches
// do not use. With 64 MiB and four caches, a cache is emptied above 8 MiB, and the stores spill to disk at between 32
// and 64 MiB.
//
// A Budget only counts. Each cache and store checks it after growing, and frees its own memory.
type Budget struct {
	limit  int64
	shares int64 // the number of caches
	cached int64 // bytes in all caches
	raise  func() bool
}

// NewBudget returns a budget of limit bytes.
func NewBudget(limit int64) *Budget { return &Budget{limit: limit} }

// SetLimit changes the limit. A cache adapts when it next grows.
func (b *Budget) SetLimit(limit int64) { b.limit = limit }

// OnShortage sets a function that is called before a cache is emptied or a store spills to disk. The function may
// obtain more memory and call SetLimit, and reports whether it has done so.
func (b *Budget) OnShortage(raise func() bool) { b.raise = raise }

func (b *Budget) raised() bool { return b.raise != nil && b.raise() }

// ForStores returns the number of bytes that the caches currently leave to the stores.
func (b *Budget) ForStores() int64 { return max(b.limit-b.cached, b.limit/4) }

// Share is the part of a budget that one cache uses.
type Share struct {
	budget *Budget
	used   int64
}

// NewShare registers a cache, which makes the shares of all other caches smaller.
func (b *Budget) NewShare() *Share {
	b.shares++
	return &Share{budget: b}
}

// NewTransientShare returns a share for a cache that is used only briefly. It does not make the other shares smaller.
func (b *Budget) NewTransientShare() *Share { return &Share{budget: b} }

// Grow records that the cache uses n more bytes. n may be negative.
func (s *Share) Grow(n int) {
	s.used += int64(n)
	s.budget.cached += int64(n)
}

// Full reports whether the cache must be emptied.
func (s *Share) Full() bool { return s.Exceeds(1) }

// Exceeds reports whether the cache uses more than its share divided by divisor.
func (s *Share) Exceeds(divisor int64) bool {
	// One increase of the limit may not be enough, so check again after each.
	for s.used*divisor*s.budget.shares > s.budget.limit/2 {
		if !s.budget.raised() {
			return true
		}
	}
	return false
}

// Release records that the cache is empty. The share stays registered.
func (s *Share) Release() { s.Grow(int(-s.used)) }
