package syntax

import (
	"strconv"
	"strings"
)

// This file has the commands that deliver the rows of a query in another way: cursors and COPY.

func (p *parser) declareCommand() Command {
	c := Command{Kind: DeclareCommand, Name: p.identifier()}
	for p.accept("insensitive") || p.accept("asensitive") || p.accept("no", "scroll") {
		// Every cursor has these properties.
	}
	if p.is("scroll") || p.is("binary") {
		p.unsupported("a " + strings.ToUpper(p.peek().key) + " cursor")
	}
	p.expect("cursor")
	c.Hold = p.accept("with", "hold")
	p.accept("without", "hold")
	p.expect("for")
	c.Inner = p.queryOrSubscription()
	return c
}

func (p *parser) fetchCommand(kind CommandKind) Command {
	c := Command{Kind: kind, Count: 1}
	switch p.peek().key {
	case "prior", "first", "last", "absolute", "relative", "backward", "-":
		p.failUnsupported(p.peek().Span, "this direction is not supported: a cursor only moves forward")
	}
	if !p.accept("next") {
		p.accept("forward")
		if p.accept("all") {
			c.Count = AllRows
		} else if p.peek().kind == numberToken {
			c.Count = p.rowCount()
		}
	}
	if !p.accept("from") {
		p.accept("in")
	}
	c.Name = p.identifier()
	for _, option := range p.options() {
		if !strings.EqualFold(option.Name.Text, "timeout") {
			p.fail(option.Name.Span, "unknown option %s: expected timeout", option.Name.Text)
		}
		c.Timeout = option.Value.Text
	}
	return c
}

func (p *parser) rowCount() int64 {
	t := p.next()
	count, err := strconv.ParseInt(t.text, 10, 64)
	if err != nil {
		p.fail(t.Span, "syntax error at %q: expected a number of rows", t.text)
	}
	return count
}

func (p *parser) copyCommand() Command {
	c := Command{Kind: CopyCommand}
	if p.accept("(") {
		c.Inner = p.queryOrSubscription()
		p.expect(")")
	} else {
		c.Inner = &Command{Kind: StatementCommand, Statement: p.wholeTable()}
	}
	switch {
	case p.is("("):
		p.failUnsupported(p.peek().Span,
			"COPY with a list of columns is not supported; use COPY (SELECT …) TO STDOUT, or INSERT")
	case p.is("from"):
		p.failUnsupported(p.peek().Span, "COPY FROM is not supported; use INSERT")
	case p.is("to") && p.ahead(1).key != "stdout":
		p.failUnsupported(p.ahead(1).Span,
			`COPY to a file or a program is not supported; use TO STDOUT, or \copy in psql`)
	}
	p.expect("to")
	p.expect("stdout")
	p.accept("with")
	start := p.peek().Span
	if p.accept("(") {
		for more := true; more; more = p.accept(",") {
			p.copyOption(&c)
		}
		p.expect(")")
	}
	for !p.atCommandEnd() { // the older form, such as CSV HEADER
		p.copyOption(&c)
	}
	if c.Header && c.Format == CopyBinary {
		p.failUnsupported(start, "HEADER is not supported in the binary format")
	}
	return c
}

func (p *parser) copyOption(c *Command) {
	switch {
	case p.is("csv"), p.is("binary"), p.accept("format"):
		t := p.next()
		format, known := map[string]CopyFormat{
			"text": CopyText, "csv": CopyCSV, "binary": CopyBinary,
		}[strings.ToLower(t.text)]
		if !known {
			p.failUnsupported(t.Span, "this format of COPY is not supported: the formats are text, csv and binary")
		}
		c.Format = format
	case p.accept("header", "false"), p.accept("header", "off"):
		c.Header = false
	case p.accept("header", "true"), p.accept("header", "on"), p.accept("header"):
		c.Header = true
	default:
		p.failUnsupported(p.peek().Span, "this option of COPY is not supported: the options are FORMAT and HEADER")
	}
}
