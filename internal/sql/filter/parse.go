package filter

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

const quoteAdvice = "to search for text, put it in double quotes"

// maxDepth limits the nesting of parentheses and NOT.
const maxDepth = 50

// parser reads this grammar, in which words are in any case:
//
//	filter  = [WHERE | RETURN] any
//	any     = all {(OR | "||") all}
//	all     = operand {[AND | "&&"] operand}
//	operand = (NOT | "!") operand | "(" any ")" | short form | SQL condition | text
type parser struct {
	rest   string // what has not been read, without leading space
	now    time.Time
	depth  int // of operands
	open   int // the parentheses that are not closed yet
	fields []*field
}

func (p *parser) filter() (term, error) {
	for _, keyword := range []string{"where", "return"} { // as in SQL, and in the scripts of other consoles
		if rest, ok := cutKeyword(p.rest, keyword); ok && startsCondition(rest) {
			p.rest = rest
		}
	}
	return p.any()
}

// skipTo continues with a later part of the filter.
func (p *parser) skipTo(rest string) { p.rest = trimSpace(rest) }

// accept reads a connective in either spelling.
func (p *parser) accept(word, symbol string) bool {
	rest, ok := cutConnective(p.rest, word, symbol)
	p.skipTo(rest)
	return ok
}

func (p *parser) any() (term, error) {
	var terms anyOf
	for more := true; more; more = p.accept("or", "||") {
		t, err := p.all()
		if err != nil {
			return nil, err
		}
		terms = append(terms, t)
	}
	if len(terms) == 1 {
		return terms[0], nil
	}
	return terms, nil
}

func (p *parser) all() (term, error) {
	var terms allOf
	for more := true; more; more = p.accept("and", "&&") || !p.atEnd() && !startsConnective(p.rest) {
		t, err := p.operand()
		if err != nil {
			return nil, err
		}
		terms = append(terms, t)
	}
	if len(terms) == 1 {
		return terms[0], nil
	}
	return terms, nil
}

// atEnd reports whether the filter or a parenthesis ends here.
func (p *parser) atEnd() bool { return p.rest == "" || p.open > 0 && p.rest[0] == ')' }

func (p *parser) operand() (term, error) {
	p.depth++
	defer func() { p.depth-- }()
	switch {
	case p.depth > maxDepth:
		return nil, fmt.Errorf("it has more than %d levels", maxDepth)
	case p.atEnd():
		return nil, errors.New("a condition is missing at the end of the filter or of a parenthesis; " + quoteAdvice)
	case startsConnective(p.rest):
		return nil, fmt.Errorf("a condition is missing before %.20s; %s", p.rest, quoteAdvice)
	}

	negated, err := p.acceptNot()
	switch {
	case err != nil:
		return nil, err
	case negated:
		t, err := p.operand()
		return negation{t}, err
	case p.rest[0] == '(' && !startsOperation(afterParenthesis(p.rest)):
		return p.group()
	}
	if t, err := p.shortForm(); t != nil || err != nil {
		return t, err
	}
	if startsSQL(p.rest) {
		return p.sqlCondition()
	}
	return p.text()
}

// acceptNot reads a negation. Before a plain word, "not" is more likely part of a message such as "file not found".
func (p *parser) acceptNot() (bool, error) {
	rest, ok := cutConnective(p.rest, "not", "!")
	switch {
	case !ok || rest == "":
		return false, nil
	case startsCondition(rest) || strings.ContainsAny(rest[:1], `("'!`) || strings.HasPrefix(rest, "NOT "):
		p.skipTo(rest)
		return true, nil
	case strings.HasPrefix(p.rest, "NOT"), p.rest[0] == '!':
		word, after := p.cutWord(rest)
		written := p.rest[:len(p.rest)-len(after)]
		return false, fmt.Errorf("%s is ambiguous: write NOT %q to exclude the word, or %q to find the text",
			written, word, written)
	}
	return false, nil
}

func (p *parser) group() (term, error) {
	p.skipTo(p.rest[1:])
	p.open++
	t, err := p.any()
	p.open--
	if err != nil {
		return nil, err
	}
	if p.rest == "" {
		return nil, errors.New("a parenthesis is not closed; " + quoteAdvice)
	}
	p.skipTo(p.rest[1:])
	return t, nil
}

// text reads a word or a phrase to find.
func (p *parser) text() (term, error) {
	text, rest, quoted := cutQuoted(p.rest)
	if !quoted || !p.isBoundary(rest) { // quotes inside a word are part of it, as in "city":"Oslo"
		text, rest = p.cutWord(p.rest)
		if err := checkWord(text, quoted); err != nil {
			return nil, err
		}
	}
	if text == "XOR" && !quoted {
		return nil, errors.New("XOR is not supported; " + quoteAdvice)
	}
	if text == "" {
		return nil, errors.New("the text to find is empty")
	}
	p.skipTo(rest)
	return newPhrase(text), nil
}

// checkWord rejects a word that is more likely a mistake than text to find.
func checkWord(word string, startsQuoted bool) error {
	field, _, _, isComparison := cutComparison(strings.TrimLeft(word, "+-."))
	switch {
	case strings.Trim(word, "=!<>~&|(),;") == "":
		return fmt.Errorf("unexpected %q; %s", word, quoteAdvice)
	case isComparison && field.isNested() && startsWithAny(word, "+-."):
		return fmt.Errorf("unexpected %q before a condition; NOT negates one; %s", word[:1], quoteAdvice)
	case isComparison && startsWithAny(word, "."): // as in jq
		return fmt.Errorf("write %s as %s; %s", word, valueRoot+word, quoteAdvice)
	case startsWithAny(word, "`‘’“”„"):
		return fmt.Errorf(`%s starts with an unknown kind of quote; use " or '`, word)
	case startsWithAny(word, `"'`) && !startsQuoted:
		return fmt.Errorf("the quote of %s is not closed", word)
	}
	return nil
}

// isBoundary reports whether a word ends before text.
func (p *parser) isBoundary(text string) bool {
	return text == "" || trimSpace(text) != text || p.open > 0 && text[0] == ')' ||
		strings.HasPrefix(text, "&&") || strings.HasPrefix(text, "||")
}

// cutWord cuts text at the first boundary. Parentheses that the word opens belong to it.
func (p *parser) cutWord(text string) (word, rest string) {
	open := 0
	for i, r := range text {
		switch {
		case r == '(':
			open++
		case r == ')' && open > 0:
			open--
		case p.isBoundary(text[i:]):
			return text[:i], text[i:]
		}
	}
	return text, ""
}
