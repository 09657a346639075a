package sql

import (
	"math"
	"regexp"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/value"
)

// maxText limits the text that an expression builds, because nested calls can multiply its length.
const maxText = 64 << 20

func lookupText(name string) (function, bool) {
	switch name {
	case "length", "char_length":
		return function{"t", 0, func(a []value.Value) (value.Value, error) {
			return value.Int(int64(utf8.RuneCountInString(a[0].S))), nil
		}}, true
	case "lower":
		return function{"t", 0, func(a []value.Value) (value.Value, error) {
			return value.String(strings.ToLower(a[0].S)), nil
		}}, true
	case "upper":
		return function{"t", 0, func(a []value.Value) (value.Value, error) {
			return value.String(strings.ToUpper(a[0].S)), nil
		}}, true
	case "trim", "btrim":
		return function{"tt", 1, trim(strings.Trim)}, true
	case "ltrim":
		return function{"tt", 1, trim(strings.TrimLeft)}, true
	case "rtrim":
		return function{"tt", 1, trim(strings.TrimRight)}, true
	case "substring", "substr":
		return function{"tai", 1, substring()}, true
	case "replace":
		return function{"ttt", 0, replace}, true
	case "split_part":
		return function{"tti", 0, splitPart}, true
	case "string_to_array":
		return function{"tt", 0, stringToArray}, true
	case "regexp_match":
		return function{"tss", 1, regexpMatch()}, true
	case "~", "!~", "~*", "!~*":
		return function{"ts", 0, regexpOperator(name)}, true
	case "like", "ilike":
		return function{"tss", 1, like(name == "ilike")}, true
	case "||":
		return function{"aa", 0, concatenate}, true
	}
	return function{}, false
}

func concatenate(a []value.Value) (value.Value, error) {
	if a[0].Kind != value.Text && a[1].Kind != value.Text {
		return value.Value{}, errKind
	}
	left, _ := value.Cast(a[0], value.Text)
	right, _ := value.Cast(a[1], value.Text)
	if len(left.S)+len(right.S) > maxText {
		return value.Value{}, errOverflow
	}
	return value.String(left.S + right.S), nil
}

func trim(f func(s, characters string) string) implementation {
	return func(a []value.Value) (value.Value, error) {
		if len(a) == 1 {
			return value.String(f(a[0].S, " ")), nil
		}
		return value.String(f(a[0].S, a[1].S)), nil
	}
}

func replace(a []value.Value) (value.Value, error) {
	s := a[0].S
	old := a[1].S
	with := a[2].S
	if old == "" {
		return a[0], nil
	}
	if len(with) > len(old) && len(s)+strings.Count(s, old)*(len(with)-len(old)) > maxText {
		return value.Value{}, errOverflow
	}
	return value.String(strings.ReplaceAll(s, old, with)), nil
}

// substring takes a start and a count in characters, or a pattern.
func substring() implementation {
	compile := cached(compileRegexp)
	return func(a []value.Value) (value.Value, error) {
		if a[1].Kind == value.Text && len(a) == 2 {
			re, err := compile(a[1].S)
			if err != nil {
				return value.Value{}, err
			}
			if groups := submatches(re, a[0].S); groups != nil {
				return groups[0], nil
			}
			return value.Value{}, nil
		}
		start, ok := convert(a[1], 'i')
		if !ok {
			return value.Value{}, errKind
		}
		end := int64(math.MaxInt64)
		if len(a) == 3 {
			if a[2].N < 0 {
				return value.Value{}, settingError("negative length")
			}
			end = engine.Add(start.N, a[2].N)
		}
		// As in PostgreSQL, positions before 1 count towards the length but select nothing.
		first := max(start.N, 1)
		s := a[0].S[byteOffset(a[0].S, first-1):]
		return value.String(s[:byteOffset(s, max(end, first)-first)]), nil
	}
}

// byteOffset returns the length of the first n characters.
func byteOffset(s string, n int64) int {
	for i := range s {
		if n--; n < 0 {
			return i
		}
	}
	return len(s)
}

func splitText(s, separator string) []string {
	switch {
	case s == "":
		return nil
	case separator == "":
		return []string{s}
	}
	return strings.Split(s, separator)
}

func splitPart(a []value.Value) (value.Value, error) {
	parts := splitText(a[0].S, a[1].S)
	n := a[2].N
	if n == 0 {
		return value.Value{}, settingError("invalid field position 0")
	}
	if n < 0 {
		n += int64(len(parts)) + 1
	}
	if n < 1 || n > int64(len(parts)) {
		return value.String(""), nil
	}
	return value.String(parts[n-1]), nil
}

func stringToArray(a []value.Value) (value.Value, error) {
	return array(splitText(a[0].S, a[1].S), value.AppendQuoted), nil
}

func array[T any](elements []T, appendJSON func([]byte, T) []byte) value.Value {
	text := []byte{'['}
	for i, e := range elements {
		if i > 0 {
			text = append(text, ',')
		}
		text = appendJSON(text, e)
	}
	return value.Value{Kind: value.Array, S: string(append(text, ']'))}
}

// compileRegexp lets a dot match a newline, as PostgreSQL does.
func compileRegexp(pattern string) (*regexp.Regexp, error) {
	re, err := regexp.Compile("(?s)" + pattern)
	if err != nil {
		return nil, settingErrorf("invalid pattern: %.200s",
			strings.Replace(strings.TrimPrefix(err.Error(), "error parsing regexp: "), "(?s)", "", 1))
	}
	return re, nil
}

// submatches returns the groups of the first match, or the whole match if the pattern has none.
func submatches(re *regexp.Regexp, s string) (groups []value.Value) {
	at := re.FindStringSubmatchIndex(s)
	if len(at) > 2 { // skip the bounds of the whole match
		at = at[2:]
	}
	for ; len(at) > 0; at = at[2:] {
		groups = append(groups, value.Value{})
		if at[0] >= 0 { // a group that took no part in the match stays NULL
			groups[len(groups)-1] = value.String(s[at[0]:at[1]])
		}
	}
	return groups
}

func regexpMatch() implementation {
	compile := cached(compileRegexp)
	return func(a []value.Value) (value.Value, error) {
		pattern := a[1].S
		if len(a) == 3 && a[2].S != "" {
			if a[2].S != "i" {
				return value.Value{}, settingErrorf("unsupported flags %.20q: the only flag is i", a[2].S)
			}
			pattern = "(?i)" + pattern
		}
		re, err := compile(pattern)
		if err != nil {
			return value.Value{}, err
		}
		if groups := submatches(re, a[0].S); groups != nil {
			return array(groups, value.AppendJSON), nil
		}
		return value.Value{}, nil
	}
}

func regexpOperator(op string) implementation {
	compile := cached(func(pattern string) (*regexp.Regexp, error) {
		if strings.HasSuffix(op, "*") {
			pattern = "(?i)" + pattern
		}
		return compileRegexp(pattern)
	})
	return func(a []value.Value) (value.Value, error) {
		re, err := compile(a[1].S)
		if err != nil {
			return value.Value{}, err
		}
		return value.Bool(re.MatchString(a[0].S) != (op[0] == '!')), nil
	}
}

// The wildcards in a compiled LIKE pattern: bytes that do not occur in UTF-8.
const (
	anyText      = 0xff
	anyCharacter = 0xfe
)

func like(ignoreCase bool) implementation {
	var lastEscape string
	var compile func(string) (string, error)
	return func(a []value.Value) (value.Value, error) {
		s := a[0].S
		escape := `\`
		if len(a) == 3 {
			escape = a[2].S
		}
		if compile == nil || escape != lastEscape {
			lastEscape = strings.Clone(escape)
			compile = cached(func(pattern string) (string, error) {
				return compileLike(pattern, lastEscape, ignoreCase)
			})
		}
		pattern, err := compile(a[1].S)
		if ignoreCase {
			s = strings.ToLower(s)
		}
		return value.Bool(matchLike(s, pattern)), err
	}
}

// compileLike resolves the escapes of a pattern, and replaces % and _ with anyText and anyCharacter.
func compileLike(pattern, escape string, lower bool) (string, error) {
	if utf8.RuneCountInString(escape) > 1 {
		return "", settingErrorf("invalid escape %.20q: expected one character", escape)
	}
	var out []byte
	escaped := false
	for _, r := range pattern {
		switch c := string(r); {
		case !escaped && c == escape:
			escaped = true
		case !escaped && r == '%':
			out = append(out, anyText)
		case !escaped && r == '_':
			out = append(out, anyCharacter)
		case lower:
			out = append(out, strings.ToLower(c)...)
			escaped = false
		default:
			out = append(out, c...)
			escaped = false
		}
	}
	if escaped {
		return "", settingError("invalid pattern: it ends with the escape character")
	}
	return string(out), nil
}

// matchLike backtracks only to the last %, so its time is at most the product of the lengths.
func matchLike(s, pattern string) bool {
	var retryText, retryPattern string
	canRetry := false
	for {
		switch {
		case pattern != "" && pattern[0] == anyText:
			if pattern = pattern[1:]; pattern == "" {
				return true
			}
			retryText = s
			retryPattern = pattern
			canRetry = true
		case s == "":
			return pattern == ""
		case pattern != "" && pattern[0] == s[0]:
			s = s[1:]
			pattern = pattern[1:]
		case pattern != "" && pattern[0] == anyCharacter:
			s = s[byteOffset(s, 1):]
			pattern = pattern[1:]
		case !canRetry:
			return false
		default:
			// Let the last % take one more character. If a literal follows it, skip to where that can match.
			retryText = retryText[byteOffset(retryText, 1):]
			if first := retryPattern[0]; first < anyCharacter {
				skip := strings.IndexByte(retryText, first)
				if skip < 0 {
					return false
				}
				retryText = retryText[skip:]
			}
			s = retryText
			pattern = retryPattern
		}
	}
}
