package balance

import (
	"cmp"
	"slices"
)

// This file evens out one resource with one kind of move, for PlanLoad. Say a broker has 1.6 times its fair share. The
// stage goes through that broker's partitions, the heaviest first so that few have to move, and gives each to the least
// loaded broker that can have it, until the broker is within goal.

// A moveKind is a way to move load.
type moveKind int

const (
	reorder  moveKind = iota // make a follower the preferred leader
	relocate                 // copy a replica to another broker
)

// threshold returns how far a broker must be from its fair share for moves of this kind to begin.
func (k moveKind) threshold() float64 {
	if k == relocate {
		return 3 * goal
	}
	return 2 * goal
}

const (
	// maxPasses bounds the time of a stage. Each pass can hand load on by one more broker.
	maxPasses = 24
	// negligible is a fraction of a fair share. A broker's lightest partitions that add up to less are not worth moves.
	negligible = goal / 2
)

type stage struct {
	*loadPlan
	resource Resource
	kind     moveKind
	// sheds and takes mark the brokers that have passed the threshold, until they are within goal.
	sheds, takes []bool
	// ascending has the brokers that have a fair share, the least loaded first.
	ascending []int32
	// held has the partitions that each broker could give up at the start of the pass, the heaviest first.
	held [][]int32
}

// even runs a stage.
func (p *loadPlan) even(r Resource, kind moveKind) {
	if !p.matters[r] {
		return
	}
	n := len(p.brokers)
	s := stage{p, r, kind, make([]bool, n), make([]bool, n), nil, make([][]int32, n)}
	for b := range int32(n) {
		if p.brokers[b].Fair[r] > 0 {
			s.ascending = append(s.ascending, b)
			s.classify(b)
		}
	}
	s.sort()
	for range maxPasses {
		if !slices.Contains(s.sheds, true) && !slices.Contains(s.takes, true) {
			return
		}
		s.collect()
		// A coarser kind of step is tried only if the finer kinds have found nothing.
		if !s.pass(s.fits) && !s.pass(s.narrows) && !s.exchange() {
			return
		}
	}
}

func (s *stage) ratio(b int32) float64 { return s.brokers[b].Ratio(s.resource) }

// share returns a partition's amount as a fraction of a broker's fair share.
func (s *stage) share(part, b int32) float64 {
	return s.parts[part].usage[s.resource] / s.brokers[b].Fair[s.resource]
}

func (s *stage) classify(b int32) {
	off := s.ratio(b) - 1
	involved := s.brokers[b].involved
	s.sheds[b] = off > goal && (s.sheds[b] || involved && off > s.kind.threshold())
	s.takes[b] = off < -goal && (s.takes[b] || involved && s.goal.Raise && off < -s.kind.threshold())
}

// sort orders the brokers. A move displaces only two of them, so insertion sort takes one sweep.
func (s *stage) sort() {
	list := s.ascending
	for i := 1; i < len(list); i++ {
		for j := i; j > 0 && s.ratio(list[j]) < s.ratio(list[j-1]); j-- {
			list[j], list[j-1] = list[j-1], list[j]
		}
	}
}

func (s *stage) collect() {
	for b := range s.held {
		s.held[b] = s.held[b][:0]
	}
	for _, part := range s.byWeight(s.resource) {
		on := s.parts[part].on
		if s.resource == Led {
			on = on[:1]
		}
		for _, b := range on {
			s.held[b] = append(s.held[b], part)
		}
	}
	for b, held := range s.held {
		var lightest float64
		for len(held) > 0 {
			lightest += s.share(held[len(held)-1], int32(b))
			if lightest >= negligible {
				break
			}
			held = held[:len(held)-1]
		}
		s.held[b] = held
	}
}

// fits accepts a shift that takes neither broker beyond goal on the other side of its fair share.
func (s *stage) fits(m shift) bool {
	return s.ratio(m.to)+s.share(m.part, m.to) <= 1+goal && s.ratio(m.from)-s.share(m.part, m.from) >= 1-goal
}

// narrows accepts a shift that leaves the receiver clearly below what the giver has now. The reverse shift would need
// the opposite, so load does not move back and forth.
func (s *stage) narrows(m shift) bool {
	return s.ratio(m.to)+s.share(m.part, m.to) <= (1-goal)*s.ratio(m.from)
}

// pass makes the acceptable shifts away from the brokers that shed, and to the brokers that take.
func (s *stage) pass(accept func(shift) bool) (changed bool) {
	for _, from := range slices.Backward(slices.Clone(s.ascending)) {
		wanted := slices.Contains(s.takes, true)
		for _, part := range s.held[from] {
			if !s.sheds[from] && !wanted {
				break
			}
			to, found := s.receiver(s.kind, part, from, func(m shift) bool {
				return (s.sheds[from] || s.takes[m.to]) && accept(m)
			})
			if found {
				s.commit(shift{part, from, to})
				changed = true
				wanted = slices.Contains(s.takes, true)
			}
		}
	}
	return changed
}

// receiver returns the least loaded broker that can have a partition, and that accept agrees to.
func (s *stage) receiver(kind moveKind, part, from int32, accept func(shift) bool) (to int32, found bool) {
	on := s.parts[part].on
	if s.resource == Led && on[0] != from || !slices.Contains(on, from) { // it has moved since collect
		return 0, false
	}
	if kind == reorder {
		for _, b := range on[1:] {
			if (!found || s.ratio(b) < s.ratio(to)) && accept(shift{part, from, b}) {
				to = b
				found = true
			}
		}
		return to, found
	}
	for _, b := range s.ascending {
		if s.ratio(b) >= min(s.ratio(from), 1+goal) || !s.sheds[from] && s.ratio(b) >= 1-goal {
			break
		}
		if m := (shift{part, from, b}); accept(m) && s.mayRelocate(m, s.resource) {
			return b, true
		}
	}
	return 0, false
}

func (s *stage) commit(m shift) {
	s.apply(m)
	s.settle(m)
}

// settle updates the state of the stage after a shift has been applied.
func (s *stage) settle(m shift) {
	for _, b := range []int32{m.from, m.to} {
		s.brokers[b].involved = s.brokers[b].involved || !s.goal.Only
		s.classify(b)
	}
	s.sort()
}

// exchange helps the brokers for which no single shift is a gain. Say one broker leads two partitions of 0.65 fair
// shares each, and the other brokers have 0.94 in small partitions. A large partition would overload its receiver,
// unless the receiver passes some small partitions on.
func (s *stage) exchange() (changed bool) {
	// Exchanges need several moves, so they are for a broker that would otherwise be close to an imbalance.
	const worthwhile = 1 + 3*goal
	const tries = 8
	for _, from := range slices.Backward(slices.Clone(s.ascending)) {
		if !s.sheds[from] || s.ratio(from) <= worthwhile {
			continue
		}
		// Only the partitions that would make a difference are tried, the lightest first.
		held := s.held[from]
		heavy, _ := slices.BinarySearchFunc(held, goal*s.ratio(from), func(part int32, least float64) int {
			return cmp.Compare(least, s.share(part, from))
		})
		for _, part := range slices.Backward(held[max(0, heavy-tries):heavy]) {
			if s.tryExchange(part, from) {
				changed = true
				break
			}
		}
	}
	return changed
}

// tryExchange moves a partition, if one of its least loaded receivers can pass on enough of its own partitions.
func (s *stage) tryExchange(part, from int32) bool {
	const receivers = 4
	limit := (1 - goal) * s.ratio(from)
	var tried []int32
	for len(tried) < receivers {
		to, found := s.receiver(s.kind, part, from, func(m shift) bool {
			return !slices.Contains(tried, m.to) && s.share(part, m.to) <= limit
		})
		if !found {
			return false
		}
		tried = append(tried, to)
		if s.tryShifts(shift{part, from, to}, limit) {
			return true
		}
	}
	return false
}

// tryShifts makes a shift, and then shifts from its receiver until that is within limit. It undoes all if that fails.
func (s *stage) tryShifts(first shift, limit float64) bool {
	done := []shift{first}
	s.apply(first)
	s.sort()
	for _, part := range s.held[first.to] {
		if s.ratio(first.to) <= limit {
			break
		}
		accept := func(m shift) bool {
			return s.ratio(m.to)+s.share(part, m.to) <= limit && (!s.goal.Only || m.to == first.from)
		}
		var to int32
		var found bool
		if s.resource == Led {
			to, found = s.receiver(reorder, part, first.to, accept)
		}
		if !found && s.kind == relocate {
			to, found = s.receiver(relocate, part, first.to, accept)
		}
		if found {
			done = append(done, shift{part, first.to, to})
			s.apply(done[len(done)-1])
			s.sort()
		}
	}
	if s.ratio(first.to) <= limit {
		for _, m := range done {
			s.settle(m)
		}
		return true
	}
	for _, m := range slices.Backward(done) {
		s.apply(shift{m.part, m.to, m.from})
	}
	s.sort()
	return false
}
