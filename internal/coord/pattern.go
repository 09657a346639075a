package coord

import (
	"fmt"
	"math"
	"regexp/syntax"
	"strings"
	"unicode/utf8"
)

// Limits on regular expressions supplied by clients. Kafka has no such limits. RE2 syntax
// guarantees linear matching time, and these limits keep the constant factors small.
const (
	maxPattern = 16 << 10 // maximum length of an expression in bytes
	maxSteps   = 10_000   // maximum number of instructions after repetitions are expanded

	// These limit the constructs that are slow to parse. Each Unicode class copies a table, and
	// each case-insensitive range of non-ASCII characters visits every character in it, up to
	// 125,000.
	maxUnicodeClasses = 64
	maxFoldedRanges   = 4

	// compileWork is the work of compiling one instruction, in the unit of Pattern.Work.
	compileWork = 50
)

// Pattern is a regular expression in RE2's syntax that matches whole names. Unlike package
// regexp it counts its work, so that a caller can yield or give up after a bounded amount.
// A Pattern is not safe for concurrent use.
type Pattern struct {
	// Work is the number of instructions executed so far, compiling included. One match adds at
	// most about maxSteps for each character of the name. The caller may reset it.
	Work int

	prog      *syntax.Prog
	visited   []int // for each instruction, the value of round when it was last added to next
	round     int
	now, next []uint32 // active instructions for the current and the next character; each consumes a character or is a match
	stack     []uint32
}

// ParsePattern compiles a regular expression supplied by a client. The error text has no subject,
// so the caller must prefix it with a name for the expression.
func ParsePattern(text string) (*Pattern, error) {
	if len(text) > maxPattern {
		return nil, fmt.Errorf("of %d bytes is too long, at most %d are allowed", len(text), maxPattern)
	}
	if err := checkUnicode(text); err != nil {
		return nil, err
	}
	tree, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return nil, fmt.Errorf("`%s` is not a valid regular expression: %w", text, err)
	}
	if steps := programSize(tree); steps > maxSteps {
		return nil, fmt.Errorf("`%s` is too large: %d instructions, at most %d are allowed", text, steps, maxSteps)
	}
	prog, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return nil, fmt.Errorf("`%s` is not a valid regular expression: %w", text, err)
	}
	return &Pattern{
		prog:    prog,
		visited: make([]int, len(prog.Inst)),
		Work:    compileWork * (len(text) + len(prog.Inst)),
	}, nil
}

// checkUnicode rejects expressions that would take long to parse.
func checkUnicode(text string) error {
	if n := strings.Count(text, `\p`) + strings.Count(text, `\P`); n > maxUnicodeClasses {
		return fmt.Errorf("has %d Unicode classes, at most %d are allowed", n, maxUnicodeClasses)
	}
	folds := false
	ranges := 0
	for i := range len(text) {
		if flags, ok := strings.CutPrefix(text[i:], "(?"); ok {
			folds = folds || strings.HasPrefix(strings.TrimLeft(flags, "msU"), "i")
		}
		end, ok := strings.CutPrefix(text[i:], "-")
		if ok && end != "" && (end[0] >= utf8.RuneSelf || strings.HasPrefix(end, `\x{`)) {
			ranges++
		}
	}
	if folds && ranges > maxFoldedRanges {
		return fmt.Errorf("ignores case in %d ranges of non-ASCII characters, at most %d are allowed",
			ranges, maxFoldedRanges)
	}
	return nil
}

// MatchString reports whether the expression matches all of name. It simulates the program's
// automaton, following all alternatives at once.
func (p *Pattern) MatchString(name string) bool {
	r, size := firstRune(name)
	p.round++
	p.next = p.next[:0]
	p.follow(uint32(p.prog.Start), syntax.EmptyOpContext(-1, r))
	for name != "" && len(p.next) > 0 {
		name = name[size:]
		current := r
		r, size = firstRune(name)
		context := syntax.EmptyOpContext(current, r)
		p.round++
		p.now, p.next = p.next, p.now[:0]
		for _, pc := range p.now {
			if inst := &p.prog.Inst[pc]; consumes(inst, current) {
				p.follow(inst.Out, context)
			}
		}
	}
	for _, pc := range p.next {
		if p.prog.Inst[pc].Op == syntax.InstMatch {
			return true
		}
	}
	return false
}

// firstRune returns the first rune of a string, or -1 if it is empty, as package regexp/syntax
// expects.
func firstRune(s string) (rune, int) {
	if s == "" {
		return -1, 0
	}
	return utf8.DecodeRuneInString(s)
}

func consumes(inst *syntax.Inst, r rune) bool {
	switch inst.Op {
	case syntax.InstRune1:
		return r == inst.Rune[0]
	case syntax.InstRune:
		return inst.MatchRune(r)
	case syntax.InstRuneAnyNotNL:
		return r != '\n'
	}
	return inst.Op == syntax.InstRuneAny
}

// follow adds to next every instruction that pc reaches without consuming a character.
func (p *Pattern) follow(pc uint32, context syntax.EmptyOp) {
	for p.stack = append(p.stack[:0], pc); len(p.stack) > 0; {
		pc = p.stack[len(p.stack)-1]
		p.stack = p.stack[:len(p.stack)-1]
		if p.visited[pc] == p.round {
			continue
		}
		p.visited[pc] = p.round
		p.Work++
		switch inst := &p.prog.Inst[pc]; inst.Op {
		case syntax.InstFail:
		case syntax.InstAlt, syntax.InstAltMatch:
			p.stack = append(p.stack, inst.Out, inst.Arg)
		case syntax.InstCapture, syntax.InstNop:
			p.stack = append(p.stack, inst.Out)
		case syntax.InstEmptyWidth:
			if syntax.EmptyOp(inst.Arg)&^context == 0 {
				p.stack = append(p.stack, inst.Out)
			}
		default:
			p.next = append(p.next, pc)
		}
	}
}

// programSize estimates the number of instructions in the compiled regular expression.
func programSize(re *syntax.Regexp) int {
	n := 1
	if re.Op == syntax.OpLiteral {
		n = len(re.Rune)
	}
	if re.Op == syntax.OpCharClass {
		n += len(re.Rune) / 8
	}
	for _, sub := range re.Sub {
		n = min(n+programSize(sub), math.MaxInt32)
	}
	if re.Op == syntax.OpRepeat {
		n = min(n*max(re.Min, re.Max, 1), math.MaxInt32)
	}
	return n
}
