package filter

import (
	"strconv"
	"strings"
	"unicode"

	"ottla.dev/ottla/internal/sql/syntax"
)

// This file recognizes the words, strings and fields at the start of a text.

func trimSpace(text string) string { return strings.TrimLeftFunc(text, unicode.IsSpace) }

func startsWithAny(text, chars string) bool { return strings.IndexAny(text, chars) == 0 }

func isNameRune(r rune) bool {
	return r == '_' || r == '$' || r == '@' || unicode.IsLetter(r) || unicode.IsDigit(r) || unicode.IsMark(r)
}

// cutName cuts off letters, digits and underscores.
func cutName(text string) (name, rest string) {
	rest = strings.TrimLeftFunc(text, isNameRune)
	return text[:len(text)-len(rest)], rest
}

// cutKeyword cuts off a word in any case, and the space after it. It returns text if that starts otherwise.
func cutKeyword(text, keyword string) (rest string, ok bool) {
	name, rest := cutName(text)
	standsAlone := rest == "" || trimSpace(rest) != rest || startsWithAny(rest, `('"`)
	if !standsAlone || !strings.EqualFold(name, keyword) {
		return text, false
	}
	return trimSpace(rest), true
}

func cutConnective(text, word, symbol string) (rest string, ok bool) {
	if rest, ok := strings.CutPrefix(text, symbol); ok {
		return trimSpace(rest), true
	}
	return cutKeyword(text, word)
}

// startsConnective reports whether text starts with AND or OR, in either spelling.
func startsConnective(text string) bool {
	_, isAnd := cutConnective(text, "and", "&&")
	_, isOr := cutConnective(text, "or", "||")
	return isAnd || isOr
}

// cutQuoted cuts off a string: in double quotes with backslash escapes, or in single quotes as in SQL.
func cutQuoted(text string) (content, rest string, ok bool) {
	if !startsWithAny(text, `"'`) {
		return "", text, false
	}
	quote := text[:1]
	if prefix, err := strconv.QuotedPrefix(text); err == nil && quote == `"` {
		content, err = strconv.Unquote(prefix)
		return content, text[len(prefix):], err == nil
	}
	// Double quotes get here if a backslash starts no escape, as in "C:\data".
	for rest = text[1:]; ; rest = rest[1:] {
		part, after, closed := strings.Cut(rest, quote)
		if !closed {
			return "", text, false
		}
		content += part
		rest = after
		if !strings.HasPrefix(rest, quote) {
			return content, rest, true
		}
		content += quote
	}
}

// afterParenthesis returns what follows the parenthesis that text starts with, or "" if that is not closed.
func afterParenthesis(text string) string {
	for open := 0; text != ""; {
		if _, rest, ok := cutQuoted(text); ok {
			text = rest
			continue
		}
		switch text[0] {
		case '(':
			open++
		case ')':
			open--
		}
		text = text[1:]
		if open == 0 {
			return trimSpace(text)
		}
	}
	return ""
}

// path is a field as it was written.
type path struct {
	names []string
	// rooted means that the first name is a root such as value. Otherwise the path is inside the value, if it is a
	// field at all.
	rooted bool
}

// cutPath cuts off names that are joined by dots, or written as ["name"]. Besides letters and digits, a name after a
// root may contain the characters for which extra is true.
func cutPath(text string, extra func(rest string) bool) (p path, rest string) {
	first, rest := cutName(text)
	if first == "" || unicode.IsDigit(rune(first[0])) {
		return p, text
	}
	p.names = []string{first}
	p.rooted = rootOf(first) != ""
	for startsWithAny(rest, ".[") {
		name, after, quoted := cutQuoted(rest[1:])
		if rest[0] == '[' {
			if !quoted || !strings.HasPrefix(after, "]") {
				break
			}
			after = after[1:]
		} else if !quoted {
			_, after = cutName(after)
			for p.rooted && after != "" && extra(after) {
				_, after = cutName(after[1:])
			}
			name = rest[1 : len(rest)-len(after)]
		}
		if name == "" {
			break
		}
		p.names = append(p.names, name)
		rest = after
	}
	return p, rest
}

// inShortName reports whether the first byte of text continues a name in a short form, where little else can follow.
func inShortName(text string) bool {
	isOperator := strings.HasPrefix(text, "->") || strings.HasPrefix(text, "::") || trimSpace(text) != text
	return !isOperator && !startsWithAny(text, `.=!~<>()[]+*%&|,'"`)
}

// inSQLName reports whether text starts with a hyphen inside a name such as trace-id, and not with a subtraction.
func inSQLName(text string) bool {
	next, _ := cutName(text[1:])
	return text[0] == '-' && next != "" && !unicode.IsDigit(rune(next[0])) && rootOf(next) == ""
}

// isNested reports whether the path is certainly a field, and not a word such as "key".
func (p path) isNested() bool {
	return p.rooted && (len(p.names) > 1 || strings.HasPrefix(p.names[0], "_"))
}

// sql returns the path as SQL spells it.
func (p path) sql() string {
	names := p.names
	text := valueRoot
	if p.rooted {
		text = rootOf(names[0])
		names = names[1:]
	}
	for _, name := range names {
		text += "." + syntax.Quote(name)
	}
	return text
}

func sqlString(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }
