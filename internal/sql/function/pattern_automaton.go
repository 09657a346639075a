package function

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"unicode/utf8"
)

// A condition such as url ~ '(a|b).*c$' tests one pattern on many texts. Package regexp then tries the pattern from each
// position of each text, at tens of nanoseconds for a byte. This file answers with a deterministic automaton instead,
// which needs one lookup for a byte. It builds the states from regexp's own program as texts reach them, and leaves to
// regexp whatever is unusual: text beyond ASCII, tests for lines and words, and patterns with many states.

const (
	// leastTests is how often a pattern must be used before it gets an automaton.
	leastTests = 32
	// maxStates and maxInstructions limit an automaton's memory to about a megabyte.
	maxStates       = 400
	maxInstructions = 400
)

// matcher tests whether patterns match, and keeps an automaton for the last one.
type matcher struct {
	re        *regexp.Regexp
	tests     int
	automaton *automaton // may be nil
}

func (m *matcher) matches(re *regexp.Regexp, s string) bool {
	if re != m.re {
		*m = matcher{re: re}
	}
	if m.tests++; m.tests == leastTests {
		m.automaton = newAutomaton(re)
	}
	if m.automaton != nil {
		if found, ok := m.automaton.matches(s); ok {
			return found
		}
	}
	return re.MatchString(s)
}

type automaton struct {
	program *syntax.Prog
	start   *state
	states  map[string]*state // by their instructions
}

// state stands for all ways in which the pattern can have matched the end of the text so far.
type state struct {
	waiting      []uint32 // the instructions that test the next character
	matched      bool
	matchedAtEnd bool // it has matched if the text ends here
	next         [utf8.RuneSelf]*state
}

// newAutomaton returns nil for a pattern that it cannot handle.
func newAutomaton(re *regexp.Regexp) *automaton {
	tree, err := syntax.Parse(re.String(), syntax.Perl)
	if err != nil {
		return nil
	}
	program, err := syntax.Compile(tree.Simplify())
	const ends = syntax.EmptyBeginText | syntax.EmptyEndText
	looksAround := func(in syntax.Inst) bool {
		return in.Op == syntax.InstEmptyWidth && syntax.EmptyOp(in.Arg)&^ends != 0
	}
	if err != nil || len(program.Inst) > maxInstructions || slices.ContainsFunc(program.Inst, looksAround) {
		return nil
	}
	a := &automaton{program: program, states: map[string]*state{}}
	a.start = a.newState([]uint32{uint32(program.Start)}, syntax.EmptyBeginText)
	return a
}

// matches reports with ok whether the automaton could decide.
func (a *automaton) matches(s string) (found, ok bool) {
	current := a.start
	for i := 0; i < len(s) && !current.matched; i++ {
		c := s[i]
		if c >= utf8.RuneSelf {
			return false, false
		}
		if current.next[c] == nil {
			if len(a.states) == maxStates {
				return false, false
			}
			current.next[c] = a.follow(current, rune(c))
		}
		current = current.next[c]
	}
	return current.matchedAtEnd, true
}

// follow returns the state after a character.
func (a *automaton) follow(from *state, c rune) *state {
	reached := []uint32{uint32(a.program.Start)} // a match may also start after the character
	for _, at := range from.waiting {
		if in := &a.program.Inst[at]; in.MatchRune(c) {
			reached = append(reached, in.Out)
		}
	}
	slices.Sort(reached)
	reached = slices.Compact(reached)
	key := fmt.Sprint(reached)
	if a.states[key] == nil {
		a.states[key] = a.newState(reached, 0)
	}
	return a.states[key]
}

func (a *automaton) newState(reached []uint32, position syntax.EmptyOp) *state {
	s := new(state)
	s.waiting, s.matched = a.expand(reached, position)
	_, s.matchedAtEnd = a.expand(reached, position|syntax.EmptyEndText)
	return s
}

// expand runs the instructions that need no character, at a position that may be the start or the end of the text.
func (a *automaton) expand(reached []uint32, position syntax.EmptyOp) (waiting []uint32, matched bool) {
	seen := make([]bool, len(a.program.Inst))
	for pending := slices.Clone(reached); len(pending) > 0; pending = pending[1:] {
		at := pending[0]
		if seen[at] {
			continue
		}
		seen[at] = true
		switch in := &a.program.Inst[at]; in.Op {
		case syntax.InstMatch:
			matched = true
		case syntax.InstFail:
		case syntax.InstAlt, syntax.InstAltMatch:
			pending = append(pending, in.Out, in.Arg)
		case syntax.InstCapture, syntax.InstNop:
			pending = append(pending, in.Out)
		case syntax.InstEmptyWidth:
			if syntax.EmptyOp(in.Arg)&^position == 0 {
				pending = append(pending, in.Out)
			}
		default:
			waiting = append(waiting, at)
		}
	}
	return waiting, matched
}
