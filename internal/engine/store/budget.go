package store

// Budget is the memory that the state of a query may use. Caches get at most half of it, in equal
// shares, and the stores get the rest.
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

// OnShortage sets a function that is called before a cache is emptied or a store goes to disk. It reports whether it has
// raised the limit.
func (b *Budget) OnShortage(raise func() bool) { b.raise = raise }

func (b *Budget) raised() bool { return b.raise != nil && b.raise() }

// ForStores returns the number of bytes that the caches currently leave to the stores.
func (b *Budget) ForStores() int64 { return b.limit - min(b.cached, b.limit/2) }

// Share is the part of a budget that one cache uses.
type Share struct {
	budget *Budget
	used   int64
}

func (b *Budget) NewShare() *Share {
	b.shares++
	return &Share{budget: b}
}

// NewTransientShare returns a share for a cache that is used only briefly. It does not make the other shares smaller.
func (b *Budget) NewTransientShare() *Share { return &Share{budget: b} }

func (s *Share) Grow(n int) {
	s.used += int64(n)
	s.budget.cached += int64(n)
}

// Full reports whether the cache must be emptied.
func (s *Share) Full() bool { return s.Exceeds(1) }

// Exceeds reports whether the cache uses more than its share divided by divisor.
func (s *Share) Exceeds(divisor int64) bool {
	for s.used*divisor*s.budget.shares > s.budget.limit/2 {
		if !s.budget.raised() {
			return true
		}
	}
	return false
}

func (s *Share) Release() { s.Grow(int(-s.used)) }
