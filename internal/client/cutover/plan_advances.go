package cutover

import (
	"fmt"
	"math/big"
	"slices"
)

// The source's sequence is at 120, and the largest copied id is 100, because the newest rows were deleted. The target
// must go on after 120, or it would use those ids a second time. If instead a row was imported with the id 500, the
// target must go on after 500. This file therefore moves each counter of the target past both. For a descending
// sequence, "past" means below.

// An advance is a counter of the target with the values that it must pass.
type advance struct {
	counter *Sequence
	sources []*Sequence
	probes  []string // the queries for the extreme values of its columns
}

// Probes returns the queries whose results NewPlan needs in Input.Extremes.
func Probes(in Input) (queries []string) {
	for _, a := range newPlanner(in).advances() {
		queries = append(queries, a.probes...)
	}
	return queries
}

// advances matches the counters of both databases. Their columns decide, because a sequence keeps its name when its
// table is renamed, and a target made by migrations may have another name. Only the other sequences match by name.
func (p *planner) advances() (all []*advance) {
	byCounter := map[*Sequence]*advance{}
	of := func(counter *Sequence) *advance {
		if byCounter[counter] == nil {
			byCounter[counter] = &advance{counter: counter}
			all = append(all, byCounter[counter])
		}
		return byCounter[counter]
	}
	isMatched := map[*Sequence]bool{}
	for _, t := range p.pairs {
		for _, to := range t.to.Columns {
			from := t.from.Column(to.Name)
			if to.Counter != nil {
				of(to.Counter).addProbe(p, t.to, to)
			}
			if from != nil && len(from.Uses) == 1 && len(to.Uses) == 1 {
				a := of(to.Uses[0])
				a.sources = append(a.sources, from.Uses[0])
				isMatched[from.Uses[0]] = true
			}
		}
	}
	for _, s := range p.Source.Sequences {
		counter := p.Target.Sequence(p.inTarget(s.Name))
		// An AUTO_INCREMENT counter has the name of its table, which may not be a copy.
		isAutoIncrement := counter != nil && counter.Name == counter.OwnerTable || s.Name == s.OwnerTable
		if counter == nil || isAutoIncrement || isMatched[s] && byCounter[counter] != nil {
			continue
		}
		a := of(counter)
		a.sources = append(a.sources, s)
		for _, t := range p.pairs {
			for _, from := range t.from.Columns {
				if to := t.to.Column(from.Name); from.Counter == s && to != nil {
					a.addProbe(p, t.to, to)
				}
			}
		}
	}
	return all
}

// addProbe makes the counter pass the values of a column. A value beyond the range of a sequence cannot collide with
// it, and a sequence that cycles is meant to repeat its values.
func (a *advance) addProbe(p *planner, t *Table, c *Column) {
	s := a.counter
	if !c.Family.isNumber() || s.Cycles {
		return
	}
	extreme := "floor(max(%[1]s))"
	if s.Increment.Sign() < 0 {
		extreme = "ceil(min(%[1]s))"
	}
	if p.toPostgres() { // floor would convert a bigint to a double
		extreme = extreme[:len(extreme)-1] + "::numeric)"
	}
	query := fmt.Sprintf("SELECT "+extreme+" FROM %s WHERE %[1]s BETWEEN %[3]d AND %d",
		p.quote(c.Name), p.quoteName(t.Name), s.Min, s.Max)
	if !slices.Contains(a.probes, query) {
		a.probes = append(a.probes, query)
	}
}

func (p *planner) planAdvances() {
	// A counter that is yet to be created needs its source too, and the user should learn that before any change.
	for _, s := range p.Source.Sequences {
		if p.created[s] || p.isUsed(s) {
			p.checkReadable(s, p.Source, "source")
		}
	}
	for _, a := range p.advances() {
		isKnown := p.checkReadable(a.counter, p.Target, "target")
		for _, s := range a.sources {
			isKnown = p.checkReadable(s, p.Source, "source") && isKnown
		}
		if isKnown {
			p.planAdvance(a)
		}
		p.listSequenceOptions(a)
	}
}

// listSequenceOptions lists a sequence that takes other steps than in the source, or ends earlier. The plan leaves the
// sequence as it is, because the user may have divided the keys between the databases.
func (p *planner) listSequenceOptions(a *advance) {
	to := a.counter
	for _, from := range a.sources {
		if p.toPostgres() && p.isSameProduct() &&
			(from.Increment.Cmp(to.Increment) != 0 || from.Cycles != to.Cycles || !to.contains(from.Max)) {
			p.notCopied("the options of %s: %s", from.label(), sequenceOptions(from))
		}
	}
}

func (p *planner) checkReadable(s *Sequence, in *Catalog, side string) bool {
	if s.Next == nil {
		p.problem("the connector may not read the sequences of schema %s; in the %s, run: GRANT USAGE ON SCHEMA %s "+
			"TO %s; GRANT SELECT ON ALL SEQUENCES IN SCHEMA %[3]s TO %[4]s;",
			s.Name.Schema, side, Postgres.Quote(s.Name.Schema), in.User)
	}
	return s.Next != nil
}

func (p *planner) planAdvance(a *advance) {
	s := a.counter
	// MariaDB does not show how much of its cache a sequence has used. Its SETVAL ignores a value that is too low.
	current := new(big.Int).Sub(s.Next, new(big.Int).Mul(big.NewInt(s.Cached), s.Increment))
	next := a.next(current, p.Extremes)
	switch {
	case !s.isBeyond(next, current):
	case s.contains(next):
		p.plan.Advances = append(p.plan.Advances, Step{
			Text: fmt.Sprintf("advance %s to %d", s.label(), next),
			SQL:  p.setNext(s, next),
		})
	case s.Cycles: // the source's sequence is about to start again, where the target's still is
	default:
		p.problem("%s must go on at %d, which is outside its range of %d to %d; widen it in the target",
			s.label(), next, s.Min, s.Max)
	}
}

// next returns the value that the counter should return next. It keeps to the steps of the source, because two
// databases may divide the keys between them, such as into odd and even numbers.
func (a *advance) next(current *big.Int, extremes map[string]*big.Int) *big.Int {
	s := a.counter
	next := current
	for _, source := range a.sources {
		if source.Increment.Sign() == s.Increment.Sign() && s.isBeyond(source.Next, next) {
			next = source.Next
		}
	}
	for _, probe := range a.probes {
		if used := extremes[probe]; used != nil && !s.isBeyond(next, used) {
			steps := new(big.Int).Sub(used, next)
			steps.Quo(steps, s.Increment).Add(steps, big.NewInt(1))
			next = steps.Mul(steps, s.Increment).Add(steps, next)
		}
	}
	return next
}

// isBeyond reports whether the sequence reaches a later than b.
func (s *Sequence) isBeyond(a, b *big.Int) bool { return a.Cmp(b) == s.Increment.Sign() }

func (s *Sequence) contains(n *big.Int) bool { return n.Cmp(s.Min) >= 0 && n.Cmp(s.Max) <= 0 }

func (s *Sequence) label() string {
	if s.IsImplicit {
		return fmt.Sprintf("the counter of %s.%s", s.OwnerTable, s.OwnerColumn)
	}
	return "sequence " + s.Name.String()
}

// setNext returns a statement that does not move the counter back, even if it has been used since the plan was made.
func (p *planner) setNext(s *Sequence, next *big.Int) string {
	name := p.quoteName(s.Name)
	switch {
	case p.toPostgres():
	case s.IsImplicit:
		return fmt.Sprintf("ALTER TABLE %s AUTO_INCREMENT = %d", name, next)
	default:
		return fmt.Sprintf("DO SETVAL(%s, %d, 0)", name, next)
	}
	before := "<"
	if s.Increment.Sign() < 0 {
		before = ">"
	}
	// pg_sequences shows no last_value for a sequence that counts as unused, so mark the value before next as used.
	arguments := fmt.Sprintf("%d, false", next)
	if last := new(big.Int).Sub(next, s.Increment); s.contains(last) {
		arguments = last.String()
	}
	return fmt.Sprintf("SELECT setval(%s, %s) FROM %s WHERE last_value %s %d",
		Literal(name), arguments, name, before, next)
}
