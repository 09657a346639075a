package datagen

import (
	"errors"
	"math/rand/v2"
	"regexp/syntax"
	"slices"
	"unicode/utf8"

	"ottla.dev/ottla/internal/text/java"
)

const (
	unbounded = maxLength + 1
	anyLength = -1
)

// pattern generates the strings that a regular expression matches.
type pattern struct {
	span             // of their lengths, in characters
	op     syntax.Op // OpLiteral, OpCharClass, OpConcat, OpAlternate or OpRepeat
	runes  []rune    // a literal, or the pairs of a class
	size   int       // of a class
	repeat span
	sub    []*pattern
}

func newPattern(expr string) (*pattern, error) {
	compiled, err := java.Search(expr)
	if err != nil {
		return nil, err
	}
	tree, err := syntax.Parse(compiled.String(), syntax.Perl)
	if err != nil {
		return nil, err
	}
	p, err := convertPattern(tree)
	if err == nil && p.low > maxLength {
		err = errors.New("its strings are too long")
	}
	return p, err
}

func convertPattern(re *syntax.Regexp) (*pattern, error) {
	p := &pattern{op: re.Op}
	for _, sub := range re.Sub {
		converted, err := convertPattern(sub)
		if err != nil {
			return nil, err
		}
		p.sub = append(p.sub, converted)
	}
	switch re.Op {
	case syntax.OpLiteral:
		p.runes = re.Rune
		p.span = span{len(re.Rune), len(re.Rune)}
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return newClass([]rune{' ', '~'})
	case syntax.OpCharClass, syntax.OpNoMatch:
		return newClass(re.Rune)
	case syntax.OpAlternate:
		p.low = unbounded
		for _, sub := range p.sub {
			p.span = span{min(p.low, sub.low), max(p.high, sub.high)}
		}
	case syntax.OpStar, syntax.OpPlus, syntax.OpQuest, syntax.OpRepeat:
		p.op = syntax.OpRepeat
		p.repeat = map[syntax.Op]span{
			syntax.OpStar: {0, -1}, syntax.OpPlus: {1, -1}, syntax.OpQuest: {0, 1}, syntax.OpRepeat: {re.Min, re.Max},
		}[re.Op]
		if p.repeat.high < 0 {
			p.repeat.high = unbounded
		}
		p.span = span{min(unbounded, p.repeat.low*p.sub[0].low), min(unbounded, p.repeat.high*p.sub[0].high)}
	default: // a sequence, a group, or an anchor, which is an empty sequence
		p.op = syntax.OpConcat
		for _, sub := range p.sub {
			p.span = span{min(unbounded, p.low+sub.low), min(unbounded, p.high+sub.high)}
		}
	}
	return p, nil
}

// newClass limits a class that is mostly of other characters, such as [^a], to printable ASCII.
func newClass(pairs []rune) (*pattern, error) {
	within := func(low, high rune) *pattern {
		p := &pattern{op: syntax.OpCharClass, span: span{1, 1}}
		for pair := range slices.Chunk(pairs, 2) {
			if from, to := max(pair[0], low), min(pair[1], high); from <= to {
				p.runes = append(p.runes, from, to)
				p.size = p.size + int(to-from) + 1
			}
		}
		return p
	}
	all := within(0, utf8.MaxRune)
	printable := within(' ', '~')
	switch {
	case all.size == 0:
		return nil, errors.New("it matches nothing")
	case all.size > 500 && printable.size > 0:
		return printable, nil
	}
	return all, nil
}

func (s span) clamp(n int) int { return max(s.low, min(n, s.high)) }

// generate appends a matching string, of the wanted length as far as the pattern allows that.
// anyLength requires a pattern of bounded length.
func (p *pattern) generate(dst []byte, r *rand.Rand, want int) []byte {
	if p.high == 0 {
		return dst
	}
	switch p.op {
	case syntax.OpLiteral:
		return append(dst, string(p.runes)...)
	case syntax.OpCharClass:
		n := rune(r.IntN(p.size))
		pairs := p.runes
		for ; n > pairs[1]-pairs[0]; pairs = pairs[2:] {
			n -= pairs[1] - pairs[0] + 1
		}
		return utf8.AppendRune(dst, pairs[0]+n)
	case syntax.OpAlternate:
		fitting := slices.DeleteFunc(slices.Clone(p.sub), func(sub *pattern) bool { return sub.clamp(want) != want })
		if len(fitting) == 0 {
			fitting = p.sub
		}
		return fitting[r.IntN(len(fitting))].generate(dst, r, want)
	case syntax.OpRepeat:
		sub := p.sub[0]
		count := p.repeat
		if want != anyLength {
			count = span{count.clamp((want + sub.high - 1) / sub.high), count.clamp(want / max(1, sub.low))}
			count.high = max(count.low, count.high)
		}
		for n := count.draw(r); n > 0; n-- {
			dst, want = sub.generatePart(dst, r, want, span{(n - 1) * sub.low, (n - 1) * sub.high})
		}
		return dst
	default:
		var rest span
		for _, sub := range p.sub {
			rest = span{rest.low + sub.low, rest.high + sub.high}
		}
		for _, sub := range p.sub {
			rest = span{rest.low - sub.low, rest.high - sub.high}
			dst, want = sub.generatePart(dst, r, want, rest)
		}
		return dst
	}
}

// generatePart generates a part of a sequence, and returns the length that remains for the rest.
func (p *pattern) generatePart(dst []byte, r *rand.Rand, want int, rest span) (_ []byte, remaining int) {
	if want == anyLength {
		return p.generate(dst, r, want), want
	}
	start := len(dst)
	dst = p.generate(dst, r, span{p.clamp(want - rest.high), p.clamp(want - rest.low)}.draw(r))
	return dst, max(0, want-utf8.RuneCount(dst[start:]))
}
