package syntax

import (
	"errors"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"ottla.dev/ottla/internal/data/sqlstate"
)

type tokenKind int

const (
	endToken    tokenKind = iota // the end of the text
	wordToken                    // a keyword or an unquoted name
	quotedToken                  // a name in double quotes
	stringToken                  // text in single quotes
	numberToken
	symbolToken
	paramToken // such as $1
)

type token struct {
	Span
	kind tokenKind
	text string // without quotes
	key  string // a word in lower case, or a symbol; otherwise ""
}

// symbols has each symbol before its prefixes, and starts with the symbols of long lists.
var symbols = strings.Fields(`, ( ) !~~* ->> #>> !~* !~~ ~~* ~~ -> #> #- :: <= >= <> != || !~ ~* @> <@ ?| ?& &&
	<< >> ~ = < > + - * / % ^ & | # ? [ ] . ; :`)

// reserved lists the words that need quotes to be a name, except after a dot or AS.
var reserved = strings.Fields(`all and as asc between case cast cross desc distinct else end except false fetch
	for from full group having ilike in inner intersect into is join lateral left like limit natural not null
	offset on or order outer right select then true union using when where window with`)

// IsPlainName reports whether a name can be written without quotes.
func IsPlainName(name string) bool {
	return name != "" && wordLength(name) == len(name) && !slices.Contains(reserved, strings.ToLower(name))
}

// Quote returns a name as a query must spell it.
func Quote(name string) string {
	if IsPlainName(name) {
		return name
	}
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}

// wordLength returns the length of the word at the start of s. A word starts with a letter or an underscore,
// and may continue with digits, combining marks and $ too.
func wordLength(s string) int {
	for i, r := range s {
		if r != '_' && !unicode.IsLetter(r) && (i == 0 || r != '$' && !unicode.IsDigit(r) && !unicode.IsMark(r)) {
			return i
		}
	}
	return len(s)
}

// lex returns the tokens of a text, the last of which is an endToken. After an error, open reports
// whether the text only lacks the end of a string, name or comment.
func lex(source string) (tokens []token, open bool, err error) {
	return lexUntil(source, 0, func([]token) bool { return false })
}

// lexUntil is lex from a place on. It ends early once done is true for the tokens so far.
func lexUntil(source string, at int, done func([]token) bool) (tokens []token, open bool, err error) {
	open, err = scan(source, at, func(t token) bool {
		if len(tokens) == cap(tokens) { // append grows a long slice by a quarter, which allocates five times its size
			tokens = slices.Grow(tokens, len(tokens))
		}
		tokens = append(tokens, t)
		return len(tokens) <= MaxTokens && !done(tokens)
	})
	if len(tokens) > MaxTokens {
		err = CodedErrorf(sqlstate.ProgramLimitExceeded, source, tokens[MaxTokens].Span,
			"query too long: the limit is %d words, values and symbols; split its list", MaxTokens)
	}
	if err != nil {
		return nil, open, err
	}
	// The end token lies directly after the last token, so that an error points there and not at trailing space.
	end := 0
	if len(tokens) > 0 {
		end = tokens[len(tokens)-1].End
	}
	return append(tokens, token{Span: Span{end, end}}), false, nil
}

// scan passes the tokens from a place on to yield, until that returns false. Its results are as for lex.
func scan(source string, at int, yield func(token) bool) (open bool, err error) {
	for {
		rest := strings.TrimLeftFunc(source[at:], unicode.IsSpace)
		at = len(source) - len(rest)
		t := token{}
		n := 0
		switch {
		case rest == "":
			return false, nil
		case strings.HasPrefix(rest, "--"):
			if n = strings.IndexAny(rest, "\r\n"); n < 0 {
				n = len(rest)
			}
			at += n
			continue
		case strings.HasPrefix(rest, "/*"):
			if n = commentLength(rest); n < 0 {
				return true, Errorf(source, Span{at, at + 2}, "syntax error: unterminated comment")
			}
			at += n
			continue
		case strings.HasPrefix(rest, "E'") || strings.HasPrefix(rest, "e'"):
			t, n, err = escapeString(rest)
			if err != nil {
				return errors.Is(err, errUnterminated), Errorf(source, Span{at, at + n}, "syntax error: %v", err)
			}
		case rest[0] == '\'' || rest[0] == '"' || dollarQuote(rest) != "":
			if t, n = quoted(rest); n < 0 {
				return true, Errorf(source, Span{at, len(source)}, "syntax error: unterminated quotes in %.30s",
					rest)
			}
			if t.kind == quotedToken && t.text == "" {
				return false, Errorf(source, Span{at, at + n},
					`syntax error at "": a name cannot be empty; text is written in single quotes`)
			}
		default:
			if t, n = unquoted(rest); n == 0 {
				r, size := utf8.DecodeRuneInString(rest)
				return false, Errorf(source, Span{at, at + size},
					"syntax error at %q%s", string(r), characterHint(r))
			}
			if junk := wordLength(rest[n:]); t.kind == numberToken && junk > 0 {
				return false, Errorf(source, Span{at, at + n + junk},
					"syntax error at %q: a name that starts with a digit needs double quotes", rest[:n+junk])
			}
		}
		t.Span = Span{at, at + n}
		if !yield(t) {
			return false, nil
		}
		at += n
	}
}

func characterHint(r rune) string {
	if strings.ContainsRune("`‘’“”", r) {
		return `: names are quoted with ", and text with '`
	}
	if r == '@' {
		return ": a name with this character needs double quotes"
	}
	return ""
}

// commentLength returns the length of a block comment, which may contain others, or -1.
func commentLength(s string) int {
	for i, depth := 0, 0; i+1 < len(s); i++ {
		switch s[i : i+2] {
		case "/*":
			depth++
			i++
		case "*/":
			depth--
			i++
			if depth == 0 {
				return i + 1
			}
		}
	}
	return -1
}

// quoted reads a string or a quoted name, in which a doubled quote stands for one, or text between dollar quotes.
// The length is -1 if the closing quote is missing.
func quoted(s string) (t token, length int) {
	t.kind = stringToken
	if quote := dollarQuote(s); quote != "" {
		text, _, closed := strings.Cut(s[len(quote):], quote)
		if !closed {
			return t, -1
		}
		t.text = text
		return t, len(text) + 2*len(quote)
	}
	quote := s[:1]
	if quote == `"` {
		t.kind = quotedToken
	}
	for i := 1; i < len(s); i++ {
		if s[i] != s[0] {
			continue
		}
		if i++; i == len(s) || s[i] != s[0] {
			t.text = strings.ReplaceAll(s[1:i-1], quote+quote, quote)
			return t, i
		}
	}
	return t, -1
}

// dollarQuote returns the $$ or $tag$ at the start of s, or "".
func dollarQuote(s string) string {
	rest, found := strings.CutPrefix(s, "$")
	if !found {
		return ""
	}
	tag, _, closed := strings.Cut(rest, "$")
	if !closed || wordLength(tag) != len(tag) {
		return ""
	}
	return s[:len(tag)+len("$$")]
}

// unquoted reads a word, a number, a parameter or a symbol. The length is 0 if s starts with none of them.
func unquoted(s string) (t token, length int) {
	if n := wordLength(s); n > 0 {
		return token{kind: wordToken, text: s[:n], key: strings.ToLower(s[:n])}, n
	}
	if n := numberLength(s); n > 0 {
		return token{kind: numberToken, text: s[:n]}, n
	}
	if n := paramLength(s); n > 0 {
		return token{kind: paramToken, text: s[:n]}, n
	}
	for _, symbol := range symbols {
		if strings.HasPrefix(s, symbol) {
			return token{kind: symbolToken, text: symbol, key: symbol}, len(symbol)
		}
	}
	return t, 0
}

// numberLength returns the length of the number at the start of s, such as 1, 1., .5 or 1e-3, or 0.
func numberLength(s string) int {
	// digits returns where the digits that start at from end.
	digits := func(from int) int { return len(s) - len(strings.TrimLeft(s[from:], "0123456789")) }
	n := digits(0)
	if n < len(s) && s[n] == '.' && (n > 0 || digits(1) > 1) {
		n = digits(n + 1)
	}
	if n > 0 && n+1 < len(s) && (s[n] == 'e' || s[n] == 'E') {
		exponent := n + 1
		if s[exponent] == '+' || s[exponent] == '-' {
			exponent++
		}
		if end := digits(exponent); end > exponent {
			return end
		}
	}
	return n
}

// Complete reports whether a prompt has read enough: the text is blank, ends with a semicolon, or has
// a fault that more text cannot repair.
func Complete(source string) bool {
	tokens, open, err := lex(source)
	if err != nil {
		return !open
	}
	return len(tokens) == 1 || tokens[len(tokens)-2].key == ";"
}
