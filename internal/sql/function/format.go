package function

import (
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/pgcatalog"
)

func formattingFunctions() []Signature {
	return []Signature{
		{Name: "||", Params: params{Text, Text}, Returns: "text", Run: concatenate},
		{
			Name: "||", Params: params{Any, Any}, Returns: likeJoined, Run: concatenate,
			Doc:     "Joins text and any value, two arrays, an array and an element, or two objects",
			Example: "'a' || 1", Result: "a1",
		},
		{
			Name: "concat", Params: params{Any}, Variadic: true, Returns: "text", TakesNull: true,
			Run: func(a []value.Value) (value.Value, error) { return join(a, "") },
			Doc: "Joins the arguments that are not NULL", Example: "concat('a', NULL, 1)", Result: "a1",
		},
		{
			Name: "concat_ws", Params: params{Text, Any}, Variadic: true, Returns: "text", TakesNull: true,
			Run: concatWithSeparator,
			Doc: "The same with a separator", Example: "concat_ws('-', 'a', NULL, 1)", Result: "a-1",
		},
		{
			Name: "format", Params: params{Text, Any}, Optional: 1, Variadic: true, Returns: "text", TakesNull: true,
			New:     newFormat,
			Doc:     "Fills in `%s`, `%L` and `%I`, which may have a position and a width, as in `%1$-8s`",
			Example: "format('%s: %L', 1, 'a')", Result: "1: 'a'",
		},
		{
			Name: "quote_nullable", Params: params{Any}, Returns: "text", TakesNull: true,
			Run: func(a []value.Value) (value.Value, error) { return limited(quoteLiteral(a[0])) },
			Doc: "The value as a constant of SQL, also NULL", Example: "quote_nullable('a')", Result: "'a'",
		},
		{
			Name: "to_hex", Params: params{Bigint}, Returns: "text", Run: toHex,
			Doc: "An integer that is not negative, in hexadecimal", Example: "to_hex(255)", Result: "ff",
		},
		{
			Name: "to_number", Params: params{Text, Setting}, Returns: "numeric", Run: toNumber,
			Doc:     "Reads a number with a format of `9`, `0`, `,`, `G`, `.`, `D`, `S`, `L`, `$` and `FM`",
			Example: "to_number('-1,234.5', 'S9,999.9')", Result: "-1234.5",
		},
	}
}

// output returns a value as PostgreSQL's functions insert it into text.
func output(v value.Value) string {
	if v.IsNull() {
		return ""
	}
	text, _ := value.Cast(v, value.Text)
	if v.Kind == value.Boolean {
		return text.S[:1] // t or f
	}
	return text.S
}

func concatenate(a []value.Value) (value.Value, error) {
	isArray := a[0].Kind == value.Array || a[1].Kind == value.Array
	switch {
	case a[0].Kind == value.Bytea && a[1].Kind == value.Bytea:
		joined, err := limited(a[0].S + a[1].S)
		return value.Binary(joined.S), err
	case a[0].Kind == value.Text || a[1].Kind == value.Text:
		first, _ := value.Cast(a[0], value.Text)
		second, _ := value.Cast(a[1], value.Text)
		return limited(first.S + second.S)
	case a[0].Kind == value.Object && a[1].Kind == value.Object:
		return mergeObjects(a)
	case isArray:
		return joinArrays(a)
	}
	return value.Value{}, value.ErrKind
}

func join(values []value.Value, separator string) (value.Value, error) {
	var parts []string
	size := 0
	for _, v := range values {
		if v.IsNull() {
			continue
		}
		part := output(v)
		if size += len(part) + len(separator); size > MaxText {
			return value.Value{}, ErrTooLarge
		}
		parts = append(parts, part)
	}
	return value.String(strings.Join(parts, separator)), nil
}

func concatWithSeparator(a []value.Value) (value.Value, error) {
	if a[0].IsNull() {
		return a[0], nil
	}
	return join(a[1:], a[0].S)
}

// cutNumber removes leading digits. It returns -1 if there are none, or too many.
func cutNumber(s string) (n int, rest string) {
	rest = strings.TrimLeft(s, "0123456789")
	parsed, err := strconv.ParseInt(s[:len(s)-len(rest)], 10, 24)
	if err != nil {
		return -1, s
	}
	return int(parsed), rest
}

func newFormat() Implementation {
	quoteName := pgcatalog.NewQuoter()
	return func(a []value.Value) (value.Value, error) { return format(a, quoteName) }
}

func format(a []value.Value, quoteName func(string) string) (value.Value, error) {
	if a[0].IsNull() {
		return a[0], nil
	}
	var out strings.Builder
	next := 1
	for s := a[0].S; out.Len() <= MaxText; {
		text, spec, found := strings.Cut(s, "%")
		out.WriteString(text)
		if !found {
			break
		}
		if strings.HasPrefix(spec, "%") {
			out.WriteByte('%')
			s = spec[1:]
			continue
		}
		if position, rest := cutNumber(spec); position > 0 && strings.HasPrefix(rest, "$") {
			next = position
			spec = rest[1:]
		}
		spec, alignLeft := strings.CutPrefix(spec, "-")
		width, spec := cutNumber(spec)
		if spec == "" || !strings.Contains("sLI", spec[:1]) {
			return invalid("unsupported format: expected %%s, %%L, %%I or %%%%")
		}
		if next >= len(a) {
			return invalid("too few arguments for the format")
		}
		text = output(a[next])
		switch {
		case spec[0] == 'L':
			text = quoteLiteral(a[next])
		case spec[0] == 'I' && a[next].IsNull():
			return invalid("NULL cannot be formatted as a name")
		case spec[0] == 'I':
			text = quoteName(text)
		}
		padding := strings.Repeat(" ", max(width-int(length(text)), 0))
		if alignLeft {
			out.WriteString(text + padding)
		} else {
			out.WriteString(padding + text)
		}
		next++
		s = spec[1:]
	}
	return limited(out.String())
}

func quoteLiteral(v value.Value) string {
	if v.IsNull() {
		return "NULL"
	}
	quoted := "'" + strings.ReplaceAll(output(v), "'", "''") + "'"
	if strings.Contains(quoted, `\`) {
		return "E" + strings.ReplaceAll(quoted, `\`, `\\`)
	}
	return quoted
}

// toHex rejects a negative number, whose digits depend on the width of its type.
func toHex(a []value.Value) (value.Value, error) {
	if a[0].N < 0 {
		return value.Value{}, errDomain
	}
	return value.String(strconv.FormatInt(a[0].N, 16)), nil
}

// toNumber rejects text with more whole digits than the format has, of which PostgreSQL would read only some.
func toNumber(a []value.Value) (value.Value, error) {
	layout := strings.NewReplacer("FM", "", "D", ".", "0", "9").Replace(strings.ToUpper(a[1].S))
	if strings.Trim(layout, "9,G.SL$ ") != "" {
		return invalid("unsupported format %.20q: expected 9, 0, commas, G, a point, D, S, L, $ and FM", a[1].S)
	}
	wholeLayout, fractionLayout, _ := strings.Cut(layout, ".")
	text := strings.NewReplacer(",", "", " ", "", "$", "").Replace(a[0].S)
	if unsigned, negative := strings.CutSuffix(text, "-"); negative {
		text = "-" + unsigned
	}
	whole, _, _ := strings.Cut(strings.TrimLeft(text, "+-"), ".")
	d, ok := exact.Parse(text)
	if !ok || strings.ContainsAny(text, "eE") || strings.LastIndexAny(text, "+-") > 0 ||
		len(whole) > strings.Count(wholeLayout, "9") {
		return value.Value{}, value.ErrCast
	}
	return numeric(d.Round(min(d.Scale(), strings.Count(fractionLayout, "9")), value.TowardZero), true)
}
