package settings

import (
	"regexp/syntax"
	"slices"

	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/text/java"
)

// IsCopyable reports whether a topic can have a mirror.
func IsCopyable(topic string) bool { return standbyop.IsCopyable(topic) }

// A selector is a filter that can also decide about prefixes.
type selector struct {
	selects     func(name string) bool
	notExcluded func(name string) bool // no pattern excludes the name
	programs    []*syntax.Prog         // of the patterns that include
}

func newSelector(f mirror.Filter) (s selector, err error) {
	if s.selects, err = f.Selector(); err != nil {
		return s, err
	}
	for _, pattern := range f.Include {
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

// selectsSome reports whether a name with a prefix can be selected. It may err towards true.
func (s selector) selectsSome(prefix string) bool {
	// Only a pattern that ends in a wildcard matches a rest that no name has.
	const anyRest = "\x00\x01\x02"
	if !s.notExcluded(prefix) && !s.notExcluded(prefix+anyRest) {
		return false
	}
	return len(s.programs) == 0 ||
		slices.ContainsFunc(s.programs, func(p *syntax.Prog) bool { return canStartWith(p, prefix) })
}

// canStartWith reports whether a pattern can consume a prefix. It takes every assertion, such as \b, to hold.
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
		if seen[at] {
			return false
		}
		seen[at] = true
		switch inst := &program.Inst[at.pc]; inst.Op {
		case syntax.InstMatch, syntax.InstFail:
			return false
		case syntax.InstAlt, syntax.InstAltMatch:
			return visit(state{inst.Out, at.consumed}) || visit(state{inst.Arg, at.consumed})
		case syntax.InstCapture, syntax.InstEmptyWidth, syntax.InstNop:
			return visit(state{inst.Out, at.consumed})
		default:
			return inst.MatchRune(runes[at.consumed]) && visit(state{inst.Out, at.consumed + 1})
		}
	}
	return visit(state{pc: uint32(program.Start)})
}
