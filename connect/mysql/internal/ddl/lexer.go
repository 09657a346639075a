package ddl

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// This file splits a statement into tokens, and has the primitives from which the other files build the parser.
//
// The server has already accepted every statement, so there is no full grammar. The parser recognizes the clauses that
// it needs, and skips the rest by tokens and balanced parentheses. Quoting must be exact for that: in COMMENT 'a, NOT
// NULL', neither the comma nor the keywords count.

// token is a word, a quoted name, a string or a symbol.
type token struct {
	quote      byte   // the quote character, or 0
	text       string // without quotes and escapes
	start, end int    // byte offsets in the statement
}

func isWordByte(b byte) bool {
	return b >= 'a' && b <= 'z' || b >= 'A' && b <= 'Z' || b >= '0' && b <= '9' || b == '_' || b == '$' || b >= 0x80
}

// scan returns the first tokens of a statement, at most limit. backslashes is set if a backslash in a string starts an
// escape sequence.
func scan(sql string, backslashes bool, limit int) (tokens []token, err error) {
	versioned := false
	for i := 0; i < len(sql) && len(tokens) < limit; {
		rest := sql[i:]
		n := 1
		switch b := rest[0]; {
		case b <= ' ':
		case b == '#', strings.HasPrefix(rest, "--") && (len(rest) == 2 || rest[2] <= ' '):
			line, _, _ := strings.Cut(rest, "\n")
			n = len(line)
		case strings.HasPrefix(rest, "/*!"), strings.HasPrefix(rest, "/*M!"):
			// The content of a versioned comment, such as /*!80000 INVISIBLE */, counts as code whatever its version.
			// If the server did not execute it, it turned it into a plain comment before logging the statement.
			versioned = true
			_, content, _ := strings.Cut(rest, "!")
			n = len(rest) - len(strings.TrimLeft(content, "0123456789"))
		case strings.HasPrefix(rest, "/*"):
			comment, _, _ := strings.Cut(rest[2:], "*/")
			n = len(comment) + 4
		case versioned && strings.HasPrefix(rest, "*/"):
			versioned = false
			n = 2
		case b == '\'' || b == '"' || b == '`':
			var text string
			if text, n = unquote(rest, backslashes && b != '`'); n < 0 {
				return tokens, errors.New("unterminated quotation")
			}
			tokens = append(tokens, token{b, text, i, i + n})
		default:
			for isWordByte(b) && n < len(rest) && isWordByte(rest[n]) {
				n++
			}
			tokens = append(tokens, token{0, rest[:n], i, i + n})
		}
		i += n
	}
	return tokens, nil
}

// unquote decodes the quoted string or name at the start of s. n is its length in s, or -1 if it is not terminated.
func unquote(s string, backslashes bool) (text string, n int) {
	var out []byte
	for i := 1; i < len(s); i++ {
		b := s[i]
		switch {
		case b == s[0] && (i+1 == len(s) || s[i+1] != b):
			return string(out), i + 1
		case b == s[0]: // a doubled quote stands for one
			i++
		case b == '\\' && backslashes && i+1 < len(s):
			i++
			// MySQL keeps the backslash before the wildcards of LIKE.
			if b = s[i]; b == '%' || b == '_' {
				out = append(out, '\\')
			} else if k := strings.IndexByte("0bnrtZ", b); k >= 0 {
				b = "\x00\b\n\r\t\x1a"[k]
			}
		}
		out = append(out, b)
	}
	return "", -1
}

// Unquote returns the text of a string literal, such as an element of Column.Labels.
func Unquote(literal string) string {
	if literal == "" || literal[0] != '\'' && literal[0] != '"' {
		return literal
	}
	text, _ := unquote(literal, true)
	return text
}

// parser reads the tokens of one statement. After the first error it behaves as if it were at the end, so loops
// terminate, and callers need to check err only once.
type parser struct {
	Statement
	catalog *Catalog
	tokens  []token
	at      int // the index of the next token
	err     error
}

func (p *parser) done() bool { return p.err != nil || p.at >= len(p.tokens) }

// ahead returns a copy of the parser for lookahead.
func (p *parser) ahead() *parser { return new(*p) }

func (p *parser) fail(format string, args ...any) {
	if p.err == nil {
		p.err = fmt.Errorf(format, args...)
	}
}

// word returns the next token in upper case, or "" if it is quoted or there is none.
func (p *parser) word() string {
	if p.done() || p.tokens[p.at].quote != 0 {
		return ""
	}
	return strings.ToUpper(p.tokens[p.at].text)
}

// sees reports whether the next token is one of these keywords or symbols.
func (p *parser) sees(words ...string) bool { return slices.Contains(words, p.word()) }

// accept consumes a sequence of keywords or symbols, and reports whether all of it matched. If not, it consumes
// nothing.
func (p *parser) accept(sequence ...string) bool {
	start := p.at
	for _, word := range sequence {
		if p.word() != word {
			p.at = start
			return false
		}
		p.at++
	}
	return true
}

func (p *parser) expect(word string) {
	if !p.accept(word) {
		p.fail("expected %s before %.40q", word, p.rest())
	}
}

// rest returns the text from the next token to the last.
func (p *parser) rest() string {
	if p.done() {
		return ""
	}
	return p.text(p.at, len(p.tokens))
}

// text returns the text of a range of tokens.
func (p *parser) text(from, to int) string {
	if from >= to {
		return ""
	}
	return p.SQL[p.tokens[from].start:p.tokens[to-1].end]
}

func (p *parser) next() token {
	if p.done() {
		p.fail("unexpected end of the statement")
		return token{}
	}
	p.at++
	return p.tokens[p.at-1]
}

func (p *parser) name() string {
	if word := p.word(); word != "" && !isWordByte(word[0]) {
		p.fail("expected a name before %.40q", p.rest())
	}
	return p.next().text
}

// skip consumes a token, or a group in parentheses.
func (p *parser) skip() {
	for depth := 0; p.err == nil; {
		if p.sees("(") {
			depth++
		} else if p.sees(")") {
			depth--
		}
		p.next()
		if depth <= 0 {
			return
		}
	}
}

// inItem reports whether the current element of a list has more tokens.
func (p *parser) inItem() bool { return !p.done() && !p.sees(",", ")") }

func (p *parser) skipItem() {
	for p.inItem() {
		p.skip()
	}
}

// list calls item for each element of a list in parentheses, and skips any tokens of the element that item leaves
// unread.
func (p *parser) list(item func()) {
	p.expect("(")
	for more := true; more; more = p.accept(",") {
		item()
		p.skipItem()
	}
	p.expect(")")
}
