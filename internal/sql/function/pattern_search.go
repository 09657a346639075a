package function

import (
	"regexp"
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

// MatchElements is Quantified for LIKE, ILIKE and the operators of regular expressions.
const MatchElements = "match elements"

func searchFunctions() []Signature {
	withFlags := params{Text, Setting, Setting}
	return []Signature{
		{
			Name: "regexp_substr", Params: params{Text, Setting, Integer, Integer, Setting, Integer}, Optional: 4,
			Returns: "text", New: regexpSubstr,
			Doc:     "A match; the options are a start, the number of the match, flags and a group",
			Example: "regexp_substr('a12', '[0-9]+')", Result: "12",
		},
		{
			Name: "regexp_instr", Params: params{Text, Setting, Integer, Integer, Integer, Setting, Integer},
			Optional: 5, Returns: "integer", New: regexpInstr,
			Doc:     "Its position, or 0; before the flags, 1 selects the position after it",
			Example: "regexp_instr('a12', '[0-9]+')", Result: "2",
		},
		{
			Name: "regexp_count", Params: params{Text, Setting, Integer, Setting}, Optional: 2, Returns: "integer",
			New: regexpCount,
			Doc: "The number of matches from a start", Example: "regexp_count('a1b2', '[0-9]')", Result: "2",
		},
		{
			Name: "regexp_replace", Params: params{Text, Setting, Text, Integer, Integer, Setting}, Optional: 2,
			Returns: "text", New: regexpReplaceFrom,
			Doc:     "Replaces the match with a number from a start, or all with 0",
			Example: "regexp_replace('a1b2', '[0-9]', '#', 1, 2)", Result: "a1b#",
		},
		{
			Name: "regexp_matches", Params: withFlags, Optional: 1, Returns: "text[]", Set: true, New: regexpMatches,
			Doc:     "The groups of the first match, or with the flag `g` of each",
			Example: "regexp_matches('a1', '[0-9]', 'g')", Result: `["1"]`,
		},
		{
			Name: "regexp_split_to_table", Params: withFlags, Optional: 1, Returns: "text", Set: true,
			New: matching(regexpSplit),
			Doc: "The parts between matches", Example: "regexp_split_to_table('a', ',')", Result: "a",
		},
		{
			Name: "similar_to_escape", Params: params{Text, Text}, Optional: 1, Returns: "text", Run: similarToRegexp,
			Syntax:  "text SIMILAR TO pattern [ESCAPE text]",
			Doc:     "`LIKE` with the alternatives, groups, classes and repetitions of a regular expression",
			Example: "'Oslo' SIMILAR TO '(O|B)%'", Result: "true",
		},
		{
			Name: MatchElements, Params: params{Text, Array, Text, Boolean}, Returns: "boolean", TakesNull: true,
			New: matchElements, Syntax: "text LIKE ANY (array), text ~ ALL (array)",
			Doc:     "Whether any pattern matches, or all; also with the other operators of patterns",
			Example: "'Oslo' LIKE ANY (ARRAY['B%', 'O%'])", Result: "true",
		},
	}
}

// search is a call that looks for matches from a position on.
type search struct {
	compile func(pattern, flags string) (*regexp.Regexp, error)
}

func newSearch() search { return search{newRegexpCache()} }

// matches takes a text and a pattern as the first arguments. It returns bounds as allMatches does.
func (s search) matches(a []value.Value, start int64, flags string) (*regexp.Regexp, [][]int, error) {
	re, err := s.compile(a[1].S, flags)
	switch {
	case err != nil:
		return nil, nil, err
	case start < 1:
		return nil, nil, ArgumentError("invalid start: expected at least 1")
	case start > length(a[0].S)+1:
		return re, nil, nil
	case start > 1 && looksBehind(re):
		return nil, nil, ArgumentError("a start after 1 is not supported with ^ or a word boundary")
	}
	skipped := byteOffset(a[0].S, start-1)
	all, err := allMatches(re, a[0].S[skipped:])
	for _, at := range all {
		for i := range at {
			if at[i] >= 0 {
				at[i] += skipped
			}
		}
	}
	return re, all, err
}

// group returns the bounds of a group in one match, or nil. The start and the number of the match are the third and
// fourth argument, and the number of the group follows the flags.
func (s search) group(a []value.Value, flagsAt int) ([]int, error) {
	one := value.Int(1)
	number := optional(a, 3, one).N
	group := optional(a, flagsAt+1, value.Int(0)).N
	re, all, err := s.matches(a, optional(a, 2, one).N, optional(a, flagsAt, value.Value{}).S)
	switch {
	case err != nil:
		return nil, err
	case number < 1 || group < 0:
		return nil, ArgumentError("invalid number of a match or group")
	case group == 1 && re.NumSubexp() == 0: // the whole pattern then counts as a group
		group = 0
	}
	if number > int64(len(all)) {
		return nil, nil
	}
	at := all[number-1]
	if group >= int64(len(at)/2) || at[2*group] < 0 {
		return nil, nil
	}
	return at[2*group:], nil
}

func regexpSubstr() Implementation {
	const flagsAt = 4
	s := newSearch()
	return func(a []value.Value) (value.Value, error) {
		at, err := s.group(a, flagsAt)
		if at == nil {
			return value.Value{}, err
		}
		return value.String(a[0].S[at[0]:at[1]]), nil
	}
}

func regexpInstr() Implementation {
	const flagsAt = 5
	s := newSearch()
	return func(a []value.Value) (value.Value, error) {
		end := optional(a, flagsAt-1, value.Int(0)).N
		if end != 0 && end != 1 {
			return invalid("invalid option: expected 0 for the start of the match, or 1 for its end")
		}
		at, err := s.group(a, flagsAt)
		if at == nil {
			return value.Int(0), err
		}
		return value.Int(length(a[0].S[:at[end]]) + 1), nil
	}
}

func regexpCount() Implementation {
	s := newSearch()
	return func(a []value.Value) (value.Value, error) {
		_, all, err := s.matches(a, optional(a, 2, value.Int(1)).N, optional(a, 3, value.Value{}).S)
		return value.Int(int64(len(all))), err
	}
}

func regexpReplaceFrom() Implementation {
	const flagsAt = 5
	s := newSearch()
	return func(a []value.Value) (value.Value, error) {
		number := optional(a, flagsAt-1, value.Int(1)).N
		flags := strings.ReplaceAll(optional(a, flagsAt, value.Value{}).S, "g", "") // the number decides
		_, all, err := s.matches(a, a[3].N, flags)
		switch {
		case err != nil:
			return value.Value{}, err
		case number < 0:
			return invalid("invalid number of a match")
		case number > int64(len(all)):
			all = nil
		case number > 0:
			all = all[number-1 : number]
		}
		return replaceMatches(a[0].S, a[2].S, all)
	}
}

func regexpMatches() Implementation {
	s := newSearch()
	return func(a []value.Value) (value.Value, error) {
		flags := optional(a, 2, value.Value{}).S
		_, all, err := s.matches(a, 1, strings.ReplaceAll(flags, "g", ""))
		if err != nil {
			return value.Value{}, err
		}
		if !strings.Contains(flags, "g") {
			all = all[:min(1, len(all))]
		}
		var b arrayBuilder
		for _, at := range all {
			if !b.add(value.ArrayFrom(groupsAt(a[0].S, at))) {
				break
			}
		}
		return b.array()
	}
}

func similarToRegexp(a []value.Value) (value.Value, error) {
	escape := optional(a, 1, value.String(`\`)).S
	if length(escape) > 1 {
		return invalid("invalid escape %.20q: expected one character", escape)
	}
	replacements := map[rune]string{'%': ".*", '_': ".", '(': "(?:", '\\': `\\`, '.': `\.`, '^': `\^`, '$': `\$`}
	var out strings.Builder
	escaped := false
	classes := 0 // the depth of brackets, as in [[:alpha:]]
	for _, r := range a[0].S {
		text := string(r)
		switch {
		case escaped && r == '"':
			return invalid("a quoted part of a pattern is not supported; use a regular expression")
		case escaped:
			escaped = false
			text = `\` + text
		case text == escape:
			escaped = true
			continue
		case r == '[':
			classes++
		case r == ']':
			classes = max(classes-1, 0)
		case replacements[r] != "" && (classes == 0 || r == '\\'):
			text = replacements[r]
		}
		out.WriteString(text)
	}
	return limited("^(?:" + out.String() + ")$")
}

func matchElements() Implementation {
	var matchers []Implementation // one for each element, because each keeps its compiled pattern
	return func(a []value.Value) (value.Value, error) {
		const maxKept = 64
		op := a[2].S
		all := a[3].IsTrue()
		if a[1].IsNull() {
			return a[1], nil
		}
		result := value.Bool(all)
		for i, pattern := range appendLeaves(nil, a[1]) {
			if i == len(matchers) && i < maxKept {
				matchers = append(matchers, newMatcher(op))
			}
			if a[0].IsNull() || pattern.IsNull() {
				result = value.Value{}
				continue
			}
			if pattern.Kind != value.Text {
				return value.Value{}, value.ErrKind
			}
			if matches, err := matchers[i%maxKept]([]value.Value{a[0], pattern}); err != nil ||
				matches.IsTrue() != all {
				return matches, err
			}
		}
		return result, nil
	}
}

func newMatcher(op string) Implementation {
	if strings.Contains(op, "~") {
		return regexpOperator(op)
	}
	return like(op == "ilike")
}
