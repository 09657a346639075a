package jsonpath

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf16"

	"ottla.dev/ottla/internal/text/java"
)

// maxBytes limits an expression, and with it the depth of the parser's recursion.
const maxBytes = 64 << 10

const (
	blanks        = " \t\r\n"
	operatorChars = "=!<>~"
	// delimiters end a name or a word.
	delimiters = blanks + operatorChars + "[](),&|"
)

// Compile parses an expression. One that does not start with $ is taken to start with "$.".
func Compile(expr string) (*Path, error) {
	if len(expr) > maxBytes {
		return nil, fmt.Errorf("the JSONPath is longer than %d bytes", maxBytes)
	}
	p := &parser{rest: strings.Trim(expr, blanks)}
	if !strings.HasPrefix(p.rest, "$") && !strings.HasPrefix(p.rest, "@") {
		p.rest = "$." + p.rest
	}
	path := p.path()
	if p.rest != "" {
		p.fail("expected . or [")
	}
	if p.err != nil {
		return nil, p.err
	}
	return path, nil
}

// parser keeps its first error and then has no more input, so that its callers need no checks.
type parser struct {
	rest string
	err  error
}

func (p *parser) fail(message string) {
	if p.err == nil {
		p.err = fmt.Errorf("invalid or unsupported JSONPath at %.30q: %s", p.rest, message)
	}
	p.rest = ""
}

// take consumes a prefix if the input has it.
func (p *parser) take(prefix string) (found bool) {
	p.rest, found = strings.CutPrefix(p.rest, prefix)
	return found
}

func (p *parser) skipBlanks() { p.rest = strings.TrimLeft(p.rest, blanks) }

// token is take after any blanks.
func (p *parser) token(prefix string) bool {
	p.skipBlanks()
	return p.take(prefix)
}

func (p *parser) expect(prefix string) {
	if !p.token(prefix) {
		p.fail("expected " + prefix)
	}
}

// startsWith reports whether the next character after any blanks is one of chars.
func (p *parser) startsWith(chars string) bool {
	p.skipBlanks()
	return p.rest != "" && strings.Contains(chars, p.rest[:1])
}

// until consumes the text before the first of the characters in ends.
func (p *parser) until(ends string) string {
	end := strings.IndexAny(p.rest, ends)
	if end < 0 {
		end = len(p.rest)
	}
	word := p.rest[:end]
	p.rest = p.rest[end:]
	return word
}

// path parses a path. The input starts with $ or @.
func (p *parser) path() *Path {
	path := &Path{relative: p.rest[0] == '@'}
	p.rest = p.rest[1:]
	for {
		var s step
		switch {
		case p.take(".."):
			s = step{kind: descendantStep, name: p.name()}
		case p.take("[") || p.take(".["):
			s = p.bracket()
		case p.take(".*"):
			s.kind = wildcardStep
		case p.take(".length()") || p.take(".size()"):
			if !path.Definite() {
				p.fail("length() needs a path to one array; use the operator size or empty")
			}
			s.kind = lengthStep
		case p.take("."):
			s.name = p.name()
		default:
			return path
		}
		path.steps = append(path.steps, s)
	}
}

func (p *parser) name() string {
	name := p.until(delimiters + ".")
	if name == "" || name == "*" {
		p.fail("expected the name of a field")
	} else if strings.HasPrefix(p.rest, "(") {
		p.fail("the only function is length()")
	}
	return name
}

// bracket parses what follows [.
func (p *parser) bracket() (s step) {
	switch {
	case p.token("*"):
		s.kind = wildcardStep
	case p.token("?"):
		p.expect("(")
		s = step{kind: filterStep, test: p.or()}
		p.expect(")")
	case p.startsWith(`'"`):
		s.name = p.quoted()
	default:
		index, err := strconv.Atoi(p.until(delimiters))
		if err != nil {
			p.fail("expected a name in quotes, an index, * or a filter; slices are not supported")
		}
		s = step{kind: indexStep, index: index}
	}
	p.expect("]")
	return s
}

// quoted parses a string. The input starts with its quote.
func (p *parser) quoted() string {
	quote := p.rest[:1]
	p.rest = p.rest[1:]
	var units []uint16 // an escape sequence can be half of a character
	for {
		units = append(units, utf16.Encode([]rune(p.until(quote+`\`)))...)
		switch {
		case p.take(quote):
			return string(utf16.Decode(units))
		case len(p.rest) < 2:
			p.fail("a string is not closed")
			return ""
		}
		units = append(units, p.escape()...)
	}
}

// escape parses a backslash and what follows it. It leaves a character that stands for itself in the
// input, unless that would end the string or start another sequence.
func (p *parser) escape() []uint16 {
	const (
		letters  = `bfnrt\'"`
		meanings = "\b\f\n\r\t\\'\""
		digits   = 4
	)
	p.rest = p.rest[1:]
	if i := strings.IndexByte(letters, p.rest[0]); i >= 0 {
		p.rest = p.rest[1:]
		return []uint16{uint16(meanings[i])}
	}
	if !p.take("u") {
		return nil
	}
	unit, err := strconv.ParseUint(p.rest[:min(digits, len(p.rest))], 16, 16)
	if err != nil || len(p.rest) < digits {
		p.fail("expected four hexadecimal digits")
		return nil
	}
	p.rest = p.rest[digits:]
	return []uint16{uint16(unit)}
}

func (p *parser) or() condition {
	left := p.and()
	if !p.token("||") {
		return left
	}
	right := p.or()
	return func(current, root any) bool { return left(current, root) || right(current, root) }
}

func (p *parser) and() condition {
	left := p.term()
	if !p.token("&&") {
		return left
	}
	right := p.and()
	return func(current, root any) bool { return left(current, root) && right(current, root) }
}

func (p *parser) term() condition {
	switch {
	case p.token("!"):
		// After a path with !, no operator may follow: Java would ignore the ! in "!@.a == 1".
		var inner condition
		if p.startsWith("$@") {
			inner = p.exists(p.path())
		} else {
			inner = p.term()
		}
		return func(current, root any) bool { return !inner(current, root) }
	case p.token("("):
		inner := p.or()
		p.expect(")")
		return inner
	case !p.startsWith("$@"):
		return p.comparison(p.operand())
	}
	path := p.path()
	if p.startsWith(")&|") {
		return p.exists(path)
	}
	return p.comparison(path.operand)
}

func (p *parser) exists(path *Path) condition {
	if !path.Definite() { // in Java, such a test is true even if nothing is selected
		p.fail(`a path with a filter, * or .. needs an operator, such as "empty false"`)
	}
	return func(current, root any) bool {
		_, err := path.read(current, root)
		return err == nil
	}
}

func (p *Path) operand(current, root any) any {
	v, err := p.read(current, root)
	if err != nil {
		return undefined{}
	}
	return v
}

// comparison parses the operator and the right side.
func (p *parser) comparison(left operand) condition {
	if p.token("=~") {
		pattern := p.pattern()
		return func(current, root any) bool { return matches(pattern, left(current, root)) }
	}
	after := strings.TrimLeft(p.rest, operatorChars)
	name := p.rest[:len(p.rest)-len(after)]
	p.rest = after
	if name == "" {
		name = p.until(delimiters)
	}
	op := operatorNamed(name)
	if op == nil {
		p.fail(fmt.Sprintf("unknown operator %.20q", name))
	}
	right := p.operand()
	return func(current, root any) bool { return op(left(current, root), right(current, root)) }
}

func (p *parser) operand() operand {
	if p.startsWith("$@") {
		return p.path().operand
	}
	v := p.literal()
	return func(_, _ any) any { return v }
}

func (p *parser) literal() any {
	if p.startsWith(`'"`) {
		return p.quoted()
	}
	if p.take("[") {
		return p.list()
	}
	word := p.until(delimiters)
	switch word {
	case "null":
		return nil
	case "true", "false":
		return word == "true"
	}
	n, ok := parseNumber(word)
	if !ok {
		p.rest = word + p.rest
		p.fail("expected a path, a string in quotes, a number, true, false, null or a list")
	}
	return n
}

// list parses what follows [.
func (p *parser) list() []any {
	elements := []any{}
	if p.token("]") {
		return elements
	}
	for more := true; more; more = p.token(",") {
		elements = append(elements, p.literal())
	}
	p.expect("]")
	return elements
}

// pattern parses /EXPRESSION/FLAGS.
func (p *parser) pattern() *regexp.Regexp {
	p.expect("/")
	end := 0
	for end < len(p.rest) && p.rest[end] != '/' {
		if p.rest[end] == '\\' {
			end++
		}
		end++
	}
	expr := p.rest[:min(end, len(p.rest))]
	p.rest = p.rest[len(expr):]
	p.expect("/")
	if flags := p.until(delimiters); strings.Trim(flags, "ims") != "" {
		p.fail("the flags of a regular expression can be i, m and s")
	} else if flags != "" {
		expr = "(?" + flags + ")" + expr
	}
	pattern, err := java.Pattern(expr)
	if err != nil {
		p.fail(err.Error())
	}
	return pattern
}
