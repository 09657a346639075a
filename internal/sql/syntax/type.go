package syntax

import (
	"slices"
	"strconv"
	"strings"
)

// typeName reads a type, such as numeric(10, 2), timestamp(3) with time zone or text[].
func (p *parser) typeName() Type {
	p.skipSystemSchema()
	t := Type{Name: p.name("a type")}
	if t.Quoted && t.Text == "char" { // the catalogs' type for codes, which is not char(1)
		t.Text = `"char"`
	}
	word := strings.ToLower(t.Text)
	switch word {
	case "double":
		p.accept("precision")
	case "character", "char":
		t.Text = "char"
		if p.accept("varying") {
			t.Text = "varchar"
		}
	case "bit":
		if p.accept("varying") {
			t.Text = "varbit"
		}
	}

	if word == "enum" && p.accept("(") {
		t.Labels = list(p, p.enumLabel)
		p.expect(")")
	} else if p.accept("(") {
		t.Modifiers = list(p, p.modifier)
		p.expect(")")
	}
	if word == "timestamp" || word == "time" {
		if p.accept("with", "time", "zone") {
			t.Text = word + "tz"
		} else {
			p.accept("without", "time", "zone")
		}
	}
	for p.accept("[", "]") {
		t.Array = true
	}
	t.Span = p.since(t.Start)
	return t
}

func (p *parser) enumLabel() string {
	if p.peek().kind != stringToken {
		p.unexpected("a label in single quotes")
	}
	return p.primary().Text
}

// modifier reads a length, a precision or a scale. A scale may be negative.
func (p *parser) modifier() int {
	negative := p.accept("-")
	n, err := strconv.Atoi(p.peek().text)
	if p.peek().kind != numberToken || err != nil {
		p.unexpected("an integer")
	}
	p.next()
	if negative {
		return -n
	}
	return n
}

func (p *parser) cast(start int, operand *Expr, to Type) *Expr {
	return &Expr{Span: p.since(start), Kind: Cast, Name: to.Name, Type: &to, Args: []*Expr{operand}}
}

// atLiteral reports whether a type and a string are ahead. Any word before a string counts as a type.
func (p *parser) atLiteral() bool {
	if p.peek().kind != wordToken || !p.atName() {
		return false
	}
	words := 1
	switch {
	case p.is("double", "precision"):
		words = 2
	case p.ahead(2).key == "time" && p.ahead(3).key == "zone" && (p.is("timestamp") || p.is("time")):
		if p.ahead(1).key != "at" { // a field named time or timestamp, before AT TIME ZONE
			words = 4
		}
	}
	return p.ahead(words).kind == stringToken
}

// literal reads a type and a string, such as TIMESTAMP '2026-01-01' or INTERVAL '5' MINUTE.
func (p *parser) literal() *Expr {
	to := p.typeName()
	text := p.primary()
	if strings.EqualFold(to.Text, "interval") &&
		slices.Contains([]string{"second", "minute", "hour", "day", "month", "year"}, p.peek().key) {
		text.Text += " " + p.next().key
	}
	return &Expr{Span: p.since(to.Start), Kind: Literal, Name: to.Name, Type: &to, Args: []*Expr{text}}
}
