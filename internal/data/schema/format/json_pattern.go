package format

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
	"sync/atomic"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

const (
	// maxPatternMemory limits a compiled pattern, which is far larger than its text. It also limits the compiled
	// patterns that a schema keeps.
	maxPatternMemory = 16 << 20

	patternNode  = 250      // for each byte of the text, while it is parsed
	unicodeClass = 16 << 10 // such as \pL
	instruction  = 100
	classBound   = 4 // a rune
)

// opaquePattern is a pattern with syntax that Go lacks, such as lookahead. It can be compared with
// another pattern, but not matched.
type opaquePattern string

func (p opaquePattern) MatchString(string) bool { return true }
func (p opaquePattern) String() string          { return string(p) }

// patterns counts the memory of the compiled patterns of one schema.
type patterns struct{ memory atomic.Int64 }

// A pattern is compiled when it is first matched, which a registry seldom does.
type pattern struct {
	expr     string
	memory   int64
	all      *patterns
	compiled atomic.Pointer[regexp.Regexp]
}

func (p *pattern) String() string { return p.expr }

func (p *pattern) MatchString(text string) bool {
	re := p.compiled.Load()
	if re == nil {
		re = regexp.MustCompile(p.expr) // it has been parsed
		fits := p.all.memory.Add(p.memory) <= maxPatternMemory
		if !fits || !p.compiled.CompareAndSwap(nil, re) {
			p.all.memory.Add(-p.memory)
		}
	}
	return re.MatchString(text)
}

func (all *patterns) parse(expr string) (jsonschema.Regexp, error) {
	tooLarge := fmt.Errorf("pattern too large: it would take more than %d bytes of memory", maxPatternMemory)
	classes := strings.Count(expr, `\p`) + strings.Count(expr, `\P`)
	if patternNode*len(expr)+unicodeClass*classes > maxPatternMemory {
		return nil, tooLarge
	}
	tree, err := syntax.Parse(expr, syntax.Perl)
	e := new(syntax.Error)
	if errors.As(err, &e) && e.Code != syntax.ErrMissingParen && e.Code != syntax.ErrMissingBracket &&
		e.Code != syntax.ErrUnexpectedParen {
		return opaquePattern(expr), nil
	}
	if err != nil {
		return nil, err
	}
	memory := programMemory(tree)
	if memory > maxPatternMemory {
		return nil, tooLarge
	}
	return &pattern{expr: expr, memory: int64(memory), all: all}, nil
}

// programMemory estimates a compiled pattern, in which a counted repetition is a series of copies.
func programMemory(re *syntax.Regexp) int {
	memory := instruction + classBound*len(re.Rune)
	if re.Op == syntax.OpLiteral {
		memory = instruction * len(re.Rune)
	}
	for _, sub := range re.Sub {
		memory += programMemory(sub)
	}
	if re.Op == syntax.OpRepeat {
		memory *= max(re.Min, re.Max, 1)
	}
	return memory
}
