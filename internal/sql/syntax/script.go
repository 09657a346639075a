package syntax

import (
	"errors"
	"iter"
	"unicode/utf8"
)

// MaxScript limits the bytes of a script.
const MaxScript = 256 << 20

// Script returns the statements of a text in which MaxLength applies to each, and not to the whole. It holds one
// statement at a time, and ends after an error.
func Script(source string) iter.Seq2[Statement, error] { return script(source, (*parser).statement) }

// ScriptWithTransactions is Script for a text that may also have BEGIN, COMMIT, ROLLBACK and savepoints.
func ScriptWithTransactions(source string) iter.Seq2[Command, error] {
	return script(source, func(p *parser) Command {
		if c, found := p.transactionCommand(); found {
			return c
		}
		return Command{Kind: StatementCommand, Statement: p.statement()}
	})
}

func script[T any](source string, read func(*parser) T) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var none T
		if !utf8.ValidString(source) {
			yield(none, errors.New("the query is not valid UTF-8"))
			return
		}
		for at := 0; at < len(source); {
			tokens, err := lexStatement(source, at)
			if err != nil {
				yield(none, err)
				return
			}
			if len(tokens) == 1 { // only space is left
				return
			}
			at = tokens[len(tokens)-1].End
			p := &parser{source: source, tokens: tokens, closers: matchParentheses(tokens)}
			if p.is(";") {
				continue
			}
			s := read(p)
			if !p.atCommandEnd() {
				p.unexpected("the end of the query")
			}
			if !yield(s, p.err) || p.err != nil {
				return
			}
		}
	}
}

// ParseAt parses the one statement that starts at an offset of a text, such as a statement from the catalog.
func ParseAt(source string, from int) (Statement, error) {
	tokens, err := lexStatement(source, from)
	if err != nil {
		return Statement{}, err
	}
	p := &parser{source: source, tokens: tokens, closers: matchParentheses(tokens)}
	s := p.statement()
	if !p.atCommandEnd() {
		p.unexpected("the end of the query")
	}
	return s, p.err
}

// lexStatement returns the tokens from a place up to the next semicolon, and an endToken.
func lexStatement(source string, from int) ([]token, error) {
	isTooLong := func(tokens []token) bool { return tokens[len(tokens)-1].End-tokens[0].Start > MaxLength }
	tokens, _, err := lexUntil(source, from, func(tokens []token) bool {
		return tokens[len(tokens)-1].key == ";" || isTooLong(tokens)
	})
	if err == nil && isTooLong(tokens) {
		return nil, Errorf(source, tokens[0].Span, "query too long: the limit is %d bytes", MaxLength)
	}
	return tokens, err
}
