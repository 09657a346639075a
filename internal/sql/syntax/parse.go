package syntax

import (
	"fmt"
	"slices"
	"strings"
)

// Parse parses statements that are separated by semicolons.
func Parse(source string) ([]Statement, error) {
	if len(source) > MaxLength {
		return nil, fmt.Errorf("query too long: %d bytes; the limit is %d", len(source), MaxLength)
	}
	var all []Statement
	for s, err := range Script(source) {
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return all, nil
}

// parser keeps the first error and then sees only the end of the text, so that every rule returns.
type parser struct {
	source  string
	tokens  []token
	closers []int   // see matchParentheses
	at      int     // the index of the next token
	depth   int     // of the tree so far; limited because later passes recurse over it
	overs   []*Over // those whose names are not resolved yet
	params  int     // the highest number of a parameter in the current statement
	err     error
}

func (p *parser) ahead(n int) token {
	if p.err != nil {
		return p.tokens[len(p.tokens)-1]
	}
	return p.tokens[min(p.at+n, len(p.tokens)-1)]
}

func (p *parser) peek() token { return p.ahead(0) }

func (p *parser) next() token {
	t := p.peek()
	if t.kind != endToken {
		p.at++
	}
	return t
}

// since returns the span from start to the end of the last token that was read.
func (p *parser) since(start int) Span { return Span{start, max(start, p.tokens[max(p.at, 1)-1].End)} }

// is reports whether the next tokens are these words or symbols.
func (p *parser) is(keys ...string) bool {
	for i, key := range keys {
		if p.ahead(i).key != key {
			return false
		}
	}
	return true
}

// accept reads the next tokens if they are these words or symbols, and otherwise reads nothing.
func (p *parser) accept(keys ...string) bool {
	ok := p.is(keys...)
	if ok {
		p.at += len(keys)
	}
	return ok
}

func (p *parser) expect(key string) {
	if !p.accept(key) {
		p.unexpected(strings.ToUpper(key))
	}
}

func (p *parser) fail(at Span, format string, a ...any) {
	if p.err == nil {
		p.err = Errorf(p.source, at, format, a...)
	}
}

// failUnsupported is fail for valid SQL that Ottla lacks.
func (p *parser) failUnsupported(at Span, format string, a ...any) {
	if p.err == nil {
		p.err = Unsupportedf(p.source, at, format, a...)
	}
}

func (p *parser) unsupported(what string) {
	p.failUnsupported(p.peek().Span, "%s is not supported", what)
}

// unexpected fails at the next token. A keyword of PostgreSQL outside the subset is reported as unsupported.
func (p *parser) unexpected(expected string) {
	switch t := p.peek(); {
	case t.kind == endToken:
		p.fail(t.Span, "syntax error at the end of the query, after %q: expected %s",
			p.tokens[max(p.at, 1)-1].text, expected)
	case t.key == "into":
		p.unsupported(t.text)
	default:
		// A misspelled keyword is read as an alias, so the word before may be the offending one.
		after := ""
		if before := p.tokens[max(p.at, 1)-1]; p.at > 0 && before.kind == wordToken && IsPlainName(before.text) {
			after = fmt.Sprintf(", after %q", before.text)
		}
		p.fail(t.Span, "syntax error at %q%s: expected %s", t.text, after, expected)
	}
}

// descend counts a level of nesting. The caller restores p.depth.
func (p *parser) descend() {
	if p.depth++; p.depth > MaxDepth {
		p.fail(p.peek().Span, "query too deeply nested: the limit is %d levels", MaxDepth)
	}
}

func (p *parser) restore(depth int) { p.depth = depth }

func (p *parser) atName() bool {
	t := p.peek()
	return t.kind == quotedToken || t.kind == wordToken && !slices.Contains(reserved, t.key)
}

// name reads a name that is quoted or not reserved. expected describes it in the error.
func (p *parser) name(expected string) Name {
	t := p.peek()
	if !p.atName() {
		if t.kind == wordToken {
			expected += fmt.Sprintf("; as a name, %s needs double quotes", t.text)
		}
		p.unexpected(expected)
	}
	return p.label()
}

// label reads a name that may be a reserved word.
func (p *parser) label() Name {
	if kind := p.peek().kind; kind != wordToken && kind != quotedToken {
		p.unexpected("a name")
	}
	t := p.next()
	return Name{t.Span, t.text, t.kind == quotedToken}
}

func (p *parser) alias() Name {
	switch {
	case p.accept("as"):
		return p.label()
	case p.is("emit", "changes"), p.is("emit", "final"):
		p.failUnsupported(p.peek().Span, "EMIT is not supported; use --follow for a live query")
	case p.atName():
		return p.label()
	}
	return Name{}
}

// list reads items that are separated by commas.
func list[T any](p *parser, item func() T) []T {
	all := []T{item()}
	for p.accept(",") {
		all = append(all, item())
	}
	return all
}

func (p *parser) columnNames() (names []Name) {
	if p.accept("(") {
		names = list(p, p.label)
		p.expect(")")
	}
	return names
}
