package function

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/internal/data/value"
)

func patternFunctions() []Signature {
	match := params{Text, Setting}
	withFlags := params{Text, Setting, Setting}
	operator := func(name, doc, result string) Signature {
		return Signature{
			Name: name, Params: match, Returns: "boolean", New: func() Implementation { return regexpOperator(name) },
			Doc: doc, Example: "'Oslo' " + name + " '^o'", Result: result,
		}
	}
	return []Signature{
		{
			Name: "like", Params: withFlags, Optional: 1, Returns: "boolean",
			New: func() Implementation { return like(false) }, Syntax: "text LIKE pattern [ESCAPE text]",
			Doc: "`%` is any text, and `_` any character", Example: "'Oslo' LIKE 'O%'", Result: "true",
		},
		{
			Name: "ilike", Params: withFlags, Optional: 1, Returns: "boolean",
			New: func() Implementation { return like(true) }, Syntax: "text ILIKE pattern [ESCAPE text]",
			Doc: "The same, ignoring case", Example: "'Oslo' ILIKE 'o%'", Result: "true",
		},
		operator("~", "Whether a regular expression matches", "false"),
		operator("~*", "The same, ignoring case", "true"),
		operator("!~", "Whether it does not match", "true"),
		operator("!~*", "The same, ignoring case", "false"),
		{
			Name: "substring", Aliases: []string{"substr"}, Params: match, Returns: "text", New: matching(firstGroup),
			Doc: "The first group, or else the match", Example: "substring('k=12' FROM '[0-9]+')", Result: "12",
		},
		{
			Name: "regexp_like", Params: withFlags, Optional: 1, Returns: "boolean", New: regexpLike,
			Doc: "Whether it matches; the flag `i` ignores case", Example: "regexp_like('A', 'a', 'i')", Result: "true",
		},
		{
			Name: "regexp_match", Params: withFlags, Optional: 1, Returns: "text[]", New: matching(regexpMatch),
			Doc: "The groups of the first match", Example: "regexp_match('k=v', '(.)=(.)')", Result: `["k","v"]`,
		},
		{
			Name: "regexp_split_to_array", Params: withFlags, Optional: 1, Returns: "text[]",
			New: matching(regexpSplit),
			Doc: "The parts between matches", Example: "regexp_split_to_array('a, b', ', *')", Result: `["a","b"]`,
		},
		{
			Name: "regexp_replace", Params: params{Text, Setting, Text, Setting}, Optional: 1, Returns: "text",
			New:     regexpReplace,
			Doc:     "Replaces the first match, or all with the flag `g`; `\\1` is a group, and `\\&` the match",
			Example: `regexp_replace('a1b2', '([0-9])', '<\1>', 'g')`, Result: "a<1>b<2>",
		},
	}
}

// newRegexpCache returns a function that compiles a pattern with flags, and keeps the last result.
func newRegexpCache() func(pattern, flags string) (*regexp.Regexp, error) {
	compile := cached(compileRegexp)
	return func(pattern, flags string) (*regexp.Regexp, error) {
		options := ""
		for _, flag := range flags {
			switch flag {
			case 'i':
				options += "(?i)"
			case 'c':
				options += "(?-i)"
			case 's':
				options += "(?s-m)"
			case 'n', 'm':
				options += "(?m-s)"
				if strings.Contains(pattern, "[^") { // in PostgreSQL, it would not match a newline
					return nil, ArgumentError("the flag n is not supported with [^…]")
				}
			default:
				return nil, argumentErrorf("unsupported flags %.20q: expected i, c, n, s or, for all matches, g", flags)
			}
		}
		return compile(options + pattern)
	}
}

// matching adapts a function whose arguments are text, a pattern and optional flags.
func matching(f func(re *regexp.Regexp, s string) (value.Value, error)) func() Implementation {
	return func() Implementation {
		compile := newRegexpCache()
		return func(a []value.Value) (value.Value, error) {
			re, err := compile(a[1].S, optional(a, 2, value.Value{}).S)
			if err != nil {
				return value.Value{}, err
			}
			return f(re, a[0].S)
		}
	}
}

func regexpLike() Implementation {
	var m matcher
	return matching(func(re *regexp.Regexp, s string) (value.Value, error) {
		return value.Bool(m.matches(re, s)), nil
	})()
}

func firstGroup(re *regexp.Regexp, s string) (value.Value, error) {
	return optional(submatches(re, s), 0, value.Value{}), nil
}

func regexpMatch(re *regexp.Regexp, s string) (value.Value, error) {
	if groups := submatches(re, s); groups != nil {
		return makeArray(groups)
	}
	return value.Value{}, nil
}

// maxMatches limits the matches of a pattern in one text, each of which takes some 64 bytes.
const maxMatches = 1 << 20

// allMatches returns the bounds of the matches and their groups. Unlike Go, PostgreSQL also finds an empty match
// directly after another match.
func allMatches(re *regexp.Regexp, s string) (all [][]int, _ error) {
	found := re.FindAllStringSubmatchIndex(s, maxMatches+1)
	if len(found) > maxMatches {
		return nil, ErrTooLarge
	}
	// Apart from the boundary of a word, what matches nothing somewhere also matches the empty text.
	if len(found) == 0 || !strings.Contains(re.String(), `\b`) && !re.MatchString("") {
		return found, nil
	}
	for i, at := range found {
		all = append(all, at)
		end := at[1]
		if at[0] == end || i+1 < len(found) && found[i+1][0] == end {
			continue
		}
		if matchesEmpty(re, s[end:]) {
			all = append(all, []int{end, end})
		}
	}
	return all, nil
}

// matchesEmpty reports whether a pattern matches nothing at the start of the rest of a text. It reports false for a
// pattern that depends on what precedes the rest.
func matchesEmpty(re *regexp.Regexp, rest string) bool {
	if looksBehind(re) {
		return false
	}
	at := re.FindStringIndex(rest[:byteOffset(rest, 1)])
	return at != nil && at[1] == 0
}

// looksBehind reports whether a pattern may depend on the text before a match.
func looksBehind(re *regexp.Regexp) bool {
	pattern := strings.ReplaceAll(re.String(), "[^", "")
	return strings.Contains(pattern, "^") || strings.Contains(pattern, `\b`) || strings.Contains(pattern, `\A`)
}

func regexpSplit(re *regexp.Regexp, s string) (value.Value, error) {
	if s == "" {
		return textArray(slices.Values([]string{""}))
	}
	parts := re.Split(s, maxMatches+1)
	if len(parts) >= maxMatches { // an empty match at the start gives no part, and then the last one is not split
		return value.Value{}, ErrTooLarge
	}
	return textArray(slices.Values(parts))
}

func regexpReplace() Implementation {
	compile := newRegexpCache()
	return func(a []value.Value) (value.Value, error) {
		s := a[0].S
		flags := optional(a, 3, value.Value{}).S
		re, err := compile(a[1].S, strings.ReplaceAll(flags, "g", ""))
		if err != nil {
			return value.Value{}, err
		}
		var matches [][]int
		if strings.Contains(flags, "g") {
			matches, err = allMatches(re, s)
		} else {
			matches = re.FindAllStringSubmatchIndex(s, 1)
		}
		if err != nil {
			return value.Value{}, err
		}
		return replaceMatches(s, a[2].S, matches)
	}
}

func replaceMatches(s, template string, matches [][]int) (value.Value, error) {
	var out []byte
	done := 0
	for _, at := range matches {
		out = appendReplacement(append(out, s[done:at[0]]...), template, s, at)
		done = at[1]
		if len(out) > MaxText {
			break
		}
	}
	return limited(string(out) + s[done:])
}

func appendReplacement(dst []byte, template, s string, at []int) []byte {
	for i := 0; i < len(template) && len(dst) <= MaxText; i++ {
		if template[i] != '\\' || i+1 == len(template) {
			dst = append(dst, template[i])
			continue
		}
		switch group := strings.IndexByte("&123456789", template[i+1]); {
		case group >= 0:
			if 2*group < len(at) && at[2*group] >= 0 {
				dst = append(dst, s[at[2*group]:at[2*group+1]]...)
			}
			i++
		case template[i+1] == '\\':
			dst = append(dst, '\\')
			i++
		default:
			dst = append(dst, '\\')
		}
	}
	return dst
}

// compileRegexp lets a dot match a newline and prefers the longest match, as PostgreSQL does.
func compileRegexp(pattern string) (*regexp.Regexp, error) {
	if strings.Contains(pattern, `\`) { // Go has other names for these escapes
		pattern = strings.NewReplacer(`\\`, `\\`, `\y`, `\b`, `\Y`, `\B`, `\Z`, `\z`).Replace(pattern)
	}
	re, err := regexp.Compile("(?s)" + pattern)
	if invalid, ok := errors.AsType[*syntax.Error](err); ok {
		cause := fmt.Sprintf("%s: `%s`", invalid.Code, strings.TrimPrefix(invalid.Expr, "(?s)"))
		return nil, argumentErrorf("invalid pattern: %.200s", cause)
	} else if err != nil {
		return nil, err
	}
	tree, err := syntax.Parse(pattern, syntax.Perl)
	if err == nil && !hasLazyQuantifier(tree) {
		re.Longest()
	}
	return re, nil
}

// hasLazyQuantifier reports whether a pattern has a non-greedy quantifier, which Regexp.Longest would ignore.
func hasLazyQuantifier(tree *syntax.Regexp) bool {
	return tree.Flags&syntax.NonGreedy != 0 || slices.ContainsFunc(tree.Sub, hasLazyQuantifier)
}

// submatches returns the groups of the first match, or the whole match if the pattern has none.
func submatches(re *regexp.Regexp, s string) []value.Value {
	return groupsAt(s, re.FindStringSubmatchIndex(s))
}

func groupsAt(s string, at []int) (groups []value.Value) {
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

func regexpOperator(op string) Implementation {
	compile := cached(func(pattern string) (*regexp.Regexp, error) {
		if strings.HasSuffix(op, "*") {
			pattern = "(?i)" + pattern
		}
		return compileRegexp(pattern)
	})
	var m matcher
	return func(a []value.Value) (value.Value, error) {
		re, err := compile(a[1].S)
		if err != nil {
			return value.Value{}, err
		}
		return value.Bool(m.matches(re, a[0].S) != (op[0] == '!')), nil
	}
}

// The wildcards in a compiled LIKE pattern: bytes that do not occur in UTF-8.
const (
	anyText      = 0xff
	anyCharacter = 0xfe
)

func like(ignoreCase bool) Implementation {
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
		return "", argumentErrorf("invalid escape %.20q: expected one character", escape)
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
		return "", ArgumentError("invalid pattern: it ends with the escape character")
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
