package settings

import (
	"regexp/syntax"
	"slices"

	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/text/java"
)

// IsCopyable reports whether a topic can have a mirror. Internal topics such as __consumer_offsets cannot, because they
// describe their own cluster.
func IsCopyable(topic string) bool { return standbyop.IsCopyable(topic) }

// A selector is a standby's filter of topics or groups that can also decide about prefixes, as prefixed ACLs require.
//
// Say the filter is "orders-.*". An ACL for the prefix "ord" must be copied, although "ord" does not match the filter,
// and even if no such topic exists yet. Package regexp cannot test whether a string is the start of some match, so the
// selector runs the compiled patterns itself.
type selector struct {
	selects     func(name string) bool
	notExcluded func(name string) bool // no pattern excludes the name
	programs    []*syntax.Prog         // the compiled patterns of Filter.Include
}

func newSelector(f mirror.Filter) (s selector, err error) {
	if s.selects, err = f.Selector(); err != nil {
		return s, err
	}
	for _, pattern := range f.Include {
		// The patterns have Java's syntax. A regexp.Regexp does not expose its program, so compile the translated
		// pattern again.
		re, err := java.Pattern(pattern)
		if err != nil {
			return s, err
		}
		parsed, err := syntax.Parse(re.String(), syntax.Perl)
		if err != nil {
			return s, err
		}
		program, err := syntax.Compile(parsed.Simplify())
		if err != nil {
			return s, err
		}
		s.programs = append(s.programs, program)
	}
	s.notExcluded, err = mirror.Filter{Exclude: f.Exclude}.Selector()
	return s, err
}

// selectsSome reports whether the filter can select any name that starts with a prefix. It may err towards true, which
// at worst copies an ACL that is not needed.
func (s selector) selectsSome(prefix string) bool {
	// Test whether all names with the prefix are excluded. No real name contains anyRest, so only a pattern that ends
	// in a wildcard matches it.
	const anyRest = "\x00\x01\x02"
	if !s.notExcluded(prefix) && !s.notExcluded(prefix+anyRest) {
		return false
	}
	// A filter without patterns to include selects every name that is not excluded.
	return len(s.programs) == 0 ||
		slices.ContainsFunc(s.programs, func(p *syntax.Prog) bool { return canStartWith(p, prefix) })
}

// canStartWith reports whether a match of a pattern can start with a prefix. It searches the pattern's automaton for a
// path that consumes the whole prefix, and assumes that every assertion, such as \b, holds.
func canStartWith(program *syntax.Prog, prefix string) bool {
	type state struct {
		pc       uint32
		consumed int
	}
	runes := []rune(prefix)
	seen := map[state]bool{}
	var visit func(state) bool
	visit = func(at state) bool {
		if at.consumed == len(runes) {
			return true
		}
		// Visit each state once, because a pattern can loop without consuming anything.
		if seen[at] {
			return false
		}
		seen[at] = true
		switch inst := &program.Inst[at.pc]; inst.Op {
		case syntax.InstMatch, syntax.InstFail:
			// The pattern ends before the prefix does.
			return false
		case syntax.InstAlt, syntax.InstAltMatch:
			return visit(state{inst.Out, at.consumed}) || visit(state{inst.Arg, at.consumed})
		// These instructions consume no character.
		case syntax.InstCapture, syntax.InstEmptyWidth, syntax.InstNop:
			return visit(state{inst.Out, at.consumed})
		default:
			return inst.MatchRune(runes[at.consumed]) && visit(state{inst.Out, at.consumed + 1})
		}
	}
	return visit(state{pc: uint32(program.Start)})
}
