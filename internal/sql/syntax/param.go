package syntax

import (
	"strconv"
	"strings"
)

// MaxParams is the highest number of a parameter. PostgreSQL's protocol counts them with 16 bits.
const MaxParams = 1<<16 - 1

// paramLength returns the length of the parameter at the start of s, such as $1, or 0.
func paramLength(s string) int {
	digits, found := strings.CutPrefix(s, "$")
	rest := strings.TrimLeft(digits, "0123456789")
	if !found || len(rest) == len(digits) {
		return 0
	}
	return len(s) - len(rest)
}

// param reads a parameter.
func (p *parser) param() *Expr {
	t := p.next()
	number, err := strconv.Atoi(t.text[1:])
	if err != nil || number < 1 || number > MaxParams {
		p.fail(t.Span, "invalid parameter %.30s: expected $1 to $%d", t.text, MaxParams)
	}
	p.params = max(p.params, number)
	return &Expr{Span: t.Span, Kind: Param, Index: number}
}
