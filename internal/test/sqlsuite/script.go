package sqlsuite

import (
	"regexp"
	"slices"
	"strings"
)

// token is a word in lower case, a quoted name without its quotes, a string with them, or any other character.
type token struct {
	text  string
	at    int // in the statement
	depth int // of parentheses
}

// statement is SQL without its semicolon, or a line that starts with a backslash.
type statement struct {
	text   string
	line   int
	tokens []token
}

// script splits a file as psql does. It does not use Ottla's lexer, which is under test.
type script struct {
	text string
	at   int
	// backslashes means that they escape in every string, as with standard_conforming_strings off.
	backslashes bool
}

var (
	word        = regexp.MustCompile(`^[\pL\pN_][\pL\pN_$]*`)
	dollarQuote = regexp.MustCompile(`^\$([\pL_][\pL\pN_]*)?\$`)
)

// next returns the next statement, or false at the end of the file.
func (s *script) next() (st statement, ok bool) {
	start := 0
	depth := 0
	for s.skipSpace(); s.at < len(s.text); s.skipSpace() {
		if len(st.tokens) == 0 {
			start = s.at
			st.line = 1 + strings.Count(s.text[:start], "\n")
		}
		switch c := s.text[s.at]; {
		case c == '\\' && len(st.tokens) == 0:
			st.text = s.through("\n")
			return st, true
		case c == '\\': // a command such as \gset ends the statement
			return st, true
		case c == ';' && depth <= 0:
			s.at++
			if len(st.tokens) > 0 {
				return st, true
			}
			continue
		case c == '(':
			depth++
		case c == ')':
			depth--
		}
		at := s.at - start
		st.tokens = append(st.tokens, token{text: s.token(), at: at, depth: depth})
		st.text = s.text[start:s.at]
	}
	return st, len(st.tokens) > 0
}

// through returns the text before the next end, and continues after it.
func (s *script) through(end string) string {
	before, _, _ := strings.Cut(s.text[s.at:], end)
	s.at = min(s.at+len(before)+len(end), len(s.text))
	return before
}

// copyData returns the lines that follow a COPY FROM STDIN.
func (s *script) copyData() string {
	var data strings.Builder
	s.through("\n")
	for s.at < len(s.text) {
		line := s.through("\n")
		if line == `\.` {
			break
		}
		data.WriteString(line + "\n")
	}
	return data.String()
}

func (s *script) skipSpace() {
	comments := 0
	for s.at < len(s.text) {
		switch rest := s.text[s.at:]; {
		case strings.HasPrefix(rest, "/*"):
			comments++
			s.at += 2
		case comments > 0 && strings.HasPrefix(rest, "*/"):
			comments--
			s.at += 2
		case comments > 0, rest[0] <= ' ':
			s.at++
		case strings.HasPrefix(rest, "--"):
			s.through("\n")
		default:
			return
		}
	}
}

func (s *script) token() string {
	start := s.at
	rest := s.text[start:]
	switch {
	case rest[0] == '"':
		s.at++
		return s.through(`"`)
	case rest[0] == '\'':
		s.skipString(s.backslashes)
	case strings.HasPrefix(rest, "E'"), strings.HasPrefix(rest, "e'"):
		s.at++
		s.skipString(true)
	case dollarQuote.MatchString(rest):
		quote := dollarQuote.FindString(rest)
		s.at += len(quote)
		s.through(quote)
	default:
		s.at += max(len(word.FindString(rest)), 1)
		return strings.ToLower(s.text[start:s.at])
	}
	return s.text[start:s.at]
}

func (s *script) skipString(backslashes bool) {
	for s.at++; s.at < len(s.text); s.at++ {
		rest := s.text[s.at:]
		if strings.HasPrefix(rest, "''") || backslashes && rest[0] == '\\' {
			s.at++
		} else if rest[0] == '\'' {
			break
		}
	}
	s.at = min(s.at+1, len(s.text))
}

// isQuery reports whether the statement returns rows and changes nothing.
func (st statement) isQuery() bool {
	if len(st.tokens) == 0 || !slices.Contains([]string{"select", "with", "values", "table", "("}, st.tokens[0].text) {
		return false
	}
	for i, t := range st.tokens[1:] {
		locks := st.tokens[i].text == "for" || st.tokens[i].text == "key"
		if t.text == "into" || t.text == "update" && !locks || t.text == "from" && st.tokens[i].text == "delete" {
			return false
		}
	}
	return true
}

// orderEnd returns where the list of the outermost ORDER BY ends, or -1 if there is none.
func (st statement) orderEnd() int {
	ordered := false
	for _, t := range st.tokens {
		switch {
		case t.depth > 0:
		case t.text == "order":
			ordered = true
		case ordered && slices.Contains([]string{"limit", "offset", "fetch", "for"}, t.text):
			return t.at
		}
	}
	if !ordered {
		return -1
	}
	return len(st.text)
}
