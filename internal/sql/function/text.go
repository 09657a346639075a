package function

import (
	"iter"
	"math"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"ottla.dev/ottla/internal/data/value"
)

func textFunctions() []Signature {
	return []Signature{
		{Name: "length", Params: params{Text}, Returns: "integer", Run: characters},
		{Name: "length", Params: params{Binary}, Returns: "integer", Run: octets},
		{
			Name: "char_length", Aliases: []string{"character_length"}, Params: params{Text}, Returns: "integer",
			Run: characters, Syntax: "length(text), char_length(text)",
			Doc: "The number of characters", Example: "length('Zoë')", Result: "3",
		},
		{
			Name: "lower", Params: params{Text}, Returns: "text", Run: mapText(strings.ToLower),
			Doc: "In lower case", Example: "lower('Oslo')", Result: "oslo",
		},
		{
			Name: "upper", Params: params{Text}, Returns: "text", Run: mapText(strings.ToUpper),
			Doc: "In upper case", Example: "upper('Oslo')", Result: "OSLO",
		},
		{
			Name: "initcap", Params: params{Text}, Returns: "text", Run: mapText(initcap),
			Doc: "Each word capitalized", Example: "initcap('new YORK')", Result: "New York",
		},
		{
			Name: "btrim", Aliases: []string{"trim"}, Params: params{Text, Text}, Optional: 1, Returns: "text",
			Run: trim(strings.Trim),
			Doc: "Removes spaces, or the given characters, at both ends", Example: "trim(' a ')", Result: "a",
		},
		{
			Name: "ltrim", Params: params{Text, Text}, Optional: 1, Returns: "text", Run: trim(strings.TrimLeft),
			Doc: "The same at the start", Example: "ltrim('007', '0')", Result: "7",
		},
		{
			Name: "rtrim", Params: params{Text, Text}, Optional: 1, Returns: "text", Run: trim(strings.TrimRight),
			Doc: "The same at the end", Example: "rtrim('1.500', '0')", Result: "1.5",
		},
		{
			Name: "substring", Aliases: []string{"substr"}, Params: params{Text, Integer, Integer}, Optional: 1,
			Returns: "text", Run: substring,
			Doc: "The characters from a position, or some of them", Example: "substring('abcd', 2, 2)", Result: "bc",
		},
		{
			Name: "left", Params: params{Text, Integer}, Returns: "text", Run: left,
			Doc: "The first n characters, or all but the last -n", Example: "left('abc', 2)", Result: "ab",
		},
		{
			Name: "right", Params: params{Text, Integer}, Returns: "text", Run: right,
			Doc: "The last n characters, or all but the first -n", Example: "right('abc', 2)", Result: "bc",
		},
		{
			Name: "lpad", Params: params{Text, Integer, Text}, Optional: 1, Returns: "text", Run: pad(true),
			Doc: "Fills on the left, or truncates, to a length", Example: "lpad('7', 3, '0')", Result: "007",
		},
		{
			Name: "rpad", Params: params{Text, Integer, Text}, Optional: 1, Returns: "text", Run: pad(false),
			Doc: "The same on the right", Example: "rpad('a', 3, '.')", Result: "a..",
		},
		{
			Name: "repeat", Params: params{Text, Integer}, Returns: "text", Run: repeat,
			Doc: "The text n times", Example: "repeat('ab', 2)", Result: "abab",
		},
		{
			Name: "reverse", Params: params{Text}, Returns: "text", Run: mapText(reverse),
			Doc: "The characters backwards", Example: "reverse('abc')", Result: "cba",
		},
		{
			Name: "strpos", Aliases: []string{"position"}, Params: params{Text, Text}, Returns: "integer", Run: strpos,
			Syntax: "strpos(text, part), position(part IN text)",
			Doc:    "The first position of a part, or 0", Example: "position('c' IN 'abc')", Result: "3",
		},
		{
			Name: "starts_with", Params: params{Text, Text}, Returns: "boolean", Run: startsWith,
			Doc: "Whether the text has a prefix", Example: "starts_with('abc', 'ab')", Result: "true",
		},
		{
			Name: "replace", Params: params{Text, Text, Text}, Returns: "text", Run: replace,
			Doc: "Replaces all occurrences of a part", Example: "replace('a-b', '-', '+')", Result: "a+b",
		},
		{
			Name: "translate", Params: params{Text, Text, Text}, Returns: "text", Run: translate,
			Doc:     "Replaces each character of the second argument with that of the third, or removes it",
			Example: "translate('1,5 %', ', %', '.')", Result: "1.5",
		},
		{
			Name: "overlay", Params: params{Text, Text, Integer, Integer}, Optional: 1, Returns: "text", Run: overlay,
			Doc: "Replaces characters at a position", Example: "overlay('abcd' PLACING '**' FROM 2)", Result: "a**d",
		},
		{
			Name: "split_part", Params: params{Text, Text, Integer}, Returns: "text", Run: splitPart,
			Doc: "A field, counted from the end if negative", Example: "split_part('a/b', '/', 2)", Result: "b",
		},
		{
			Name: "ascii", Params: params{Text}, Returns: "integer", Run: codePoint,
			Doc: "The code point of the first character", Example: "ascii('A')", Result: "65",
		},
		{
			Name: "chr", Params: params{Integer}, Returns: "text", Run: character,
			Doc: "The character of a code point", Example: "chr(65)", Result: "A",
		},
	}
}

func mapText(f func(string) string) Implementation {
	return func(a []value.Value) (value.Value, error) { return value.String(f(a[0].S)), nil }
}

func length(s string) int64 { return int64(utf8.RuneCountInString(s)) }

func characters(a []value.Value) (value.Value, error) { return value.Int(length(a[0].S)), nil }
func octets(a []value.Value) (value.Value, error)     { return value.Int(int64(len(a[0].S))), nil }

func startsWith(a []value.Value) (value.Value, error) {
	return value.Bool(strings.HasPrefix(a[0].S, a[1].S)), nil
}

func initcap(s string) string {
	inWord := false
	return strings.Map(func(r rune) rune {
		continues := inWord
		inWord = unicode.IsLetter(r) || unicode.IsDigit(r)
		if continues {
			return unicode.ToLower(r)
		}
		return unicode.ToUpper(r)
	}, s)
}

func reverse(s string) string {
	runes := []rune(s)
	slices.Reverse(runes)
	return string(runes)
}

// addSaturating returns a + b for a b that is not negative, or the largest integer.
func addSaturating(a, b int64) int64 { return min(a, math.MaxInt64-b) + b }

func substring(a []value.Value) (value.Value, error) {
	start := a[1].N
	end := int64(math.MaxInt64)
	if len(a) == 3 {
		if a[2].N < 0 {
			return invalid("negative length")
		}
		end = addSaturating(start, a[2].N)
	}
	// As in PostgreSQL, positions before 1 count towards the length but select nothing.
	first := max(start, 1)
	s := a[0].S[byteOffset(a[0].S, first-1):]
	return value.String(s[:byteOffset(s, max(end, first)-first)]), nil
}

func left(a []value.Value) (value.Value, error) {
	n := a[1].N
	if n < 0 {
		n = max(n+length(a[0].S), 0)
	}
	return value.String(a[0].S[:byteOffset(a[0].S, n)]), nil
}

func right(a []value.Value) (value.Value, error) {
	skipped := -max(a[1].N, -math.MaxInt64)
	if a[1].N >= 0 {
		skipped = max(length(a[0].S)-a[1].N, 0)
	}
	return value.String(a[0].S[byteOffset(a[0].S, skipped):]), nil
}

func pad(onLeft bool) Implementation {
	return func(a []value.Value) (value.Value, error) {
		n := max(a[1].N, 0)
		s := a[0].S[:byteOffset(a[0].S, n)]
		fill := optional(a, 2, value.String(" ")).S
		if fill == "" {
			return value.String(s), nil
		}
		if n > MaxText/utf8.UTFMax {
			return value.Value{}, ErrTooLarge
		}
		missing := n - length(s)
		padding := strings.Repeat(fill, int(missing/length(fill))) + fill[:byteOffset(fill, missing%length(fill))]
		if onLeft {
			return value.String(padding + s), nil
		}
		return value.String(s + padding), nil
	}
}

func repeat(a []value.Value) (value.Value, error) {
	n := min(max(a[1].N, 0), MaxText+1)
	if n*int64(len(a[0].S)) > MaxText {
		return value.Value{}, ErrTooLarge
	}
	return value.String(strings.Repeat(a[0].S, int(n))), nil
}

func strpos(a []value.Value) (value.Value, error) {
	before, _, found := strings.Cut(a[0].S, a[1].S)
	if !found {
		return value.Int(0), nil
	}
	return value.Int(length(before) + 1), nil
}

func translate(a []value.Value) (value.Value, error) {
	from := []rune(a[1].S)
	to := []rune(a[2].S)
	return value.String(strings.Map(func(r rune) rune {
		switch i := slices.Index(from, r); {
		case i < 0:
			return r
		case i < len(to):
			return to[i]
		}
		return -1 // removes it
	}, a[0].S)), nil
}

func overlay(a []value.Value) (value.Value, error) {
	s := a[0].S
	if a[2].N < 1 {
		return invalid("position below 1")
	}
	kept := min(a[2].N-1, math.MaxInt32)
	replaced := min(optional(a, 3, value.Int(length(a[1].S))).N, math.MaxInt32)
	return limited(s[:byteOffset(s, kept)] + a[1].S + s[byteOffset(s, max(kept+replaced, 0)):])
}

func limited(s string) (value.Value, error) {
	if len(s) > MaxText {
		return value.Value{}, ErrTooLarge
	}
	return value.String(s), nil
}

func codePoint(a []value.Value) (value.Value, error) {
	for _, r := range a[0].S {
		return value.Int(int64(r)), nil
	}
	return value.Int(0), nil
}

func character(a []value.Value) (value.Value, error) {
	if n := a[0].N; n < 1 || n > unicode.MaxRune || !utf8.ValidRune(rune(n)) {
		return invalid("invalid code point")
	}
	return value.String(string(rune(a[0].N))), nil
}

func trim(f func(s, characters string) string) Implementation {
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
	if len(with) > len(old) && len(s)+strings.Count(s, old)*(len(with)-len(old)) > MaxText {
		return value.Value{}, ErrTooLarge
	}
	return value.String(strings.ReplaceAll(s, old, with)), nil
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

func splitText(s, separator string) iter.Seq[string] {
	switch {
	case s == "":
		return slices.Values([]string{})
	case separator == "":
		return slices.Values([]string{s})
	}
	return strings.SplitSeq(s, separator)
}

func splitPart(a []value.Value) (value.Value, error) {
	n := a[2].N
	if n == 0 {
		return value.Value{}, ArgumentError("invalid field position 0")
	}
	s := a[0].S
	separator := a[1].S
	if separator == "" { // the text is its only part
		if n != 1 && n != -1 {
			s = ""
		}
		return value.String(s), nil
	}
	if n < 0 { // -1 is the last part
		n += int64(strings.Count(s, separator)) + 2
	}
	for ; n > 1 && s != ""; n-- {
		_, s, _ = strings.Cut(s, separator)
	}
	if n != 1 {
		return value.String(""), nil
	}
	part, _, _ := strings.Cut(s, separator)
	return value.String(part), nil
}
