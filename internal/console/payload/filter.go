package payload

import (
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/decode"
)

const maxFilterBytes = 2000

// The longest texts of a number and of its exponent. A big.Rat holds all digits, so a record with
// 1e999999 would otherwise make each comparison slow.
const (
	maxNumberBytes   = 400
	maxExponentBytes = 4
)

// Message is a decoded record.
type Message struct {
	Key, Value Payload
	Headers    []Header

	key, value *Tree // parsed at the first use of a field
}

// Header is a decoded header.
type Header struct {
	Name string
	Payload
}

// Message decodes a record. The format applies to its value, and Hex, Decoded and IntegerKey also to its key.
func (d *Decoder) Message(r *kgo.Record, format Format) *Message {
	keyFormat := Auto
	if format == Hex || format == Decoded || format == IntegerKey {
		keyFormat = format
	}
	m := &Message{
		Key:   d.Decode(r, decode.KeyPart, keyFormat),
		Value: d.Decode(r, decode.ValuePart, format),
	}
	var headers Decoder // without a registry, so that headers cause no lookups
	for _, h := range r.Headers {
		p := headers.Decode(&kgo.Record{Value: h.Value}, decode.ValuePart, Auto)
		m.Headers = append(m.Headers, Header{h.Key, p})
	}
	return m
}

// IsField reports whether name is key, value, key.PATH, value.PATH or header.NAME.
func IsField(name string) bool {
	root, _, nested := strings.Cut(name, ".")
	return root == "key" || root == "value" || root == "header" && nested
}

// Field returns the values of a field: none if it is missing, and several for a repeated header.
func (m *Message) Field(name string) (values []string) {
	root, path, nested := strings.Cut(name, ".")
	p := m.Value
	tree := &m.value
	switch root {
	case "header":
		for _, h := range m.Headers {
			if h.Name == path {
				values = append(values, h.text())
			}
		}
		return values
	case "key":
		p = m.Key
		tree = &m.key
	}
	if !nested {
		return []string{p.text()}
	}
	if *tree == nil {
		*tree = p.Tree()
	}
	if found := (*tree).Find(path); found != nil {
		return []string{found.String()}
	}
	return nil
}

func (p Payload) text() string {
	if p.Raw == nil {
		return "null"
	}
	return p.Text
}

// Filter is conditions that must all hold.
type Filter []condition

type condition struct {
	field, op, operand string   // without a field, the operand is text to find anywhere
	number             *big.Rat // the operand, if it is a number; values are then compared as numbers
}

// ParseFilter parses conditions that are separated by spaces. A condition is text, or a field, one of
// = != ~ < <= > >=, and a value. Text, fields and values may be in double quotes.
func ParseFilter(text string) (f Filter, err error) {
	if len(text) > maxFilterBytes {
		return nil, fmt.Errorf("the filter is too long: the limit is %d bytes", maxFilterBytes)
	}
	for text = strings.TrimSpace(text); text != ""; text = strings.TrimSpace(text) {
		var c condition

		// Operators of two characters come first. If there is no field and operator, text is unchanged,
		// and its first word is the text to find.
		field, rest := word(text, " =!~<>")
		for _, op := range []string{"!=", "<=", ">=", "=", "~", "<", ">"} {
			if after, ok := strings.CutPrefix(strings.TrimLeft(rest, " "), op); ok && IsField(field) {
				c.field = field
				c.op = op
				text = strings.TrimLeft(after, " ")
				break
			}
		}
		c.operand, text = word(text, " ")
		if c.field == "" || c.op == "~" {
			c.operand = strings.ToLower(c.operand)
		}
		c.number = number(c.operand)
		f = append(f, c)
	}
	return f, nil
}

// word cuts off a quoted string that one of the stops follows, or else the text up to the first stop.
func word(text, stops string) (w, rest string) {
	if quoted, err := strconv.QuotedPrefix(text); err == nil && text[0] == '"' {
		if rest = text[len(quoted):]; rest == "" || strings.ContainsAny(rest[:1], stops) {
			w, _ = strconv.Unquote(quoted)
			return w, rest
		}
	}
	if i := strings.IndexAny(text, stops); i >= 0 {
		return text[:i], text[i:]
	}
	return text, ""
}

// Equals returns the condition that a field has a value.
func Equals(field, value string) string {
	quote := func(s string) string {
		if q := strconv.Quote(s); s == "" || strings.ContainsAny(s, " =!~<>") || q[1:len(q)-1] != s {
			return q
		}
		return s
	}
	return quote(field) + "=" + quote(value)
}

// number parses a decimal number exactly. It returns nil for other text, and for huge exponents.
func number(text string) *big.Rat {
	_, exponent, _ := strings.Cut(strings.ToLower(text), "e")
	if len(text) > maxNumberBytes || len(exponent) > maxExponentBytes || strings.Trim(text, "+-.0123456789eE") != "" {
		return nil
	}
	n, _ := new(big.Rat).SetString(text)
	return n
}

// Match reports whether a message meets all conditions.
func (f Filter) Match(m *Message) bool {
	for _, c := range f {
		var ok bool
		switch {
		case c.field == "":
			ok = c.holds(m.Key.Text) || c.holds(m.Value.Text) ||
				slices.ContainsFunc(m.Headers, func(h Header) bool { return c.holds(h.Name) || c.holds(h.Text) })
		case c.op == "!=":
			// No value may be equal, so a record without the field matches.
			ok = !slices.ContainsFunc(m.Field(c.field), c.holds)
		default:
			ok = slices.ContainsFunc(m.Field(c.field), c.holds)
		}
		if !ok {
			return false
		}
	}
	return true
}

// holds applies the condition to one value. For !=, it reports equality.
func (c condition) holds(value string) bool {
	if c.field == "" || c.op == "~" {
		return strings.Contains(strings.ToLower(value), c.operand)
	}
	order := strings.Compare(value, c.operand)
	if c.number != nil {
		n := number(value)
		if n == nil {
			return false
		}
		order = n.Cmp(c.number)
	}
	return order == 0 && strings.Contains(c.op, "=") || order < 0 && c.op[0] == '<' || order > 0 && c.op[0] == '>'
}
