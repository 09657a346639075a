package java

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Pattern compiles a regular expression in Java's syntax so that it matches only a whole input,
// as Matcher.matches does. Constructs that need backtracking are an error that names them:
// lookaround, backreferences, atomic groups and possessive quantifiers.
func Pattern(expr string) (*regexp.Regexp, error) {
	re, err := Search(expr)
	if err != nil {
		return nil, err
	}
	return regexp.Compile(`\A(?:` + re.String() + `)\z`)
}

// Search is like Pattern, but the result matches anywhere in the input, as Matcher.find does.
func Search(expr string) (*regexp.Regexp, error) {
	translated, err := translate(expr)
	if err != nil {
		return nil, fmt.Errorf("unsupported regular expression: %w", err)
	}
	re, err := regexp.Compile(translated)
	if err != nil {
		return nil, fmt.Errorf("invalid or unsupported regular expression: %w", err)
	}
	return re, nil
}

// translate rewrites what Go spells differently, and rejects what it would read differently.
func translate(expr string) (string, error) {
	var out strings.Builder
	inClass := false
	afterQuantifier := false
	for rest := expr; rest != ""; {
		text := rest[:1]
		n := 1
		starts := func(prefix string) bool { return strings.HasPrefix(rest, prefix) }
		switch {
		case starts(`\`):
			var err error
			if text, n, err = translateEscape(rest, inClass); err != nil {
				return "", err
			}
		case inClass && (starts("[") || starts("&&")):
			return "", errors.New(
				"nested character classes and their intersections are not available; list the characters in one class")
		case inClass:
			inClass = !starts("]")
		case starts("["):
			inClass = true
			n = len(rest) - len(strings.TrimPrefix(strings.TrimPrefix(rest[1:], "^"), "]"))
			text = rest[:n]
		case starts("(?=") || starts("(?!") || starts("(?<=") || starts("(?<!"):
			return "", errors.New(
				"lookahead and lookbehind are not available; use an exclude list or a negated predicate")
		case starts("(?>") || afterQuantifier && starts("+"):
			return "", errors.New("atomic groups and possessive quantifiers are not available; use plain ones")
		case starts("(?"):
			flags := rest[2 : len(rest)-len(strings.TrimLeft(rest[2:], "idmsuxU-"))]
			if strings.ContainsAny(flags, "xU") {
				return "", errors.New("the flags x and U are not available")
			}
			text = "(?" + strings.NewReplacer("u", "", "d", "").Replace(flags)
			n = 2 + len(flags)
		}
		afterQuantifier = !inClass && n == 1 && strings.Contains("*+?}", text)
		out.WriteString(text)
		rest = rest[n:]
	}
	return out.String(), nil
}

// translateEscape translates the escape sequence at the start of s, and returns its length.
func translateEscape(s string, inClass bool) (text string, n int, err error) {
	class := func(members string) string {
		if inClass {
			return members
		}
		return "[" + members + "]"
	}
	if len(s) < 2 {
		return s, len(s), nil
	}
	switch c := s[1]; {
	case c == 'Q':
		literal, after, _ := strings.Cut(s[2:], `\E`)
		return strings.ReplaceAll(regexp.QuoteMeta(literal), "-", `\-`), len(s) - len(after), nil
	case c >= '1' && c <= '9' || c == 'k':
		return "", 0, errors.New("backreferences are not available")
	case c == 'u' && len(s) >= 6:
		return `\x{` + s[2:6] + `}`, 6, nil
	case c == 'e':
		return `\x1b`, 2, nil
	case c == 'h':
		return class(` \t\xA0\x{1680}\x{180e}\x{2000}-\x{200a}\x{202f}\x{205f}\x{3000}`), 2, nil
	case c == 'v':
		return class(`\n-\r\x85\x{2028}\x{2029}`), 2, nil
	case c == 'Z':
		return `\n?\z`, 2, nil
	case (c == 'p' || c == 'P' || c == 'x') && strings.HasPrefix(s[2:], "{") && strings.Contains(s, "}"):
		name, _, _ := strings.Cut(s[3:], "}")
		n = 4 + len(name)
		switch name {
		case "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl",
			"XDigit", "Space":
			if c == 'P' {
				name = "^" + name
			}
			return class("[:" + strings.ToLower(name) + ":]"), n, nil
		}
		return s[:3] + strings.TrimPrefix(name, "Is") + "}", n, nil
	}
	return s[:2], 2, nil
}

// Replacement translates a replacement string of Java's Matcher into a template for the Expand and
// ReplaceAll methods of re. In Java, "$1x" is group 1 followed by x, "${name}" is a named group,
// and a backslash quotes the next character.
func Replacement(re *regexp.Regexp, replacement string) (template string, err error) {
	var out strings.Builder
	digit := func(i int) bool { return i < len(replacement) && replacement[i] >= '0' && replacement[i] <= '9' }
	for i := 0; i < len(replacement); i++ {
		switch c := replacement[i]; {
		case c == '\\':
			if i++; i == len(replacement) {
				return "", errors.New("invalid replacement: it ends with a backslash")
			}
			out.WriteString(strings.ReplaceAll(replacement[i:i+1], "$", "$$"))
		case c != '$':
			out.WriteByte(c)
		case digit(i + 1):
			i++
			group := int(replacement[i] - '0')
			if group > re.NumSubexp() {
				return "", fmt.Errorf("invalid replacement: the regular expression has no group %d", group)
			}
			for digit(i+1) && group*10+int(replacement[i+1]-'0') <= re.NumSubexp() {
				i++
				group = group*10 + int(replacement[i]-'0')
			}
			fmt.Fprintf(&out, "${%d}", group)
		default:
			name, _, closed := strings.Cut(replacement[i+1:], "}")
			if !closed || !strings.HasPrefix(name, "{") {
				return "", errors.New(
					`invalid replacement: $ must be followed by a group number or {name}; write \$ for the character`)
			}
			if re.SubexpIndex(name[1:]) < 0 {
				return "", fmt.Errorf("invalid replacement: the regular expression has no group named %q", name[1:])
			}
			out.WriteString("$" + name + "}")
			i += len(name) + 1
		}
	}
	return out.String(), nil
}

// Replacer rewrites the strings that a regular expression matches as a whole.
type Replacer struct {
	whole, search *regexp.Regexp
	template      string
}

// NewReplacer returns a Replacer for a regular expression and a replacement in Java's syntax.
func NewReplacer(expr, replacement string) (r *Replacer, err error) {
	r = &Replacer{}
	if r.whole, err = Pattern(expr); err != nil {
		return nil, err
	}
	if r.search, err = Search(expr); err != nil {
		return nil, err
	}
	r.template, err = Replacement(r.search, replacement)
	return r, err
}

// Replace returns Matcher.replaceFirst of s if the whole of s matches, and otherwise s. As in
// Java, the first match can be shorter than s.
func (r *Replacer) Replace(s string) (_ string, matched bool) {
	if !r.whole.MatchString(s) {
		return s, false
	}
	match := r.search.FindStringSubmatchIndex(s)
	return s[:match[0]] + string(r.search.ExpandString(nil, r.template, s, match)) + s[match[1]:], true
}
